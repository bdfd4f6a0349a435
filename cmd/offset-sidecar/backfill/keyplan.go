package backfill

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/preflight"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/tuning"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// minGain is the speed-up below which a split by key is not worth its traffic.
const minGain = 1.5

// splitByKey gives every part all that remains, samples it, and checks production.
func (p *plan) splitByKey(ctx context.Context, k *remote.Kafka) error {
	// Whatever follows an unfinished offset is processed again, or it would come before an older record.
	p.remaining = p.file.From(p.remaining)
	p.ledger.done = p.ledger.done.Subtract(p.remaining)
	p.parts = slices.Repeat([]rangefile.Ranges{p.remaining}, p.request.parts)

	var err error
	p.sample, err = sampleKeys(ctx, k, p.remaining, len(p.parts))
	p.object(err, false)

	p.production, err = preflight.CheckProduction(ctx, k, p.remainingFile())
	if _, isFailure := errors.AsType[*part.Failure](err); !isFailure {
		return err
	}
	if !p.options.AssumePaused {
		err = fmt.Errorf("%w.\n%s", err, p.adviseOnRefusal())
	}
	p.object(err, p.options.AssumePaused)
	return nil
}

// remainingFile returns the ranges at whose end production must stand still. A partition that is finished does not count.
func (p *plan) remainingFile() rangefile.File {
	return rangefile.File{Group: p.group, Ranges: p.remaining}
}

// printKeySplit prints what a split by key gains and costs.
func (p *plan) printKeySplit(w io.Writer, workers int) {
	fmt.Fprintf(w, "Every part reads %v, and delivers only its own keys.\n", p.remaining)
	s := p.sample
	if s.records == 0 {
		fmt.Fprintf(w, "Speed-up: unknown, because a sample has found no records.\n"+
			"Traffic: the brokers send the backlog %s.\n", times(len(p.parts)))
		return
	}

	busiest := s.busiestPart()
	gain := min(1/busiest, float64(workers))
	gainOverGroup := gain * s.largestPartition()
	fmt.Fprintf(w, "In a sample of %s of the records, the busiest part has %.0f%% of the work, and the largest partition %.0f%%.\n",
		phrase.Thousands(int64(s.records)), 100*busiest, 100*s.largestPartition())
	fmt.Fprintf(w, "Speed-up: at most %.1f times one consumer, and %.1f times a consumer for each partition. "+
		"Add %v of waiting before the first part, and %v for each.\n",
		gain, gainOverGroup, p.options.FinalWait, p.options.CopyWait()+p.options.IdleTime())
	fmt.Fprintf(w, "Traffic: the brokers send the backlog %s, which is at least %s MB.\n",
		times(len(p.parts)), phrase.Thousands(s.megabytesOf(p.remaining.Count()*int64(len(p.parts)))))

	canUseHalfTheWorkers := gain > float64(workers)/2
	switch {
	case !canUseHalfTheWorkers:
		fmt.Fprintln(w, "Most workers will be idle, because the keys are missing, too few or too uneven. "+
			"If order can be given up, leave out --by-key: the split by offset spreads any records.")
	case gainOverGroup < minGain:
		fmt.Fprintln(w, "That gains little. Raise --workers above the number of partitions.")
	}
}

func times(n int) string {
	if n == 1 {
		return "once"
	}
	return fmt.Sprintf("%d times", n)
}

// describeOrder returns the conditions of the order that a backfill by key keeps.
func (p *plan) describeOrder() string {
	text := "Each key's records in a partition are delivered in order, and a failure repeats some, in order.\n"
	switch p.production.Stillness {
	case preflight.Paused:
		text += "The group is paused, and must stay so. Kafka cannot show that its members have revoked their " +
			"partitions, so 'groups pause' must have succeeded.\n"
	case preflight.Stopped:
		text += "The group has no members, and must not get any until this has succeeded.\n"
	}
	if p.options.AssumePaused {
		text += "With --assume-paused, nothing checks that production stands still.\n"
	}
	if gaps := tuning.DescribeGaps(p.file); gaps != "" {
		text += gaps + "\n"
	}
	return text + tuning.KeyCautions
}
