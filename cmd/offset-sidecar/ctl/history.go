package ctl

import (
	"encoding/csv"
	"fmt"
	"io"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/urfave/cli/v2"
)

var topicFlag = []cli.Flag{&cli.StringFlag{Name: "topic", Usage: "limit the command to `TOPIC[:PARTITION]`"}}

// groupsHistory implements 'groups history'.
func groupsHistory(c *subcommand.Invocation) error {
	query := url.Values{"format": {"json"}}
	topic, partition, err := parseTopicFlag(c)
	if err != nil {
		return err
	}
	if topic != "" {
		query.Set("topic", topic)
	}
	if partition >= 0 {
		query.Set("partition", strconv.Itoa(int(partition)))
	}
	var since time.Time
	if text := c.String("since"); text != "" {
		if since, err = phrase.ParseTime(text, time.Now()); err != nil {
			return exit.UsageError(fmt.Errorf("--since: %w", err))
		}
		query.Set("since", since.Format(time.RFC3339))
	}
	var history lag.CommitHistory
	defer warnIfTruncated(c, &history)
	return showHistory(c, query, &history, func(w io.Writer) error {
		if !since.IsZero() {
			// On stderr, because scripts may parse the table.
			phrase.Fprintf(c.Stderr, "since %s:\n", admin.FormatTime(since))
		}
		if hint := partitionHint(topic); hint != "" && len(history.Commits) == 0 {
			phrase.Fprintf(c.Stderr, "%s\n", hint)
		}
		return admin.WriteHistory(w, &history)
	}, func(w *csv.Writer) {
		_ = w.Write([]string{"group", "committed", "topic", "partition", "offset"})
		for _, o := range history.Commits {
			committed, partition := o.At.Format(time.RFC3339Nano), strconv.Itoa(int(o.Partition))
			_ = w.Write([]string{history.Group, committed, o.Topic, partition, csvInt(&o.Offset)})
		}
	})
}

// warnIfTruncated prints a warning if the sidecar has left the oldest commits out of a history.
func warnIfTruncated(c *subcommand.Invocation, history *lag.CommitHistory) {
	if history.More > 0 {
		phrase.Fprintf(c.Stderr, "warning: the group's history is too large; ignoring its oldest %s\n",
			phrase.Quantity(history.More, "commit"))
	}
}

func showHistory(
	c *subcommand.Invocation, query url.Values, into *lag.CommitHistory,
	table func(io.Writer) error, rows func(*csv.Writer),
) error {
	group, err := groupArg(c)
	if err != nil {
		return err
	}
	query.Set("group", group)
	return showAdminResource(c, "/history/?"+query.Encode(), into, table, rows)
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
