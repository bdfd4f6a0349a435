package quiet

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"
)

const (
	// Interval is the time between two samples.
	Interval = time.Second
	// spell is the most samples that are judged together.
	spell = 12
)

// Kind is something that processes do.
type Kind int

// The kinds, from the most telling to the least.
const (
	Wakeups       Kind = iota
	SpreadWakeups      // of all threads together; only an Excess has this kind
	AwakeThreads       // how many threads have woken up at all
	Writes
	CPU // in milliseconds
)

// Measure is one figure of a sample.
type Measure struct {
	Kind   Kind
	Thread string // the name of the threads whose Wakeups are counted
}

// Sample is what an application has done in about one Interval, per second.
type Sample map[Measure]float64

// Excess is a measure by which an application is busier than when it was idle.
type Excess struct {
	Measure
	Level, Idle float64
}

// Subject returns who is busy.
func (e Excess) Subject() string {
	if e.Kind == Wakeups {
		return fmt.Sprintf("its thread %q", e.Thread)
	}
	return "it"
}

func (e Excess) String() string {
	format := map[Kind]string{
		Wakeups:       "%s wakes up %.0f times a second, against %.0f when it was idle",
		SpreadWakeups: "%s has %.0f extra wake-ups a second, spread over its threads, against %.0f when it was idle",
		AwakeThreads:  "%s wakes up %.0f threads at once every few seconds, against at most %.0f when it was idle",
		Writes:        "%s writes %.1f times a second, against %.1f when it was idle",
		CPU:           "%s uses %.0f ms of CPU a second, against %.0f when it was idle",
	}[e.Kind]
	return fmt.Sprintf(format, e.Subject(), e.Level, e.Idle)
}

// Judge compares an application's latest samples with those of an idle time. The zero value has neither.
type Judge struct {
	idle        Sample // the typical one of idleSamples
	idleSamples []Sample
	latest      []Sample
}

// Add records a sample.
func (j *Judge) Add(sample Sample) {
	j.latest = append(j.latest[max(0, len(j.latest)+1-spell):], sample)
}

// Forget discards the latest samples.
func (j *Judge) Forget() { j.latest = nil }

// Span returns the time that the latest samples cover.
func (j *Judge) Span() time.Duration { return time.Duration(len(j.latest)) * Interval }

// SetIdle takes the latest samples for those of the idle application.
func (j *Judge) SetIdle() {
	j.idle = typical(j.latest)
	j.idleSamples = j.latest
	j.Forget()
}

// KnowsIdle reports whether SetIdle has been called.
func (j *Judge) KnowsIdle() bool { return j.idle != nil }

// Excess returns the most telling measure by which the latest samples exceed the idle ones, or nil.
func (j *Judge) Excess() *Excess {
	if len(j.latest) == 0 {
		return nil
	}

	var all []Excess
	for _, excess := range []*Excess{j.spreadExcess(), j.burstExcess()} {
		if excess != nil {
			all = append(all, *excess)
		}
	}
	for measure, level := range typical(j.latest) {
		if j.exceedsIdle(measure, level) {
			all = append(all, Excess{measure, level, j.idle[measure]})
		}
	}
	if len(all) == 0 {
		return nil
	}
	return new(slices.MinFunc(all, func(a, b Excess) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(b.Level-b.Idle, a.Level-a.Idle), cmp.Compare(a.Thread, b.Thread))
	}))
}

// margin is by how much a level may exceed the idle one, for what varies in an idle application.
type margin struct{ factor, extra float64 }

// The margins for wake-ups. Those of an idle Go program vary with the machine's load, so a small excess counts only if it
// is steady.
var (
	large = margin{2, 3}
	small = margin{1.3, 1.5}
)

func (m margin) isExceeded(level, idle float64) bool { return level > m.factor*idle+m.extra }

// isSteadilyExceeded reports whether three quarters of the levels exceed the margin.
func (m margin) isSteadilyExceeded(levels []float64, idle float64) bool {
	above := 0
	for _, level := range levels {
		if m.isExceeded(level, idle) {
			above++
		}
	}
	return 4*above >= 3*len(levels)
}

// exceedsIdle judges the typical level of a measure.
func (j *Judge) exceedsIdle(measure Measure, level float64) bool {
	idle := j.idle[measure]
	switch {
	case measure.Kind == CPU:
		return margin{2, 20}.isExceeded(level, idle)
	case measure.Kind == Writes:
		return margin{1.3, 0.6}.isExceeded(level, idle)
	case measure.Kind == AwakeThreads || isNoise(measure.Thread):
		return false
	}
	return large.isExceeded(level, idle) || small.isSteadilyExceeded(levelsOf(measure, j.latest), idle)
}

func levelsOf(measure Measure, samples []Sample) (levels []float64) {
	for _, sample := range samples {
		levels = append(levels, sample[measure])
	}
	return levels
}

// typical returns the middleMean of each measure.
func typical(samples []Sample) Sample {
	result := Sample{}
	for _, sample := range samples {
		maps.Copy(result, sample)
	}
	for measure := range result {
		result[measure] = middleMean(levelsOf(measure, samples))
	}
	return result
}

// middleMean returns the mean of the middle half of some values, so that a timer or a garbage collection does not count.
func middleMean(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	middle := sorted[len(sorted)/4 : len(sorted)-len(sorted)/4]

	sum := 0.0
	for _, value := range middle {
		sum += value
	}
	return sum / float64(max(1, len(middle)))
}
