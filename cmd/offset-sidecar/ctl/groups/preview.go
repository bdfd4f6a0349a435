package groups

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/peek"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// Limits of the records in a plan.
const (
	previewPartitions = 5
	previewRecords    = 3               // per partition
	previewTimeout    = 5 * time.Second // includes connecting and logging in to the leaders
)

// previewSkipped prints the first records that the changes of 'groups seek' or 'groups undo' skip, if it can read them.
// It does so only in a dry run, which keeps record contents out of the logs of scripts.
func (r *reset) previewSkipped(ctx context.Context, changes []offsets.Change) {
	isSeekOrUndo := r.options.Origin == offsets.FromSeek || r.options.Origin == offsets.FromHistory
	if !isSeekOrUndo || r.options.execute {
		return
	}
	c, k := r.invocation, r.client.Kafka
	ctx, cancel := context.WithTimeout(ctx, previewTimeout)
	defer cancel()

	forward := slices.DeleteFunc(slices.Clone(changes), func(c offsets.Change) bool { return !c.MovesForward() })
	var shown []*peekedPartition
	for _, skip := range forward[:min(len(forward), previewPartitions)] {
		page := peek.Page{Topic: skip.Topic, Partition: skip.Partition}
		shown = append(shown, &peekedPartition{Page: page, wanted: skip.OldOffset})
	}
	readPartitions(ctx, k, shown, peek.Query{Count: previewRecords})
	for i, p := range shown {
		printFirstSkipped(c, forward[i], p)
	}

	if len(forward) == 1 && forward[0].Offset > forward[0].OldOffset+1 {
		previewLast(ctx, c, k, forward[0])
	}
	if more := len(forward) - len(shown); more > 0 {
		phrase.Fprintf(c.Stdout, "This also skips records in %s.\n\n", phrase.Quantity(more, "other partition"))
	}
}

// printFirstSkipped prints those records of a page that a change skips.
func printFirstSkipped(c *subcommand.Invocation, skip offsets.Change, p *peekedPartition) {
	name := phrase.Partition(p.Topic, p.Partition)
	records := slices.DeleteFunc(p.Records, func(r peek.Record) bool { return r.Offset >= skip.Offset })
	switch {
	case len(records) > 0:
		phrase.Fprintf(c.Stdout, "Records to skip in %s:\n", name)
		_ = peek.WriteTable(c.Stdout, records)
	case p.Error != "":
		phrase.Fprintf(c.Stdout, "Cannot show the records to skip in %s: %s\n", name, p.Error)
	default:
		phrase.Fprintf(c.Stdout, "No records to skip in %s, only transaction markers or deleted offsets.\n", name)
	}

	p.printMoreHint(c, skip.Group, skip.Offset)
	fmt.Fprintln(c.Stdout)
}

// previewLast prints the last of several records that a change skips. An operator who skips a bad record expects it
// there.
func previewLast(ctx context.Context, c *subcommand.Invocation, k *remote.Kafka, skip offsets.Change) {
	query := peek.Query{Topic: skip.Topic, Partition: skip.Partition, Offset: skip.Offset - 1, Count: 1}
	page, _ := peek.Read(ctx, k.Raw, query)

	// If that offset has no record, the read returns a later one, which is not skipped.
	if len(page.Records) != 1 || page.Records[0].Offset >= skip.Offset {
		return
	}

	fmt.Fprintln(c.Stdout, "The last record to skip:")
	_ = peek.WriteTable(c.Stdout, page.Records)
	fmt.Fprint(c.Stdout, "A consumer that fails on it has processed the earlier ones only if it handles "+
		"one record at a time.\n\n")
}
