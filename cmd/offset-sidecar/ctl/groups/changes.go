package groups

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"golang.org/x/text/unicode/norm"
)

const (
	maxCommitPartitions    = 1000      // per OffsetCommit request
	maxCommitMetadataBytes = 256 << 10 // per request, because Kafka stores a commit in one batch
	maxClampNotices        = 20        // per command
)

// position is a group's committed offset in a partition.
type position struct {
	Group     string
	Topic     string
	Partition int32
	Offset    int64
	Metadata  string

	fileLine       string // file:line, or "" if not read from a file
	topicID        []byte // id of the topic at the time of the commit; nil matches any
	unavailableErr error  // if set, the offset cannot be changed to this position
}

// byGroup returns the positions keyed by group.
func byGroup(all []position) map[string][]position {
	groups := map[string][]position{}
	for _, p := range all {
		groups[p.Group] = append(groups[p.Group], p)
	}
	return groups
}

// change is a new position and the offset that it replaces.
type change struct {
	position
	oldOffset int64 // -1 if there was none
	inUse     bool  // the group has members, which blocks the change
}

// differs returns the committed offset and reports whether it differs from p. Empty metadata in p matches any metadata.
func (p *position) differs(committed kadm.OffsetResponses) (now int64, differs bool) {
	found, exists := committed.Lookup(p.Topic, p.Partition)
	if !exists {
		found.At = -1
	}
	return found.At, found.At != p.Offset || p.Metadata != "" && found.Metadata != p.Metadata
}

// origin is where the wanted positions come from.
type origin int

const (
	fromTarget origin = iota // --to of 'groups seek' or 'groups undo'
	fromGroup                // another group of the same cluster
	fromImport               // a file or another cluster, which may have different topics with the same names
)

// applyPositions commits the wanted positions and verifies them or, without --execute, prints what would change.
// Failures are added to skips and reported in the error.
func applyPositions(
	ctx context.Context, c *subcommand.Invocation, kafka *kafkaClient, wanted []position, from origin, skips *skipped,
) error {
	wanted, err := kafka.dropInvalid(ctx, wanted, from == fromImport, skips)
	if err != nil {
		return err
	}
	if err := kafka.clampToLogStart(ctx, wanted, from, c.Stderr); err != nil {
		return err
	}
	if c.Bool("live") {
		return applyLive(ctx, c, kafka, wanted, skips)
	}
	succeeded, err := commitPositions(ctx, c, kafka, wanted, skips)
	return cmp.Or(err, skips.err(succeeded))
}

// commitPositions is applyPositions for valid positions of groups without members. It reports whether any succeeded.
func commitPositions(
	ctx context.Context, c *subcommand.Invocation, kafka *kafkaClient, wanted []position, skips *skipped,
) (bool, error) {
	plan, err := kafka.planChanges(ctx, c, wanted, skips)
	if err != nil {
		return false, err
	}
	printNewGroups(ctx, c, kafka, plan.newGroups)
	var done []change
	if c.Bool("execute") {
		defer func() { // also for offsets that were already correct: an earlier run may have ended with a warning
			var all []position
			for _, c := range slices.Concat(append(slices.Collect(maps.Values(plan.recommits)), done)...) {
				all = append(all, c.position)
			}
			kafka.awaitMirrored(ctx, c, all)
		}()
		if err := kafka.recommit(ctx, plan.recommits, c.Stderr, c.Progress("unchanged groups committed")); err != nil {
			return false, err
		}
	}
	changes, same := plan.changes, plan.same
	possible := slices.DeleteFunc(slices.Clone(changes), func(c change) bool { return c.inUse })
	if !c.Bool("execute") || len(possible) == 0 {
		writeChanges(c.Stdout, changes) // include groups in use: the user may want to stop their consumers
		kafka.previewSkipped(ctx, c, changes)
		blocked := ""
		if n := len(changes) - len(possible); n > 0 {
			blocked = fmt.Sprintf(", %d blocked by active members", n)
		}
		phrase.Fprintf(c.Stdout, "%s to change%s, %d already correct. %s\n",
			phrase.Quantity(len(possible), "offset"), blocked, same, subcommand.DryRunNotice(len(possible) > 0))
		return len(possible)+same > 0, nil
	}
	before := undoPoint()
	done, err = kafka.commit(ctx, possible, byGroup(wanted), skips, c.Progress("groups committed"))
	writeChanges(c.Stdout, done)
	phrase.Fprintf(c.Stdout, "%s changed and verified, %d already correct.\n",
		phrase.Quantity(len(done), "offset"), same)
	kafka.printUndo(ctx, c, done, plan.newGroups, before)
	if err != nil {
		err = fmt.Errorf("stopped after %d of %s: %w", len(done), phrase.Quantity(len(possible), "offset"), err)
	}
	return len(done)+same > 0, err
}

// dropInvalid removes positions in missing partitions or past the end of the log. If a copied position is past the end,
// it removes the whole topic, because the offsets may come from a different topic with the same name.
func (k *kafkaClient) dropInvalid(
	ctx context.Context, all []position, copied bool, skips *skipped,
) ([]position, error) {
	topics, err := k.describeTopicsOf(ctx, all)
	if err != nil {
		return nil, err
	}
	var found []string
	for name, topic := range topics {
		if topic.Err == nil {
			found = append(found, name)
		}
	}
	pastEnd := func(position) bool { return false }
	pastEndReason := map[string]string{} // by topic
	if len(found) > 0 {
		end, err := k.ListOffsets(ctx, remote.LogEnd, found...)
		if err != nil {
			return nil, err
		}
		pastEnd = func(p position) bool {
			end, err := end(p.Topic, p.Partition)
			if err != nil || p.Offset <= end { // the end of a leaderless partition is unknown
				return false
			}
			if pastEndReason[p.Topic] == "" || !copied {
				origin := ""
				if copied { // this reason also covers the topic's other positions
					origin = " of group " + phrase.Group(p.Group)
					if p.fileLine != "" {
						origin += " (" + p.fileLine + ")"
					}
				}
				pastEndReason[p.Topic] = fmt.Sprintf("offset %d%s is past the end of %s (log end offset %d)",
					p.Offset, origin, phrase.Partition(p.Topic, p.Partition), end)
			}
			return true
		}
	}
	if copied {
		for _, p := range all {
			pastEnd(p)
		}
	}
	suggestions := map[string]string{} // by missing topic named in a file
	for _, p := range all {
		_, cached := suggestions[p.Topic]
		if !cached && p.fileLine != "" && errors.Is(topics[p.Topic].Err, kerr.UnknownTopicOrPartition) {
			suggestions[p.Topic] = k.suggestTopic(ctx, p.Topic)
		}
	}
	return slices.DeleteFunc(all, func(p position) bool {
		topic := topics[p.Topic]
		_, exists := topic.Partitions[p.Partition]
		switch {
		case topic.Err != nil && !errors.Is(topic.Err, kerr.UnknownTopicOrPartition):
			skips.addPartition(p, "%v", topic.Err)
		case !exists:
			skips.addPartition(p, "no such partition at %s%s", k.Label, suggestions[p.Topic])
		case p.topicID != nil && topic.ID != (kadm.TopicID{}) && !bytes.Equal(p.topicID, topic.ID[:]):
			skips.addPartition(p, "the topic has been recreated since that commit")
		case copied && pastEndReason[p.Topic] != "":
			skips.addPartition(p, "%s; the offsets may come from another cluster, or the topic was recreated",
				pastEndReason[p.Topic])
		case !copied && pastEnd(p):
			skips.addPartition(p, "%s", pastEndReason[p.Topic])
		default:
			return false
		}
		return true
	}), nil
}

// clampToLogStart raises offsets below the log start offset to it, and prints notices. An out-of-range offset could
// make a consumer skip to the end. If the log start offset is unknown, a position from --to is marked unavailable, and
// a cloned or imported one is left unchanged.
func (k *kafkaClient) clampToLogStart(ctx context.Context, all []position, from origin, notices io.Writer) error {
	names := map[string]bool{}
	for _, p := range all {
		names[p.Topic] = true
	}
	if len(names) == 0 {
		return nil
	}
	start, err := k.ListOffsets(ctx, remote.LogStart, slices.Sorted(maps.Keys(names))...)
	if err != nil {
		return err
	}
	raised := 0
	for i := range all {
		p := &all[i]
		switch first, err := start(p.Topic, p.Partition); {
		case err != nil && from == fromTarget:
			p.unavailableErr = err
		case err == nil && p.Offset < first:
			if raised++; raised <= maxClampNotices {
				phrase.Fprintf(notices, "%s: offset %d is before the start of the log; using %d\n",
					phrase.Partition(p.Topic, p.Partition), p.Offset, first)
			}
			p.Offset = first
		}
	}
	if raised > maxClampNotices {
		phrase.Fprintf(notices, "using the start of the log for %s\n",
			phrase.Quantity(raised-maxClampNotices, "more offset"))
	}
	return nil
}

// changePlan is the result of comparing the wanted positions with the committed offsets.
type changePlan struct {
	changes   []change
	same      int                 // the number of positions that are already correct
	recommits map[string][]change // already correct positions, for each existing group without members
	newGroups []string            // the groups that would be created
}

// planChanges returns what it takes to reach the wanted positions. Like Kafka, it refuses to change a group that has
// members.
func (k *kafkaClient) planChanges(
	ctx context.Context, c *subcommand.Invocation, wanted []position, skips *skipped,
) (plan changePlan, err error) {
	notices, progress := c.Stderr, c.Progress("groups compared")
	groups := byGroup(wanted)
	names := slices.Sorted(maps.Keys(groups))
	listed, conclusive, err := k.FindGroups(ctx, names...)
	if err != nil {
		return plan, err
	}
	plan.recommits = map[string][]change{}
	similar := map[string]string{}
	for name := range listed {
		similar[foldName(name)] = name
	}
	err = eachGroup(ctx, names, skips, progress, func(name string) error {
		group, exists := listed[name]
		group.Group = name
		var members []remote.Member
		if exists || !conclusive {
			var err error
			if members, err = k.Members(ctx, group); err != nil {
				return err
			}
		}
		committed, err := k.CommittedOffsets(ctx, name) // for an unlisted group, a sidecar returns the upstream offsets
		if err != nil {
			return err
		}
		if !exists && !conclusive {
			exists = len(members) > 0 || len(committed) > 0
		}
		switch other := similar[foldName(name)]; {
		case exists || len(committed) > 0:
		case other != "":
			phrase.Fprintf(notices,
				"warning: new group %s differs from existing group %s only in case or Unicode form\n", name, other)
		default:
			plan.newGroups = append(plan.newGroups, name)
		}
		before := len(plan.changes)
		for _, p := range groups[name] {
			switch now, differs := p.differs(committed); {
			case !differs:
				plan.same++
				if exists && len(members) == 0 {
					p.Metadata = committed[p.Topic][p.Partition].Metadata
					plan.recommits[name] = append(plan.recommits[name], change{position: p, oldOffset: now})
				}
			case p.unavailableErr != nil:
				skips.addPartition(p, "%v", p.unavailableErr)
			default:
				plan.changes = append(plan.changes, change{p, now, len(members) > 0})
			}
		}
		if len(members) > 0 && len(plan.changes) > before {
			skips.add(phrase.Group(name), k.inUseError(ctx, c, name, members, k.liveHint(ctx, c, groups[name][0])))
		}
		return nil
	})
	return plan, err
}

// foldName normalizes case and Unicode composition, so that names that look alike compare equal.
func foldName(name string) string { return strings.ToLower(norm.NFC.String(name)) }

// commit applies the changes group by group, reads the offsets back, and returns the changes that took effect.
func (k *kafkaClient) commit(
	ctx context.Context, changes []change, wanted map[string][]position, skips *skipped, progress func(done, of int),
) (done []change, err error) {
	groups := map[string][]change{}
	for _, c := range changes {
		groups[c.Group] = append(groups[c.Group], c)
	}
	err = eachGroup(ctx, slices.Sorted(maps.Keys(groups)), skips, progress, func(name string) error {
		refused := map[string]bool{} // by partition name
		failed := k.commitGroup(ctx, name, groups[name], func(p position, why error) {
			refused[phrase.Partition(p.Topic, p.Partition)] = true
			skips.addPartition(p, "%v", why)
		})
		committed, err := k.CommittedOffsets(ctx, name)
		if err != nil {
			return cmp.Or(failed, err)
		}
		for _, p := range wanted[name] {
			if now, differs := p.differs(committed); differs && failed == nil &&
				p.unavailableErr == nil && !refused[phrase.Partition(p.Topic, p.Partition)] {
				skips.addPartition(p, "committed %d but read back %s: another client is committing to this group",
					p.Offset, offsetText(now))
			}
		}
		for _, c := range groups[name] {
			if _, differs := c.differs(committed); !differs {
				done = append(done, c)
			}
		}
		return failed
	})
	return done, err
}

// recommit commits positions that are already correct, as kafka-consumer-groups does. That discards any commit that a
// live seek has deferred, which would overwrite them later. It only warns of failures, and returns an error if ctx is
// done.
func (k *kafkaClient) recommit(
	ctx context.Context, groups map[string][]change, notices io.Writer, progress func(done, of int),
) error {
	var failed skipped
	err := eachGroup(ctx, slices.Sorted(maps.Keys(groups)), &failed, progress, func(name string) error {
		return k.commitGroup(ctx, name, groups[name], func(p position, why error) { failed.addPartition(p, "%v", why) })
	})
	if len(failed) > 0 {
		fmt.Fprintln(notices, failed.list("warning: could not commit the unchanged offsets again:"))
	}
	return err
}

// commitGroup commits the changes of one group in batches, until a batch fails as a whole.
func (k *kafkaClient) commitGroup(
	ctx context.Context, group string, changes []change, refuse func(position, error),
) error {
	for len(changes) > 0 {
		n, err := k.commitBatch(ctx, group, changes, refuse)
		if err != nil {
			return err
		}
		changes = changes[n:]
	}
	return nil
}

// commitBatch commits as many changes as fit in one request and returns their number. It calls refuse for each
// partition that is rejected.
func (k *kafkaClient) commitBatch(
	ctx context.Context, group string, changes []change, refuse func(position, error),
) (n int, err error) {
	offsets, size := kadm.Offsets{}, 0
	for ; n < min(len(changes), maxCommitPartitions) && size < maxCommitMetadataBytes; n++ {
		c := &changes[n]
		size += len(c.Metadata)
		// Omit the leader epoch, as Kafka's own tool does. An epoch from another cluster would be wrong.
		offsets.Add(kadm.Offset{
			Topic: c.Topic, Partition: c.Partition, At: c.Offset, LeaderEpoch: -1, Metadata: c.Metadata,
		})
	}
	responses, err := k.CommitOffsets(ctx, group, offsets)
	if err != nil {
		return 0, k.WrapErr("committing offsets", err)
	}
	failed := 0
	responses.EachError(func(o kadm.OffsetResponse) { failed, err = failed+1, o.Err })
	switch {
	case errors.Is(err, kerr.UnknownMemberID):
		return 0, errors.New("a member has joined the group; stop its consumers first")
	case errors.Is(err, kerr.CoordinatorNotAvailable):
		return 0, remote.WithUpstreamMembersHint(k.WrapErr("committing offsets", err), group)
	case failed == n:
		return 0, k.WrapErr("committing offsets", err)
	}
	for _, c := range changes[:n] {
		if resp, _ := responses.Lookup(c.Topic, c.Partition); resp.Err != nil {
			refuse(c.position, resp.Err)
		}
	}
	return n, nil
}

func writeChanges(w io.Writer, changes []change) {
	if len(changes) == 0 {
		return
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "GROUP\tTOPIC\tPARTITION\tFROM\tTO")
	for _, c := range changes {
		phrase.Fprintf(t, "%s\t%s\t%d\t%s\t%s\n",
			phrase.Group(c.Group), c.Topic, c.Partition, offsetText(c.oldOffset), offsetText(c.Offset))
	}
	_ = t.Flush()
	fmt.Fprintln(w)
}

// offsetText formats an offset for a table, with "-" for a negative one.
func offsetText(offset int64) string {
	if offset < 0 {
		return "-"
	}
	return fmt.Sprint(offset)
}

// printNewGroups lists the groups that would be created. For a single group it also suggests a similar existing name.
func printNewGroups(ctx context.Context, c *subcommand.Invocation, k *kafkaClient, newGroups []string) {
	switch len(newGroups) {
	case 0:
	case 1:
		listed, _, _ := k.FindGroups(ctx, newGroups[0]) // on error, there is just no suggestion
		others := slices.DeleteFunc(listed.Groups(), func(name string) bool { return slices.Contains(c.Args, name) })
		phrase.Fprintf(c.Stdout, "New group: %s does not exist at %s%s\n\n",
			phrase.Group(newGroups[0]), k.Label, phrase.DidYouMean(newGroups[0], others))
	default:
		phrase.Fprintf(c.Stdout, "%d new groups: %s\n\n", len(newGroups), phrase.ShortList(newGroups, " and "))
	}
}
