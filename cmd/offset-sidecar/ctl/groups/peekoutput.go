package groups

import (
	"fmt"
	"io"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/peek"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// maxHintCount is the largest --count in a hint, and Java's default max.poll.records.
const maxHintCount = 500

// peekHint returns the command that shows count records from an offset.
func peekHint(c *subcommand.Invocation, id, topic string, offset, count int64) string {
	flags := []string{"--topic", topic, "--offset", fmt.Sprint(offset), "--count", fmt.Sprint(count)}
	return readingCommand(c, "peek", id, flags...).String()
}

// printMoreHint prints how to see the records between the page and the offset end, if there can be any.
func (p *peekedPartition) printMoreHint(c *subcommand.Invocation, id string, end int64) {
	if more := end - p.Next; more > 0 {
		hint := peekHint(c, id, p.topicFlag(), p.Next, min(more, maxHintCount))
		phrase.Fprintf(c.Stdout, "Up to %d more: %s\n", more, hint)
	}
}

func (r *peekResult) print(c *subcommand.Invocation) error {
	out := c.Stdout
	if len(r.Partitions) == 0 {
		phrase.Fprintf(out, "Group %s has no lag.\n", phrase.Group(r.Group))
	}

	for _, p := range r.Partitions {
		// The command's error lists such a partition.
		if p.isUnreadable() {
			continue
		}
		if err := p.print(out); err != nil {
			return err
		}
		p.printMoreHint(c, r.Group, p.End)
		fmt.Fprintln(out)
	}

	if len(r.Omitted) > 0 {
		phrase.Fprintf(out, "Also with lag, for --topic: %s.\n", phrase.ShortList(r.Omitted, " and "))
	}
	if example := r.lookBackExample(c); example != "" {
		phrase.Fprintf(out, "With automatic or batch commits, a bad record can be far after the committed offset, "+
			"or just before it:\n  %s\n", peekHint(c, r.Group, example, -peek.DefaultCount, peek.DefaultCount))
	}
	return nil
}

// lookBackExample returns the --topic for the hint on how to see the records before a committed offset. It is "" if
// there are no such records, or if the user has already chosen an offset.
func (r *peekResult) lookBackExample(c *subcommand.Invocation) string {
	if len(r.Partitions) == 0 {
		return "TOPIC"
	}
	if c.IsSet("offset") {
		return ""
	}

	for _, p := range r.Partitions {
		startsAtCommit := !p.isUnreadable() && p.Offset == p.Committed
		if startsAtCommit && p.Committed > 0 {
			return p.topicFlag()
		}
	}
	return ""
}

func (p *peekedPartition) print(out io.Writer) error {
	name := phrase.Partition(p.Topic, p.Partition)
	if stuckFor := p.stuckFor.Round(time.Second); stuckFor > 0 && p.Status != "paused" {
		name += fmt.Sprintf(" (%s for %v)", p.Status, stuckFor)
	} else if p.Status != "" {
		name += " (" + p.Status + ")"
	}
	committed := "no committed offset"
	if p.Committed >= 0 {
		committed = fmt.Sprint("committed offset ", p.Committed)
	}
	phrase.Fprintf(out, "%s: %s, log end %d\n", name, committed, p.End)

	if p.Offset > p.wanted {
		phrase.Fprintf(out, "The log starts at offset %d; earlier records were deleted.\n", p.Offset)
	}
	if len(p.Records) == 0 {
		_, err := phrase.Fprintf(out, "No records at or after offset %d.\n", p.Offset)
		return err
	}
	return peek.WriteTable(out, p.Records)
}
