package timeline

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
)

// forLives checks a property in many random lives. check reports whether the property applied, which it must often.
func forLives(t *testing.T, check func(l *life) (applied bool, violation string)) {
	t.Parallel()
	var lives, applied, violated int
	for seed := range testseed.Each(t, 1, tier.Size(200, 2000, 20_000)) {
		l := newLife(seed)
		hasApplied, violation := check(l)
		lives++
		if hasApplied {
			applied++
		}
		if violation == "" {
			continue
		}

		violated++
		if violated == 1 {
			t.Errorf("%s\n%v", violation, l)
		}
	}

	t.Logf("the property applied to %d of %d lives, and was violated in %d", applied, lives, violated)
	if applied < lives/20 {
		t.Error("the property has hardly been tested")
	}
}

func (l *life) undo(then time.Time) PastOffset {
	return PlanUndo(l.histories(then), UndoOptions{Time: then}).Offsets[onlyPartition]
}

// isCovered reports whether the sidecars' history alone is enough for a time.
func (l *life) isCovered(then time.Time) bool {
	h := l.histories(then)
	h.Kafka = nil
	return PlanUndo(h, UndoOptions{Time: then}).Offsets[onlyPartition].IsKnown()
}

func TestUndoNeverRestoresMoreThanTheGroupHadCommitted(t *testing.T) {
	forLives(t, func(l *life) (bool, string) {
		then := l.someTime()
		past := l.undo(then)
		switch {
		case !past.IsRestorable() || (!l.isCovered(then) && !l.showsSkew()):
			return false, ""
		case past.Offset > l.offsetAt(then):
			return true, fmt.Sprintf("an undo to %v restores %d, but the group stood at %d",
				then.Sub(birth), past.Offset, l.offsetAt(then))
		}
		return true, ""
	})
}

func TestUndoIsExactWithWholeHistoriesAndTrueClocks(t *testing.T) {
	forLives(t, func(l *life) (bool, string) {
		if l.isThinned || l.isCompacted || l.isKafkaUnreadable || l.skew != 0 {
			return false, ""
		}

		// Without the sidecars' entry, there may be only the copy of a slightly earlier commit.
		then := l.someTime()
		earliest := then
		if !l.isCovered(then) {
			earliest = then.Add(-MaxCopyDelay)
		}

		past := l.undo(then)
		isRecent := func(c group.Commit) bool { return c.Offset == past.Offset && (Window{earliest, then}).includes(c.At) }
		if !past.IsRestorable() || (past.Offset != l.offsetAt(earliest) && !slices.ContainsFunc(l.truth, isRecent)) {
			return true, fmt.Sprintf("an undo to %v finds %+v, but the group stood at %d",
				then.Sub(birth), past, l.offsetAt(then))
		}
		return true, ""
	})
}

// lacks returns the first of the offsets that is not in a range, unless Kafka has deleted it and the range says so.
func (l *life) lacks(r Range, wanted Span) (offset int64, found bool) {
	for offset := wanted.Start; offset < wanted.Stop; offset++ {
		isExcused := offset < l.logStart && (r.MayBeCut || !r.Deleted.IsEmpty())
		if !isExcused && (offset < r.Start || offset >= r.Stop) {
			return offset, true
		}
	}
	return 0, false
}

func TestWrittenRangeHasEveryTimestampOfItsWindow(t *testing.T) {
	forLives(t, func(l *life) (bool, string) {
		w := l.someWindow()
		r := Written(l.log(w), w)

		var wanted Span
		for offset := l.offsetWrittenAt(w.From); offset <= l.offsetWrittenAt(w.To.Add(l.lateBy)); offset++ {
			isExcused := offset < l.logStart && r.MayBeCut
			if offset < l.logEnd() && w.includes(l.timestampOf(offset)) && !isExcused {
				wanted.extendTo(offset)
			}
		}
		offset, isLacking := l.lacks(r, wanted)
		stop := max(wanted.Stop, l.lookUp(w.To.Add(time.Millisecond)))
		isTooWide := !r.IsEmpty() && (r.Start < l.lookUp(w.From) || r.Stop > stop)
		if isLacking || isTooWide {
			return true, fmt.Sprintf("got %+v, want %+v (lacking: %v, offset %d)", r, wanted, isLacking, offset)
		}
		return true, ""
	})
}

// checkProcessed checks that the range of a random window has what wanted selects of each batch in it.
func (l *life) checkProcessed(wanted func(Range, batch) Span) (applied bool, violation string) {
	w := l.someWindow()
	h := l.histories(w.From)
	if HasGaps(h, w) && !l.showsSkew() {
		return false, ""
	}
	consumption, _ := ReadConsumption(h, w, l.kafkaCommits())
	r, err := consumption.Processed(l.log(w), l.logEnd())
	if err != nil || consumption.IsBlank() {
		return false, ""
	}

	for _, b := range l.batches {
		if !w.includes(b.at) {
			continue
		}
		if offset, isLacking := l.lacks(r, wanted(r, b)); isLacking {
			return true, fmt.Sprintf("the range from %v to %v is %+v, but offset %d was processed at %v",
				w.From.Sub(birth), w.To.Sub(birth), r, offset, b.at.Sub(birth))
		}
	}
	if r.Stop > max(r.Start, l.offsetWrittenAt(w.To.Add(l.skew.Abs()+2*time.Minute+l.lateBy))+1) {
		return true, fmt.Sprintf("the range up to %v is %+v, which was written much later", w.To.Sub(birth), r)
	}
	return true, ""
}

func TestProcessedRangeHasAllThatWasCommittedAfterward(t *testing.T) {
	forLives(t, func(l *life) (bool, string) {
		return l.checkProcessed(func(_ Range, b batch) Span {
			// A commit that has been rewound may have left no trace, and its records are processed again anyway.
			return Span{b.Start, min(b.Stop, l.committed)}
		})
	})
}

func TestProcessedRangeLacksOnlyWhatItCallsUncommitted(t *testing.T) {
	forLives(t, func(l *life) (bool, string) {
		return l.checkProcessed(func(r Range, b batch) Span {
			if r.Uncommitted.IsEmpty() {
				return b.Span
			}
			return Span{b.Start, min(b.Stop, r.Uncommitted.Start)}
		})
	})
}
