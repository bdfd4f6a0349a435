package part

import (
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/quiet"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// A commit can precede the work, so a copy is stopped only when it has been no busier than when it was idle for the final
// wait. "Idle" is measured after its first record, which starts the pools and timers that it makes on demand. It holds
// its partitions both times, and so has the same traffic with Kafka.

const (
	// A copy gets no second record for as long as the final wait, within these limits. With fewer samples, one second in
	// which it lacks the CPU would make it look busy from then on.
	minIdleTime = 5 * time.Second
	maxIdleTime = 10 * time.Second
	// quietDelay replaces emptyDelay while a copy should be idle, if its client allows it. Empty fetches are noise.
	quietDelay = time.Second
	// busyPatience is how many stall timeouts a copy gets while it is busy. It may be retrying one record forever.
	busyPatience = 10
	// restTime is how long an interrupted copy is watched without its partitions, and maxRest limits the whole phase.
	restTime = 10 * time.Second
	maxRest  = 40 * time.Second
)

// TrustAdvice ends a message about a copy that cannot be seen to be quiet.
const TrustAdvice = "add --trust-commits if the application commits only finished work"

// CopyWait returns how long a copy must be quiet after its last commit.
func (o Options) CopyWait() time.Duration {
	if o.TrustCommits {
		return 0
	}
	return o.FinalWait
}

// IdleTime returns how long a copy gets no second record, to show what it does when it is idle.
func (o Options) IdleTime() time.Duration {
	if !o.WatchesCopy() {
		return 0
	}
	return min(max(o.CopyWait(), minIdleTime), maxIdleTime)
}

// WatchesCopy reports whether a part depends on [Machine.SawProcesses] and [Machine.Sampled].
func (o Options) WatchesCopy() bool { return o.CopyWait() > 0 }

// watch is what is known of a copy's activity.
type watch struct {
	judge     quiet.Judge
	isSeen    bool          // its processes have been found
	idleUntil time.Time     // when it may get its second record; zero before the first
	excess    *quiet.Excess // nil unless it is busy in the latest samples
	busyAt    time.Time
	hasWarned bool
}

// rest is the state of an interrupted part.
type rest struct {
	reason   *Failure
	until    time.Time
	wasQuiet bool
}

// SawProcesses records that the samples will be those of the application. Until then it gets no records.
func (m *Machine) SawProcesses() { m.watch.isSeen = true }

func (m *Machine) awaitsProcesses() bool { return m.options.WatchesCopy() && !m.watch.isSeen }

// Sampled records what the application has done. It must be called every [quiet.Interval].
func (m *Machine) Sampled(now time.Time, sample quiet.Sample) {
	w := &m.watch
	if w.idleUntil.IsZero() {
		return
	}
	w.judge.Add(sample)
	if !w.judge.KnowsIdle() {
		if !now.Before(w.idleUntil) {
			w.judge.SetIdle()
		}
		return
	}

	w.excess = w.judge.Excess()
	if w.excess != nil {
		// The verdict is about the middle of the samples.
		w.busyAt = now.Add(-w.judge.Span() / 2)
	}
}

// measuresIdle reports whether the application may have only one record for now.
func (m *Machine) measuresIdle() bool { return m.options.WatchesCopy() && !m.watch.judge.KnowsIdle() }

// holdsSecondRecord reports whether it has got that one.
func (m *Machine) holdsSecondRecord() bool { return m.measuresIdle() && !m.watch.idleUntil.IsZero() }

// noteFirstRecord starts the idle time if a record has just been delivered for the first time.
func (m *Machine) noteFirstRecord(now time.Time) {
	hasRecord := func(c *cursor) bool { return c.lastRecord != none }
	if m.measuresIdle() && m.watch.idleUntil.IsZero() && slices.ContainsFunc(m.cursors, hasRecord) {
		m.watch.idleUntil = now.Add(m.options.IdleTime())
		m.progressAt = latest(m.progressAt, m.watch.idleUntil)
	}
}

// shouldBeIdle reports whether the application's activity is being measured, or soon will be.
func (m *Machine) shouldBeIdle() bool {
	return m.holdsSecondRecord() || (m.options.WatchesCopy() && m.isAllDelivered())
}

// mayHoldWork reports whether the application could still be working on records that it has committed.
func (m *Machine) mayHoldWork() bool { return !m.watch.idleUntil.IsZero() }

// beginFinalWait follows the last commit.
func (m *Machine) beginFinalWait(now time.Time) {
	m.isLastChance = false
	if !m.mayHoldWork() {
		m.finish(now, Revoking)
		return
	}

	m.finish(now, Waiting)
	m.progressAt = now.Add(m.options.FinalWait)
}

// awaitQuiet ends the final wait, which starts again whenever the application is busy.
func (m *Machine) awaitQuiet(now time.Time) {
	w := &m.watch

	// The samples may still be those from before the last commit.
	isOverdue := w.busyAt.Sub(m.finishedAt) >= max(m.options.FinalWait, maxIdleTime)
	switch {
	case w.excess == nil && now.Sub(latest(m.finishedAt, w.busyAt)) >= m.options.FinalWait:
		m.finish(now, Revoking)
	case w.excess != nil && m.isOutOfPatience(now):
		m.failf(Unwatchable, "everything is committed, but the application is still busy after %d times --stall-timeout "+
			"(%v): %v. Raise that if it is still working, or %s", busyPatience, m.options.StallTimeout, w.excess, TrustAdvice)
	case w.excess != nil && isOverdue && !w.hasWarned:
		w.hasWarned = true
		m.warn(fmt.Sprintf("a copy has committed everything, but keeps running, because %s is busier than when it was "+
			"idle. Wait for it, or %s", w.excess.Subject(), TrustAdvice))
	}
}

func (m *Machine) isOutOfPatience(now time.Time) bool {
	return now.Sub(m.progressAt)/busyPatience >= m.options.StallTimeout
}

// Interrupt fails the part. If it has commits that need not be repeated, it first finds out whether their work is done.
// It may be called repeatedly.
func (m *Machine) Interrupt(now time.Time, reason *Failure) {
	hasSettled := slices.ContainsFunc(m.cursors, func(c *cursor) bool { return c.settled > c.Start })
	isWorking := m.phase == Reading || m.phase == Waiting || m.phase == Revoking
	switch {
	case m.phase == Resting:
	case isWorking && hasSettled && m.mayHoldWork() && m.task.SeesExit:
		m.phase = Resting
		m.watch.judge.Forget()
		m.rest = rest{reason: reason, until: now.Add(maxRest)}
	default:
		m.Fail(reason)
	}
}

// awaitRest ends the phase Resting. Without its partitions, a client drops what it has only fetched, so any work that
// remains is on records that it may have committed.
func (m *Machine) awaitRest(now time.Time, described *group.Description) {
	if !hasRevokedAll(described) {
		m.watch.judge.Forget()
	}
	m.rest.wasQuiet = m.watch.judge.Span() >= restTime && m.watch.excess == nil
	if m.rest.wasQuiet || !now.Before(m.rest.until) {
		m.Fail(m.rest.reason)
	}
}
