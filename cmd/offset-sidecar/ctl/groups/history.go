package groups

import (
	"encoding/csv"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// sourcedHistory is the output of 'groups history'.
type sourcedHistory struct {
	lag.CommitHistory
	Source string `json:"source"` // whose history it is: sidecars, kafka or both
}

// groupsHistory implements 'groups history'.
func groupsHistory(c *subcommand.Invocation) error {
	q, err := parseHistoryQuery(c)
	if err != nil {
		return err
	}
	period, err := parseHistoryPeriod(c)
	if err != nil {
		return err
	}

	if c.Bool("events") {
		return showEvents(c, &q, period)
	}

	// Show passes the history through JSON, which drops fields that the table needs. So the original is kept too.
	var found *sourcedHistory
	fetch := func() (remote.Response, error) {
		found, err = readHistory(c, &q, period)
		if err != nil {
			return remote.Response{}, err
		}
		warnOfUnmatchedTopics(c, q.topics, found.Commits)
		return remote.ResponseOf("the history", found)
	}

	var decoded sourcedHistory
	defer warnIfTruncated(c, &decoded.CommitHistory)
	table := func(w io.Writer) error {
		printHistorySource(c, decoded.Source, period)
		if err := admin.WriteHistory(w, &found.CommitHistory); err != nil {
			return err
		}

		// A later commit may have repaired what looks like a mistake.
		if period.until.IsZero() {
			printLastMistake(c, &q, found.Changes())
		}
		return nil
	}
	rows := func(w *csv.Writer) { writeHistoryCSV(w, &decoded.CommitHistory) }
	return remote.Show(c, fetch, &decoded, table, rows)
}

// printHistorySource introduces the table. It writes to stderr, because scripts may parse the table.
func printHistorySource(c *subcommand.Invocation, source string, period historyPeriod) {
	switch source {
	case sourceBoth:
		fmt.Fprintln(c.Stderr, "source: the sidecars' history, and Kafka's as far as it is not compacted")
	case sourceKafka:
		fmt.Fprintln(c.Stderr, "source: Kafka's history in __consumer_offsets, as far as it is not compacted")
	default:
		fmt.Fprintln(c.Stderr, "source: the sidecars' history; for a mirrored group, --source kafka shows Kafka's")
	}
	if bounds := period.describe(); bounds != "" {
		fmt.Fprintln(c.Stderr, bounds+":")
	}
}

func writeHistoryCSV(w *csv.Writer, history *lag.CommitHistory) {
	_ = w.Write([]string{"group", "committed", "topic", "partition", "offset"})
	for _, commit := range history.Commits {
		committed := commit.At.Format(time.RFC3339Nano)
		partition := strconv.Itoa(int(commit.Partition))
		phrase.WriteCSV(w, history.Group, committed, commit.Topic, partition, csvInt(&commit.Offset))
	}
}

// warnOfUnmatchedTopics names each --topic that selects none of the commits.
func warnOfUnmatchedTopics(c *subcommand.Invocation, topics selection, commits []group.Commit) {
	var partitions []group.Partition
	for _, commit := range commits {
		partitions = append(partitions, commit.TopicPartition())
	}

	for _, t := range topics.unmatched(partitions) {
		warning := "no commits match " + topicText(t)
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
