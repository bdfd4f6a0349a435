package groups

import (
	"cmp"
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/observe"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// groupsList implements 'groups list'.
func groupsList(c *subcommand.Invocation) error {
	topics, err := parseSelection(c)
	if err != nil {
		return err
	}
	// A broker's list has no status to check without a watch.
	var watchFor time.Duration
	if c.Bool("check") {
		watchFor = observe.DefaultLimit
	}
	watching, err := newWatch(c, watchFor)
	if err != nil {
		return err
	}

	l := &listing{topics: topics, watch: watching}
	fallback := func(
		ctx context.Context, c *subcommand.Invocation, client *sidecars.Client, server *sidecars.Server,
	) (any, error) {
		return l.fromBroker(ctx, c, client, server)
	}
	fetch := reportFetcher(c, api.ListView, fallback)
	if len(topics) > 0 {
		fetch = func() (remote.Response, error) { return l.fetchReaders(c) }
	}

	var all report.List
	table := func(w io.Writer) error { return l.writeTable(c, w, &all) }
	rows := func(w *csv.Writer) { admin.WriteGroupsCSV(w, &all) }
	assess := func() remote.Assessment { return assessList(&all, len(l.missing) == 0) }
	if err := remote.ShowChecked(c, fetch, &all, table, rows, assess); err != nil {
		return err
	}

	if watching.isExplicit && watching.limit > 0 && !l.isAtBroker {
		fmt.Fprintln(c.Stderr, "warning: ignoring --observe, which is for a broker; sidecars always watch their groups")
	}
	if len(l.missing) > 0 {
		return exit.PartialError(l.missing.List("the list is incomplete:"))
	}
	return watching.err()
}

// listing is one run of 'groups list'.
type listing struct {
	topics selection
	watch  *watch
	// isAtBroker is set once it is clear that no sidecar contributes to the list.
	isAtBroker bool

	// missing has the groups that may belong in the list, but are not in it or lack some values.
	missing offsets.Skipped
	// denied has the groups whose values ACLs hide, which is no failure.
	denied offsets.Skipped
}

// fetchReaders lists the groups that read the selected topics. The sidecars' list names no topics, so the groups are
// always found with Kafka requests. Their rows come from that list if there is one, because it has their status.
func (l *listing) fetchReaders(c *subcommand.Invocation) (remote.Response, error) {
	ctx, client, done, err := connect(c, sidecars.AdminIfNamed)
	if err != nil {
		return remote.Response{}, err
	}
	defer done()

	server, err := client.Identify(ctx, sidecars.AnyGroup)
	if err != nil {
		return remote.Response{}, err
	}
	resp, viewErr := client.View(ctx, api.ListView, sidecars.AnyGroup)
	if viewErr != nil && !errors.As(viewErr, new(sidecars.NoViewError)) {
		return resp, viewErr
	}

	// A topic that is mistyped or hidden from the login would seem to have no readers.
	if _, err := describeSelected(ctx, client.Kafka, l.topics); err != nil {
		return resp, err
	}
	readers, err := l.fromBroker(ctx, c, client, server)
	if err != nil {
		return resp, err
	}
	if viewErr != nil {
		return remote.ResponseOf(client.Kafka.Label, readers)
	}

	var all report.List
	if err := resp.Decode(&all); err != nil {
		return resp, err
	}
	rows := map[string]report.GroupSummary{}
	for _, row := range all.Groups {
		rows[row.Group] = row
	}
	for i, reader := range readers.Groups {
		if row, found := rows[reader.Group]; found {
			readers.Groups[i] = row
		}
	}
	all.Groups = readers.Groups
	all.More = 0
	return remote.ResponseOf(client.Kafka.Label, all)
}

// fromBroker builds the list from ordinary Kafka requests.
func (l *listing) fromBroker(
	ctx context.Context, c *subcommand.Invocation, client *sidecars.Client, server *sidecars.Server,
) (*report.List, error) {
	l.isAtBroker = !client.ServesViews(server)
	listed, _, err := allGroups(ctx, client, &l.missing)
	if err != nil {
		return nil, err
	}
	results, err := l.readSelected(ctx, c, client, server, listed)
	if err != nil {
		return nil, err
	}

	all := &report.List{Groups: []report.GroupSummary{}, Rebalances: []group.Rebalance{}, Refusals: []report.Refusal{}}
	if l.isAtBroker && l.watch.limit > 0 {
		selected := kadm.ListedGroups{}
		for _, result := range results {
			selected[result.Group] = listed[result.Group]
		}
		results, all.Observation, err = observe.List(ctx, client.Kafka, selected, l.watch.options())
		l.watch.finish(ctx, all.Observation)
	} else {
		err = observe.AddLag(ctx, client.Kafka, c.Stderr, observe.CompleteReports(results)...)
	}
	if err != nil {
		return nil, err
	}

	for _, result := range results {
		l.addRow(all, result, listed[result.Group])
	}
	if len(l.denied) > 0 {
		fmt.Fprintln(c.Stderr, l.denied.List("warning: this login may not see all of these groups:"))
	}
	if all.Observation != nil {
		slices.SortStableFunc(all.Groups, compareWatched)
	}
	return all, nil
}

// readSelected returns the groups that belong in the list, sorted by name.
func (l *listing) readSelected(
	ctx context.Context, c *subcommand.Invocation, client *sidecars.Client, server *sidecars.Server, listed kadm.ListedGroups,
) (selected []observe.Result, err error) {
	ids := listed.Groups()
	results := make([]observe.Result, len(ids))
	err = client.Kafka.ReadGroups(ctx, listed, c.Progress("groups read"), func(i int, coordinator api.Upstream) {
		results[i].Report, results[i].Err = describeGroup(ctx, client, server, coordinator, ids[i])
	})
	if err != nil {
		return nil, err
	}

	for _, result := range results {
		switch {
		case result.Err != nil && len(l.topics) > 0:
			// It is unknown whether the group reads the topics, so it is reported instead of listed.
			l.missing.Add(phrase.Group(result.Group), result.Err)
		case l.selects(result.Report):
			selected = append(selected, result)
		}
	}
	return selected, nil
}

// addRow adds a group to the list, unless it has just been deleted, and notes what its row lacks.
func (l *listing) addRow(all *report.List, result observe.Result, listed kadm.ListedGroup) {
	if result.Err != nil {
		isDenied := errors.Is(result.Err, kerr.GroupAuthorizationFailed) ||
			errors.Is(result.Err, kerr.TopicAuthorizationFailed)
		if isDenied {
			l.denied.Add(phrase.Group(result.Group), result.Err)
		} else {
			l.missing.Add(phrase.Group(result.Group), result.Err)
		}
		all.Groups = append(all.Groups, unreadableRow(result.Report, listed))
		return
	}
	if result.Known {
		all.Groups = append(all.Groups, summarize(result.Report))
	}

	// Unlike Kafka, a sidecar keeps the offsets of a deleted topic for a while.
	lacksLag := func(o group.OffsetDescription) bool { return o.Offset >= 0 && o.End == nil }
	if l.isAtBroker && slices.ContainsFunc(result.Offsets, lacksLag) {
		l.missing.Add(phrase.Group(result.Group), errors.New("its lag is unknown"))
	}
}

// selects reports whether a group has an offset or an assignment in a selected partition, if there is a selection.
func (l *listing) selects(r *report.Report) bool {
	return len(l.topics) == 0 || slices.ContainsFunc(r.Offsets, func(o group.OffsetDescription) bool {
		return l.topics.covers(o.Topic, o.Partition)
	})
}

// unreadableRow returns the row of a group that is listed, but could not be read in full.
func unreadableRow(r *report.Report, listed kadm.ListedGroup) report.GroupSummary {
	row := summarize(r)
	row.State = cmp.Or(listed.State, r.State)
	row.Members = unknownCount
	row.Offsets = unknownCount
	return row
}

func (l *listing) writeTable(c *subcommand.Invocation, w io.Writer, all *report.List) error {
	if len(all.Groups) == 0 {
		switch {
		case len(l.missing) > 0:
			// There may well be groups, as the command's error will say.
			return nil
		case len(l.topics) > 0:
			phrase.Fprintf(w, "No group has an offset or an assignment in %s.\n", topicText(l.topics...))
			return nil
		case l.isAtBroker:
			phrase.Fprintf(w, "There are no groups, or this login may describe none.\n")
			return nil
		}
	}

	if !l.isAtBroker {
		return admin.WriteGroups(w, all)
	}

	if err := admin.WriteBrokerGroups(w, all); err != nil {
		return err
	}
	printListHints(c, all)
	return nil
}
