package quiet

import (
	"slices"
	"strings"
	"unicode"
)

// Each thread of a large pool may have a name of its own, and wake up too rarely to count. So what the threads wake up
// more often than when they were idle is also added up. A plain total would hide the work behind a thread that polls.

// burstThreads is how many more threads than in any idle sample must be awake for a burst.
const burstThreads = 8

// isNoise reports whether threads never run the application's code, and have no steady idle level. Java's compilers work for
// minutes. The Java client's heartbeat thread can wake up twice as often as at first, without sending more heartbeats.
// Linux cuts a thread's name to 15 bytes.
func isNoise(thread string) bool {
	return strings.HasSuffix(thread, " CompilerThre") || thread == "kafka-coordinat"
}

// poolOf returns a thread's name without its numbers.
func poolOf(thread string) string {
	return strings.Join(strings.FieldsFunc(thread, unicode.IsDigit), "")
}

// surplus returns the sum of each thread's wake-ups beyond factor times its idle level. What a thread lacks of that level
// is subtracted within its pool, because a timer can move between a pool's threads.
func surplus(sample, idle Sample, factor float64) (total float64) {
	byPool := map[string]float64{}
	for measure, level := range sample {
		if measure.Kind == Wakeups && !isNoise(measure.Thread) {
			byPool[poolOf(measure.Thread)] += max(0, level-factor*idle[measure])
		}
	}
	for measure, idleLevel := range idle {
		if measure.Kind == Wakeups {
			byPool[poolOf(measure.Thread)] -= max(0, idleLevel-sample[measure])
		}
	}

	for _, sum := range byPool {
		total += max(0, sum)
	}
	return total
}

// surpluses returns the surplus of each sample.
func surpluses(samples []Sample, idle Sample, factor float64) (values []float64) {
	for _, sample := range samples {
		values = append(values, surplus(sample, idle, factor))
	}
	return values
}

// spreadExcess returns the excess of all threads together, or nil. The idle samples have a surplus too, from rare timers.
func (j *Judge) spreadExcess() *Excess {
	isLarge := large.isExceeded(
		middleMean(surpluses(j.latest, j.idle, large.factor)), middleMean(surpluses(j.idleSamples, j.idle, large.factor)))

	latest := surpluses(j.latest, j.idle, small.factor)
	idle := middleMean(surpluses(j.idleSamples, j.idle, small.factor))
	if !isLarge && !small.isSteadilyExceeded(latest, idle) {
		return nil
	}
	return &Excess{Measure{Kind: SpreadWakeups}, middleMean(latest), idle}
}

// burstExcess returns an excess if the latest samples have two bursts, or nil. Threads whose calls take equally long wake up
// in step, and so in too few samples to be typical. A timer that is frequent enough for two bursts is in the idle samples too.
func (j *Judge) burstExcess() *Excess {
	measure := Measure{Kind: AwakeThreads}
	idle := slices.Max(append(levelsOf(measure, j.idleSamples), 0))
	levels := levelsOf(measure, j.latest)

	// One burst can reach into the next sample.
	isBurst := func(level float64) bool { return level >= idle+burstThreads }
	first := slices.IndexFunc(levels, isBurst)
	if first < 0 || !slices.ContainsFunc(levels[min(first+2, len(levels)):], isBurst) {
		return nil
	}
	return &Excess{measure, slices.Max(levels), idle}
}
