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
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/verb"
	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/phrase"
	"github.com/urfave/cli/v2"
)

var topicFlag = []cli.Flag{&cli.StringFlag{Name: "topic", Usage: "limit the command to `TOPIC[:PARTITION]`"}}

// groupsHistory is the verb: what a group has committed.
func groupsHistory(c *verb.Line) error {
	query := url.Values{"format": {"json"}}
	topic, partition, err := topicOf(c)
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
		if since, err = phrase.ParseMoment(text, time.Now()); err != nil {
			return exit.Misuse(fmt.Errorf("--since: %w", err))
		}
		query.Set("since", since.Format(time.RFC3339))
	}
	var past coordinator.CommitHistory
	return viewHistory(c, query, &past, func(w io.Writer) error {
		if !since.IsZero() {
			phrase.Fprintf(c.Stderr, "since %s:\n", admin.Clock(since)) // beside the table, which scripts may read
		}
		if hint := asPartition(topic); hint != "" && len(past.Commits) == 0 {
			phrase.Fprintf(c.Stderr, "%s\n", hint)
		}
		return admin.WriteHistory(w, &past)
	}, func(w *csv.Writer) {
		_ = w.Write([]string{"group", "committed", "topic", "partition", "offset"})
		for _, o := range past.Commits {
			_ = w.Write([]string{past.Group, o.At.Format(time.RFC3339Nano), o.Topic, strconv.Itoa(int(o.Partition)), cell(&o.Offset)})
		}
	})
}

func viewHistory(c *verb.Line, query url.Values, into *coordinator.CommitHistory, table func(io.Writer) error, rows func(*csv.Writer)) error {
	group, err := oneGroup(c)
	if err != nil {
		return err
	}
	query.Set("group", group)
	return view(c, "/history/?"+query.Encode(), into, table, rows)
}

// likePartition is a topic's name that may be meant for a partition, as it is shown.
var likePartition = regexp.MustCompile(`^(.+)-(\d+)$`)

// asPartition says how --topic names the partition that was perhaps meant by the name of a topic that there is not; else "".
func asPartition(topic string) string {
	parts := likePartition.FindStringSubmatch(topic)
	if parts == nil {
		return ""
	}
	return fmt.Sprintf("partition %s of %s is --topic %s:%s", parts[2], parts[1], parts[1], parts[2])
}

// topicOf reads --topic; without a partition that is -1.
func topicOf(c *verb.Line) (topic string, partition int32, err error) {
	topic, number, one := strings.Cut(c.String("topic"), ":") // no topic's name has a colon
	if strings.ContainsAny(topic, ", *?") {                   // which no topic's name has
		return "", -1, exit.Misuse(fmt.Errorf("--topic %q is not the name of one topic", topic))
	}
	if !one {
		return topic, -1, nil
	}
	n, err := strconv.ParseInt(number, 10, 32)
	if err != nil || n < 0 || topic == "" {
		return "", -1, exit.Misuse(fmt.Errorf("--topic %q is not TOPIC or TOPIC:PARTITION", c.String("topic")))
	}
	return topic, int32(n), nil
}
