package groups

import (
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/internal/offsetslog"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// sourcedHistory is the output of 'groups history'.
type sourcedHistory struct {
	lag.CommitHistory
	Source string `json:"source"`
}

// groupsHistory implements 'groups history'.
func groupsHistory(c *subcommand.Invocation) error {
	q, err := parseHistoryQuery(c)
	if err != nil {
		return err
	}
	var since time.Time
	if text := c.String("since"); text != "" {
		if since, err = phrase.ParseTime(text, time.Now()); err != nil {
			return exit.UsageError(fmt.Errorf("--since: %w", err))
		}
	}

	// The decoded history lacks what is not part of the JSON output.
	var found *sourcedHistory
	fetch := func() (remote.Response, error) {
		found, err = readHistory(c, &q, since.Truncate(time.Millisecond))
		if err != nil {
			return remote.Response{}, err
		}
		warnOfUnmatchedTopics(c, q.topics, found.Commits)
		return remote.ResponseOf("the history", found)
	}
	var history sourcedHistory
	defer warnIfTruncated(c, &history.CommitHistory)
	return remote.Show(c, fetch, &history, func(w io.Writer) error {
		// On stderr, because scripts may parse the table.
		switch history.Source {
		case sourceBoth:
			fmt.Fprintln(c.Stderr, "source: the sidecars' history, and Kafka's as far as it is not compacted")
		case sourceKafka:
			fmt.Fprintln(c.Stderr, "source: Kafka's history in __consumer_offsets, as far as it is not compacted")
		default:
			fmt.Fprintln(c.Stderr, "source: the sidecars' history; for a mirrored group, --source kafka shows Kafka's")
		}
		if !since.IsZero() {
			phrase.Fprintf(c.Stderr, "since %s:\n", phrase.ExactTime(since))
		}
		if err := admin.WriteHistory(w, &found.CommitHistory); err != nil {
			return err
		}
		printLastMistake(c, &q, found.Changes())
		return nil
	}, func(w *csv.Writer) {
		_ = w.Write([]string{"group", "committed", "topic", "partition", "offset"})
		for _, o := range history.Commits {
			committed, partition := o.At.Format(time.RFC3339Nano), strconv.Itoa(int(o.Partition))
			_ = w.Write([]string{history.Group, committed, o.Topic, partition, csvInt(&o.Offset)})
		}
	})
}

// warnOfUnmatchedTopics names each --topic that selects none of the commits.
func warnOfUnmatchedTopics(c *subcommand.Invocation, topics selection, commits []group.Commit) {
	var partitions []group.Partition
	for _, commit := range commits {
		partitions = append(partitions, commit.TopicPartition())
	}

	for _, t := range topics.unmatched(partitions) {
		warning := "no commits match" + topicArgs(t)
		if hint := partitionHint(t.Topic); hint != "" {
			warning += "; " + hint
		}
		phrase.Fprintf(c.Stderr, "warning: %s\n", warning)
	}
}

// warnIfTruncated prints a warning if the oldest commits were left out of a history.
func warnIfTruncated(c *subcommand.Invocation, history *lag.CommitHistory) {
	if history.More > 0 {
		phrase.Fprintf(c.Stderr, "warning: the group's history is too large; ignoring its oldest %s\n",
			phrase.Quantity(history.More, "commit"))
	}
}

// readHistory returns the sidecars' history. If that does not cover the period, it adds Kafka's.
func readHistory(c *subcommand.Invocation, q *historyQuery, since time.Time) (*sourcedHistory, error) {
	ctx, stop := c.Interruptible()
	defer stop()
	var k *kafkaClient
	var local *lag.CommitHistory
	var err, localErr error
	if c.IsSet("bootstrap") {
		if k, err = bootstrapGroups(ctx, c); err != nil {
			return nil, err
		}
		defer k.Close()
		local, localErr = k.sidecarHistory(ctx, c, q)
	} else if q.source != sourceKafka { // the client port may need a login, so it is used only for Kafka's history
		local, localErr = decodeHistory(adminView(c, api.HistoryView, q.group))
	}
	if localErr != nil && (q.source == sourceSidecars || !errors.As(localErr, new(remote.NoGroupError))) {
		return nil, localErr
	}
	var localStart time.Time
	hasGaps := false
	if local != nil {
		localStart = startOf(local)
		local.Filter(since, q.topics...)
		isImport := func(c group.Commit) bool { return c.Imported }
		hasImports := !since.IsZero() && slices.ContainsFunc(local.Commits, isImport)
		hasGaps = local.Upstream || hasImports
		reaches := since.IsZero() || !localStart.After(since)
		if q.source == sourceSidecars || reaches && !hasGaps {
			return &sourcedHistory{*local, sourceSidecars}, nil
		}
	}
	if k == nil {
		if k, err = bootstrapByAdmin(ctx, c); err == nil {
			defer k.Close()
		}
	}
	kafka := lag.CommitHistory{Group: q.group, Now: time.Now()}
	if err == nil {
		err = k.readKafkaHistory(ctx, c, q, local, func(log *offsetslog.Log) error {
			period, err := log.Since(ctx, since, q.selects)
			if err == nil {
				kafka.Commits = period.Commits
				kafka.More = period.Omitted
				kafka.Earlier = period.Earlier
			}
			return err
		})
	}
	switch found, filtered := err == nil && len(kafka.Commits) > 0, !since.IsZero() || len(q.topics) > 0; {
	case found && local == nil:
	case found && (hasGaps || startOf(&kafka).Before(localStart)):
		addMissingCommits(local, &kafka)
		return &sourcedHistory{*local, sourceBoth}, nil
	case local != nil:
		if err != nil && !errors.Is(err, errNotMirrored) {
			fmt.Fprintln(c.Stderr, "warning: Kafka may have more commits:", err)
		}
		return &sourcedHistory{*local, sourceSidecars}, ctx.Err()
	case err != nil || localErr != nil:
		return nil, errors.Join(localErr, err)
	case !filtered:
		return nil, k.noKafkaHistoryError(ctx, q.group)
	}
	return &sourcedHistory{kafka, sourceKafka}, nil
}

// addMissingCommits adds Kafka's commits to the sidecars' history, except for its copies of theirs.
func addMissingCommits(local, kafka *lag.CommitHistory) {
	type position struct {
		partition group.Partition
		offset    int64
	}
	known := map[position][]time.Time{}
	for _, c := range local.Commits {
		at := position{c.TopicPartition(), c.Offset}
		known[at] = append(known[at], c.At)
	}
	for _, c := range kafka.Commits {
		isOriginal := func(at time.Time) bool { return withinCopyDelay(at, c.At) }
		if !slices.ContainsFunc(known[position{c.TopicPartition(), c.Offset}], isOriginal) {
			local.Commits = append(local.Commits, c)
		}
	}
	slices.SortStableFunc(local.Commits, func(a, b group.Commit) int { return b.At.Compare(a.At) })
	local.More += kafka.More

	for partition, c := range kafka.Earlier {
		if c.At.After(local.Earlier[partition].At) {
			local.Earlier[partition] = c
		}
	}
}

// startOf returns the time of a history's oldest commit, or else the present.
func startOf(history *lag.CommitHistory) time.Time {
	if n := len(history.Commits); n > 0 {
		return history.Commits[n-1].At
	}
	return history.Now
}
