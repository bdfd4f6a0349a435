package worker

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/preflight"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

// chooseKeys makes the task a part of a backfill by key. Its ranges are those of --ranges, or else the whole file.
func (t *task) chooseKeys(c *subcommand.Invocation) error {
	t.Share = part.Share{Index: t.index, Parts: c.Int("parts")}
	if t.index < 0 || t.index >= t.Share.Parts {
		return c.UsageError(fmt.Sprintf("--index %d: must be at least 0, and below --parts (%d)", t.index, t.Share.Parts))
	}

	given := t.file
	if path := c.String("ranges"); path != "" {
		var err error
		if given, err = rangefile.Read(path); err != nil {
			return exit.UsageError(fmt.Errorf("--ranges: %w", err))
		}
	}
	if given.Ranges.Count() == 0 {
		return c.UsageError("the range file has no ranges")
	}
	t.Ranges = given.Ranges

	// Production may move in the partitions that this part has finished.
	t.file.Ranges = t.file.Ranges.From(t.Ranges)
	return nil
}

// preflightByKey finds where the logs start, and checks production.
func (t *task) preflightByKey(ctx context.Context, k *remote.Kafka) error {
	startOf, err := k.ListOffsets(ctx, remote.LogStart, t.Ranges.Topics()...)
	if err != nil {
		return err
	}
	t.LogStarts = map[group.Partition]int64{}
	for _, r := range t.Ranges.Spans() {
		start, err := startOf(r.Topic, r.Partition)
		if err != nil {
			return k.WrapErr("listing the offsets of "+phrase.Partition(r.Topic, r.Partition), err)
		}
		t.LogStarts[group.Partition{Topic: r.Topic, Index: r.Partition}] = start
	}
	return t.checkProduction(ctx, k)
}

// checkProduction returns an error unless production stands still, or the part does not depend on that.
func (t *task) checkProduction(ctx context.Context, k *remote.Kafka) error {
	if !t.IsByKey() || t.options.AssumePaused {
		return nil
	}
	_, err := preflight.CheckProduction(ctx, k, t.file)
	return err
}

// checkByKey is the end of 'worker check' by key. A pod starts its application after that, so it makes the first wait.
func (t *task) checkByKey(ctx context.Context, out io.Writer, k *remote.Kafka) error {
	fmt.Fprintf(out, "Part %d of %d has some keys of %v.\n", t.index, t.Share.Parts, t.Ranges)
	fmt.Fprintf(out, "Waiting for --final-wait (%v), in which production can finish the records that it has fetched.\n",
		t.options.FinalWait)

	err := t.options.HoldProduction(ctx, k, t.file)
	if failure, isFailure := errors.AsType[*part.Failure](err); isFailure {
		return exitError(failure)
	}
	return err
}
