package groups

import (
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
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
	"github.com/urfave/cli/v2"
)

var topicFlag = []cli.Flag{&cli.StringFlag{Name: "topic", Usage: "limit the command to `TOPIC[:PARTITION]`"}}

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
	fetch := func() (remote.Response, error) {
		found, err := readHistory(c, &q, since.Truncate(time.Second))
		if err != nil {
			return remote.Response{}, err
		}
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
			phrase.Fprintf(c.Stderr, "since %s:\n", admin.FormatTime(since))
		}
		if hint := partitionHint(q.target.Topic); hint != "" && len(history.Commits) == 0 {
			phrase.Fprintf(c.Stderr, "%s\n", hint)
		}
		return admin.WriteHistory(w, &history.CommitHistory)
	}, func(w *csv.Writer) {
		_ = w.Write([]string{"group", "committed", "topic", "partition", "offset"})
		for _, o := range history.Commits {
			committed, partition := o.At.Format(time.RFC3339Nano), strconv.Itoa(int(o.Partition))
			_ = w.Write([]string{history.Group, committed, o.Topic, partition, csvInt(&o.Offset)})
		}
	})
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
	if local != nil {
		localStart = startOf(local)
		local.Filter(q.target.Topic, q.target.Partition, since)
		reaches := since.IsZero() || !localStart.After(since)
		if q.source == sourceSidecars || reaches && !local.Upstream {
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
		err = k.readKafkaHistory(ctx, c, q, local, func(log *offsetslog.Log) (err error) {
			kafka.Commits, kafka.More, err = log.Since(ctx, since, q.selects)
			return err
		})
	}
	switch found, filtered := err == nil && len(kafka.Commits) > 0, !since.IsZero() || q.target.Topic != ""; {
	case found && local == nil:
	case found && (local.Upstream || startOf(&kafka).Before(localStart)):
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
}

// startOf returns the time of a history's oldest commit, or else the present.
func startOf(history *lag.CommitHistory) time.Time {
	if n := len(history.Commits); n > 0 {
		return history.Commits[n-1].At
	}
	return history.Now
}

// partitionName matches TOPIC-N, the form in which partitions are printed.
var partitionName = regexp.MustCompile(`^(.+)-(\d+)$`)

// partitionHint returns the --topic syntax for a name that looks like TOPIC-N, and "" for other names.
func partitionHint(topic string) string {
	parts := partitionName.FindStringSubmatch(topic)
	if parts == nil {
		return ""
	}
	return fmt.Sprintf("for partition %s of topic %s, use --topic %s:%s", parts[2], parts[1], parts[1], parts[2])
}

// parseTopicFlag parses --topic. The partition is -1 if none is given.
func parseTopicFlag(c *subcommand.Invocation) (topic string, partition int32, err error) {
	topic, number, hasPartition := strings.Cut(c.String("topic"), ":") // topic names cannot contain a colon
	if strings.ContainsAny(topic, ", *?") {                            // nor these characters
		return "", -1, exit.UsageError(fmt.Errorf("--topic %q must name a single topic", topic))
	}
	if !hasPartition {
		return topic, -1, nil
	}
	n, err := strconv.ParseInt(number, 10, 32)
	if err != nil || n < 0 || topic == "" {
		return "", -1, exit.UsageError(fmt.Errorf("--topic %q must be TOPIC or TOPIC:PARTITION", c.String("topic")))
	}
	return topic, int32(n), nil
}
