package groups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/peek"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/urfave/cli/v2"
)

const peekConcurrency = 8 // partitions

func peekCommand(p *subcommand.Program) *cli.Command {
	cmd := p.NewCommand("peek GROUP", "show a group's next records, without joining it or committing", groupsPeek,
		topicFlags("read", "up to 10 stuck or paused partitions, or else those with lag"),
		[]cli.Flag{
			&cli.StringFlag{
				Name: "offset", DefaultText: "the committed offset, or else the start of the log",
				Usage: "with --topic, start at `OFFSET`, or at +N or -N from the committed offset",
			},
			&cli.IntFlag{Name: "count", Value: peek.DefaultCount, Usage: "show up to `N` records per partition"},
			&cli.StringFlag{
				Name:  "value-file",
				Usage: "write the raw value of the record at --topic TOPIC:PARTITION and --offset to `FILE`",
			},
		}, subcommand.OutputFlag, addressFlags())
	cmd.Description = "The table shows the start of each key and value, as text or hex. " +
		"JSON has all of it, as text or base64.\n" +
		"Records that only read_uncommitted consumers receive are marked aborted or open.\n" +
		"Only a sidecar knows which partitions are stuck or paused.\n" +
		"Exit codes: 0 success, 1 failure, 2 invalid usage, 3 partial success."
	return cmd
}

// peekResult is the output of 'groups peek'.
type peekResult struct {
	Group      string             `json:"group"`
	Partitions []*peekedPartition `json:"partitions"`
	Omitted    []string           `json:"omitted,omitempty"` // other partitions with lag, as values of --topic
}

type peekedPartition struct {
	peek.Page
	Committed int64             `json:"committed"` // -1 if there is no offset
	Status    string            `json:"status,omitempty"`
	Error     string            `json:"error,omitempty"`
	Full      []peek.FullRecord `json:"records"` // replaces Page.Records

	wanted       int64 // the offset to start at
	nothingUntil int64 // see group.OffsetDescription
	stuckFor     time.Duration
}

func (p *peekedPartition) topicFlag() string { return fmt.Sprintf("%s:%d", p.Topic, p.Partition) }

// parsePeekFlags validates the flags, and returns --offset.
func parsePeekFlags(c *subcommand.Invocation, targets selection) (seekTarget, error) {
	text := cmp.Or(c.String("offset"), "+0")
	offset, err := strconv.ParseInt(text, 10, 63)
	namesRecord := len(targets) == 1 && targets[0].Partition >= 0 && c.IsSet("offset") && !c.IsSet("count")
	switch {
	case err != nil:
		err = c.UsageError("--offset must be an offset, +N or -N")
	case c.IsSet("offset") && len(targets) == 0 && !c.Bool("all-topics"):
		err = c.UsageError("--offset requires --topic or --all-topics")
	case c.Int("count") < 1:
		err = c.UsageError("--count must be at least 1")
	case c.IsSet("value-file") && !namesRecord:
		err = c.UsageError("--value-file requires one --topic TOPIC:PARTITION and --offset, without --count")
	}
	return numericTarget(text, offset), err
}

// groupsPeek implements 'groups peek'.
func groupsPeek(c *subcommand.Invocation) error {
	targets, topicErr := parseSelection(c)
	id, argErr := groupArg(c)
	output, outputErr := subcommand.OutputFormat(c, "table", "json")
	from, err := parsePeekFlags(c, targets)
	if err = cmp.Or(topicErr, argErr, outputErr, err); err != nil {
		return err
	}
	ctx, kafka, done, err := connectGroups(c)
	if err != nil {
		return err
	}
	defer done()
	result, err := kafka.selectPartitions(ctx, c, id, targets)
	if err != nil {
		return err
	}
	for _, p := range result.Partitions {
		if p.wanted = from.offset; from.kind == byDistance {
			p.wanted = max(0, max(0, p.Committed)+from.offset)
		}
	}
	if c.IsSet("value-file") {
		kafka.readPartitions(ctx, result.Partitions, 1, true)
		return writeValueFile(c, result.Partitions[0])
	}
	kafka.readPartitions(ctx, result.Partitions, c.Int("count"), output == "json")
	var skips skipped
	succeeded := false
	for _, p := range result.Partitions {
		if p.Error != "" {
			skips.addPartition(position{Group: id, Topic: p.Topic, Partition: p.Partition}, "%s", p.Error)
		}
		succeeded = succeeded || p.Error == "" || len(p.Records) > 0
		if p.Full = []peek.FullRecord{}; output == "json" {
			for _, r := range p.Records {
				p.Full = append(p.Full, r.Full())
			}
		}
	}
	return cmp.Or(c.Show(output, result, func(io.Writer) error { return result.print(c) }), skips.err(succeeded))
}

// readPartitions sets each partition's Page and Error.
func (k *kafkaClient) readPartitions(ctx context.Context, all []*peekedPartition, count int, keepRaw bool) {
	for some := range slices.Chunk(all, peekConcurrency) {
		ctx, cancel := context.WithTimeout(ctx, remote.RetryTimeout)
		var reading sync.WaitGroup
		for _, p := range some {
			reading.Go(func() {
				page, err := peek.Read(ctx, k.Raw, peek.Query{
					Topic: p.Topic, Partition: p.Partition, Offset: p.wanted, Count: count, KeepRaw: keepRaw,
				})
				if p.Page = *page; err != nil {
					p.Error = err.Error()
				}
			})
		}
		reading.Wait()
		cancel()
	}
}

func writeValueFile(c *subcommand.Invocation, p *peekedPartition) error {
	where := fmt.Sprintf("offset %d of %s", p.wanted, phrase.Partition(p.Topic, p.Partition))
	switch {
	case p.Error != "":
		return errors.New(p.Error)
	case len(p.Records) == 0 || p.Records[0].Offset != p.wanted:
		return errors.New("there is no record at " + where)
	case p.Records[0].Raw.Value == nil:
		return errors.New("the record at " + where + " has a null value")
	}
	value, path := p.Records[0].Raw.Value, c.String("value-file")
	if err := writeOutputFile(path, value); err != nil {
		return fmt.Errorf("--value-file: %w", err)
	}
	phrase.Fprintf(c.Stderr, "Wrote the value at %s to %s (%s).\n", where, path, phrase.Quantity(len(value), "byte"))
	return nil
}

// peekHint returns the command that shows count records from an offset.
func peekHint(c *subcommand.Invocation, id, topic string, offset, count int64) string {
	return fmt.Sprintf("offset-sidecar groups peek --topic %s --offset %d --count %d%s %s",
		topic, offset, count, remote.RepeatAddress(c), phrase.GroupArgs(id))
}

// maxHintCount is the largest --count in a hint, and Java's default max.poll.records.
const maxHintCount = 500

func (r *peekResult) print(c *subcommand.Invocation) error {
	out, example := c.Stdout, ""
	if len(r.Partitions) == 0 {
		phrase.Fprintf(out, "Group %s has no lag.\n", phrase.Group(r.Group))
		example = "TOPIC"
	}
	for _, p := range r.Partitions {
		if p.Error != "" && len(p.Records) == 0 {
			continue
		}
		if err := p.print(out); err != nil {
			return err
		}
		if more := p.End - p.Next; more > 0 {
			phrase.Fprintf(out, "Up to %d more: %s\n",
				more, peekHint(c, r.Group, p.topicFlag(), p.Next, min(more, maxHintCount)))
		}
		fmt.Fprintln(out)
		if p.Committed > 0 && p.Committed == p.Offset && !c.IsSet("offset") {
			example = cmp.Or(example, p.topicFlag())
		}
	}
	if len(r.Omitted) > 0 {
		phrase.Fprintf(out, "Also with lag, for --topic: %s.\n", phrase.ShortList(r.Omitted, " and "))
	}
	if example != "" {
		phrase.Fprintf(out, "With automatic or batch commits, a bad record can be far after the committed offset, "+
			"or just before it:\n  %s\n", peekHint(c, r.Group, example, -peek.DefaultCount, peek.DefaultCount))
	}
	return nil
}

func (p *peekedPartition) print(out io.Writer) error {
	name, committed := phrase.Partition(p.Topic, p.Partition), "no committed offset"
	if stuckFor := p.stuckFor.Round(time.Second); stuckFor > 0 && p.Status != "paused" {
		name += fmt.Sprintf(" (%s for %v)", p.Status, stuckFor)
	} else if p.Status != "" {
		name += " (" + p.Status + ")"
	}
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
