package backfill

import (
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// paceSamples is the number of progress reports over which the speed is averaged.
const paceSamples = 24

type sample struct {
	at        time.Time
	committed int64
}

// pace has the recent progress, oldest first.
type pace []sample

// add records a sample, and returns the records per second, or 0 if that is not known.
func (p *pace) add(newest sample) float64 {
	// The progress of a part that has failed is gone, and so is the meaning of the samples that include it.
	if n := len(*p); n > 0 && newest.committed < (*p)[n-1].committed {
		*p = nil
	}
	*p = append((*p)[max(0, len(*p)-paceSamples):], newest)

	oldest := (*p)[0]
	if newest.committed == oldest.committed {
		return 0
	}
	return float64(newest.committed-oldest.committed) / newest.at.Sub(oldest.at).Seconds()
}

func (l *launcher) describeProgress(now time.Time) string {
	if l.joinedAt.IsZero() {
		return fmt.Sprintf("Waiting for the application to join group %s through the first worker.", phrase.Group(l.group))
	}
	if len(l.pace) == 0 {
		l.pace.add(sample{at: l.joinedAt})
	}

	total := l.remaining.Subtract(l.missing.ranges).Count()
	committed := l.doneOffsets
	delivered := l.doneOffsets
	for _, p := range l.running {
		committed += p.status.Committed
		delivered += p.status.Delivered
	}
	committed /= l.passes()
	delivered /= l.passes()
	rate := l.pace.add(sample{now, committed})

	text := fmt.Sprintf("%s of %s committed (%d%%), %s delivered, %d of %s done",
		phrase.Thousands(committed), offsets(total), 100*committed/max(1, total), phrase.Thousands(delivered),
		l.doneParts, phrase.Quantity(len(l.parts), "part"))

	// At first, each copy gets only one record, which says nothing about its speed.
	knowsSpeed := rate > 0 && committed > total/100
	switch {
	case committed == total && l.options.WatchesCopy():
		return fmt.Sprintf("%s; waiting until each copy has been quiet for --final-wait (%v).", text, l.options.FinalWait)
	case committed < total && knowsSpeed:
		left := timeFor(total-committed, rate) + l.options.CopyWait()
		return fmt.Sprintf("%s; %.0f a second, about %s remaining.", text, rate, phrase.Duration(left))
	}
	return text + "."
}
