package backfill

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/preflight"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/tuning"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
)

// minGain is the speed-up below which a split by key is not worth its traffic.
const minGain = 1.5

// makeKeyPlan plans a split by key, in which every part has all ranges.
func makeKeyPlan(ctx context.Context, r *request, b *backlog) (p *plan, err error) {
	p = &plan{request: r, group: b.client.Group, backlog: b}
	if len(b.spans) == 0 {
		return p, nil
	}

	k, err := remote.ConnectBySettings(ctx, r.config)
	if err != nil {
		return nil, err
	}
	defer k.Close()
	if p.file, err = preflight.Identify(ctx, k, b.spans); err != nil {
		return nil, err
	}
	b.ranges = p.file.Without(b.spans.Subtract(b.ranges))
	b.spans = p.file
	p.remaining = b.ranges
	if len(p.remaining) == 0 {
		return p, nil
	}

	// The group cannot move past offsets that nobody has processed, unless the operator names them.
	err = preflight.CheckOffsets(ctx, k, p.remaining)
	if failure, isFailure := errors.AsType[*part.Failure](err); isFailure && len(failure.Missing) > 0 {
		return nil, errors.New(tuning.DescribeExpired(failure.Missing))
	} else if err != nil {
		return nil, err
	}

	p.parts = slices.Repeat([]rangefile.Ranges{p.remaining}, r.parts)
	p.sample, err = sampleKeys(ctx, k, p.remaining, len(p.parts))
	p.object(err, false)

	// The listener is then usually the group's own sidecar, in which a copy would show, or get no partitions.
	if !b.client.MayBeSidecar && len(b.state.Pauses) == 0 && len(b.state.Claims) == 0 {
		p.object(refuseListener(r.config.Net, settings.DefaultOf("listen")), r.allowListener)
	}
	p.checkTopicsAndSystem(ctx, k)
	return p, nil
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
	workersToDouble := int(math.Ceil(2 / s.largestPartition()))
	switch {
	case !canUseHalfTheWorkers:
		fmt.Fprintln(w, "Most workers will be idle, because the keys are missing, too few or too uneven. "+
			"If order can be given up, leave out --by-key: the split by offset spreads any records.")
	case gainOverGroup < minGain && workersToDouble > workers:
		fmt.Fprintf(w, "That gains little. Twice the speed of a consumer for each partition takes at least --workers %d.\n",
			workersToDouble)
	case gainOverGroup < minGain:
		fmt.Fprintln(w, "That gains little, because the keys are uneven.")
	}
}

func times(n int) string {
	if n == 1 {
		return "once"
	}
	return fmt.Sprintf("%d times", n)
}

// printKeyCautions prints the conditions of the order that a backfill by key keeps. Only a dry run has all of them.
func (p *plan) printKeyCautions(w io.Writer, isDryRun bool) {
	if isDryRun {
		fmt.Fprintln(w, tuning.KeyCautions)
	} else {
		fmt.Fprintln(w, "Interrupt this if the application ignores offsets below the highest that it has stored: "+
			"it would lose records in silence.")
	}
	if p.options.AssumePaused {
		fmt.Fprintln(w, "With --assume-paused, nothing checks that paused consumers have finished the records that they had fetched.")
	}
	fmt.Fprintln(w, "The group must stay stopped until it has been moved. A failure repeats some records, in order.")
}

// describeResult returns what a backfill by key that is done promises, on top of any other.
func (p *plan) describeResult() string {
	text := "Each key's records were delivered in order, while the group was stopped."
	if p.backlog.state.HasMembers() {
		text = "Each key's records were delivered in order, if production had finished its own before, as --assume-paused says."
	}
	return strings.TrimSpace(text + " " + tuning.DescribeGaps(p.backlog.spans, p.backlog.ranges))
}
