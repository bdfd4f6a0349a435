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

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/input"
	"github.com/offset-sidecar/offset-sidecar/internal/peek"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/urfave/cli/v2"
)

// peekConcurrency is how many partitions are read at once.
const peekConcurrency = 8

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
	Partitions []*peekedPartition `json:"partitions"`        // the partitions that were read
	Omitted    []string           `json:"omitted,omitempty"` // other partitions with lag, as values of --topic
}

// peekedPartition is one partition of a peekResult.
type peekedPartition struct {
	peek.Page
	// Committed is the group's offset, or -1 if it has none.
	Committed int64 `json:"committed"`
	// Status is paused, waiting, stalled or uncommitted. It is empty if the partition is advancing.
	Status string `json:"status,omitempty"`
	Error  string `json:"error,omitempty"` // why reading has failed; Full then has what was read before
	// Full has the records that were read. It replaces those of [peek.Page] in JSON.
	Full []peek.FullRecord `json:"records"`

	// wanted is the offset to start at. The page starts later if that record has been deleted.
	wanted int64
	// nothingUntil is the offset up to which the sidecars have found no record to read, or 0.
	nothingUntil int64
	stuckFor     time.Duration
}

func (p *peekedPartition) topicFlag() string { return fmt.Sprintf("%s:%d", p.Topic, p.Partition) }

// parsePeekFlags validates the flags, and returns --offset.
func parsePeekFlags(c *subcommand.Invocation, targets selection) (seekTarget, error) {
	text := cmp.Or(c.String("offset"), "+0")
	offset, err := strconv.ParseInt(text, 10, 63)
	namesRecord := len(targets) == 1 && targets[0].Partition >= 0 && c.IsSet("offset") && !c.IsSet("count")

	countErr := input.Records.Check("count", c.Int("count"))
	switch {
	case err != nil:
		err = c.UsageError("--offset must be an offset, +N or -N")
	case c.IsSet("offset") && len(targets) == 0 && !c.Bool("all-topics"):
		err = c.UsageError("--offset requires --topic or --all-topics")
	case countErr != nil:
		err = c.UsageError(countErr.Error())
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

	ctx, client, done, err := connect(c, sidecars.AdminIfReachable)
	if err != nil {
		return err
	}
	defer done()

	result, err := selectPartitions(ctx, c, client, id, targets)
	if err != nil {
		return err
	}
	for _, p := range result.Partitions {
		p.startAt(from)
	}

	announce := sync.OnceFunc(func() {
		fmt.Fprintln(c.Stderr, "The broker is throttling this client; waiting for its quota. Ctrl-C shows what has been read.")
	})
	onThrottle := func(time.Duration) { announce() }

	if c.IsSet("value-file") {
		readPartitions(ctx, client.Kafka, result.Partitions, peek.Query{Count: 1, KeepRaw: true, OnThrottle: onThrottle})
		return writeValueFile(c, result.Partitions[0])
	}

	isJSON := output == "json"
	query := peek.Query{Count: c.Int("count"), KeepRaw: isJSON, OnThrottle: onThrottle}
	readPartitions(ctx, client.Kafka, result.Partitions, query)
	if isJSON {
		result.addFullRecords()
	}
	if err := c.Show(output, result, func(io.Writer) error { return result.print(c) }); err != nil {
		return err
	}
	return result.err()
}

// startAt applies --offset. Without a committed offset, a distance counts from offset 0.
func (p *peekedPartition) startAt(target seekTarget) {
	if target.kind != byDistance {
		p.wanted = target.offset
		return
	}
	base := max(0, p.Committed)
	p.wanted = max(0, base+target.offset)
}

// isUnreadable reports whether reading has failed before the first record.
func (p *peekedPartition) isUnreadable() bool { return p.Error != "" && len(p.Records) == 0 }

// addFullRecords prepares the records for JSON, in which a partition without any has an empty list instead of null.
func (r *peekResult) addFullRecords() {
	for _, p := range r.Partitions {
		p.Full = []peek.FullRecord{}
		for _, record := range p.Records {
			p.Full = append(p.Full, record.Full())
		}
	}
}

// err returns an error that lists the partitions which could not be read in full, or nil.
func (r *peekResult) err() error {
	var skips offsets.Skipped
	succeeded := false
	for _, p := range r.Partitions {
		if p.Error != "" {
			skips.AddPartition(offsets.Position{Group: r.Group, Topic: p.Topic, Partition: p.Partition}, "%s", p.Error)
		}
		if !p.isUnreadable() {
			succeeded = true
		}
	}
	return skips.Err(succeeded)
}

// readPartitions runs a query from each partition's wanted offset.
func readPartitions(ctx context.Context, k *remote.Kafka, all []*peekedPartition, query peek.Query) {
	for batch := range slices.Chunk(all, peekConcurrency) {
		var reading sync.WaitGroup
		for _, p := range batch {
			reading.Go(func() { p.read(ctx, k, query) })
		}
		reading.Wait()
	}
}

// read sets Page and Error. After an error, the page has the records that were read until then.
func (p *peekedPartition) read(ctx context.Context, k *remote.Kafka, query peek.Query) {
	query.Topic = p.Topic
	query.Partition = p.Partition
	query.Offset = p.wanted
	query.Leaders = &k.Raw.Leaders

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timeout := time.AfterFunc(remote.RetryTimeout, func() { cancel(context.DeadlineExceeded) })
	defer timeout.Stop()

	// If the user is told of throttling, the time limit starts again after it.
	if announce := query.OnThrottle; announce != nil {
		query.OnThrottle = func(wait time.Duration) {
			announce(wait)
			timeout.Reset(wait + remote.RetryTimeout)
		}
	}

	page, err := peek.Read(ctx, k.Raw, query)
	if errors.Is(err, context.Canceled) {
		err = fmt.Errorf("reading offset %d: %w", page.Next, context.Cause(ctx))
	}
	p.Page = *page
	if err != nil {
		p.Error = err.Error()
	}
}

// writeValueFile implements --value-file. It refuses the later record that a read returns if the wanted one is gone.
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

	value := p.Records[0].Raw.Value
	path := c.String("value-file")
	if err := writeOutputFile(path, value); err != nil {
		return fmt.Errorf("--value-file: %w", err)
	}
	phrase.Fprintf(c.Stderr, "Wrote the value at %s to %s (%s).\n", where, path, phrase.Quantity(len(value), "byte"))
	return nil
}
