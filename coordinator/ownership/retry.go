package ownership

import (
	"errors"
	"log/slog"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// The pauses between attempts at an action.
const (
	UrgentRetry   = 250 * time.Millisecond // while a client or a migration waits
	FirstRetry    = time.Second            // after a failure; doubles with each further one
	MaxRetryInUse = 5 * time.Second        // for a group whose members depend on a new claim
	MaxRetry      = time.Minute
)

// maxWaitDoublings keeps a wait that doubles with each attempt from overflowing.
const maxWaitDoublings = 10

// retry is an entry's backoff after failed actions.
type retry struct {
	failures int
	since    time.Time // when the first of them started
	last     time.Time // when the last of them ended
	kind     ActionKind
	err      error

	// isPartial is set if the last failure concerned only some of the group's offsets, such as those of one topic.
	isPartial bool
}

// noteFailure adds a failed action to the backoff. After a long pause, since restarts, but the count continues.
func (r *retry) noteFailure(a *Action, err error, now time.Time) {
	if !r.isRecent(now) {
		r.since = later(a.startedAt, a.waitingSince)
	}

	r.failures++
	r.last = now
	r.kind = a.Kind
	r.err = err
	r.isPartial = false
}

// noteDiskFull counts as a failed Read, so that the next successful one ends the backoff.
func (r *retry) noteDiskFull(now time.Time) {
	*r = retry{failures: r.failures + 1, since: now, last: now, kind: Read, err: errDiskFull}
}

// shorten goes back to the first, shortest pause.
func (r *retry) shorten() { r.failures = min(r.failures, 1) }

func (r *retry) reset() { *r = retry{} }

func (r *retry) isRecent(now time.Time) bool {
	return r.failures > 0 && now.Sub(r.last) <= 4*MaxRetryInUse
}

// isRejectedFor reports whether the failures have lasted for at least d, and the last one was a rejection.
func (r *retry) isRejectedFor(d time.Duration, now time.Time) bool {
	return api.IsRejection(r.err) && now.Sub(r.since) >= d
}

// fail starts or extends an entry's backoff.
func (m *Machine) fail(e *entry, a *Action, err error) {
	e.retry.noteFailure(a, err, m.now)
	if !isResponse(err) || api.IsCoordinatorMoving(err) {
		m.failing[e] = true
	}
	m.log(slog.LevelDebug, "upstream action failed", e.id, "action", a.Kind.String(), "err", err)
}

// failAfterResponse is like fail for an error that the Machine has derived from a response, so that the group's
// coordinator does not count as unreachable.
func (m *Machine) failAfterResponse(e *entry, a *Action, err error) {
	m.fail(e, a, err)
	delete(m.failing, e)
}

func (m *Machine) failedRecently(e *entry) bool { return e.retry.isRecent(m.now) }

// succeed ends an entry's backoff. If the upstream cluster was unreachable, the other groups need not wait either.
func (m *Machine) succeed(e *entry) {
	e.retry.reset()
	if m.failing[e] {
		m.RetryNow(m.now)
	}
}

// RetryNow is called when the upstream cluster responds again. It shortens the backoff of the groups that could not
// reach it.
func (m *Machine) RetryNow(now time.Time) {
	m.now = now
	for e := range m.failing {
		e.retry.shorten()
		m.advanceSoon(e)
	}
	clear(m.failing)
}

// retryAt returns when the entry's backoff ends, or the current time if it has none.
func (m *Machine) retryAt(e *entry) time.Time {
	if e.retry.failures == 0 {
		return m.now
	}
	if m.isUrgent(e) {
		return e.retry.last.Add(UrgentRetry)
	}

	doublings := min(e.retry.failures-1, maxWaitDoublings)
	wait := min(FirstRetry<<doublings, MaxRetry)

	// Members without a claim may share their partitions with direct consumers, which only the next attempt can show.
	// Trouble that has been reported is unlikely to pass soon.
	isUnprotected := !e.claim.isHeld() && m.state.Info(e.id).InUse
	if isUnprotected && e.obstacle.trouble == "" {
		wait = min(wait, MaxRetryInUse)
	}

	// New changes do not wait for the offsets that were rejected.
	if e.retry.isPartial && e.sync.isBehind() {
		wait = min(wait, m.writeInterval())
	}
	return e.retry.last.Add(wait)
}

// errDiskFull is reported when a step needs a record that cannot be written.
var errDiskFull = errors.New("the active sidecar's disk is full")

// editOrRetry is like edit, but backs off if the disk is full.
func (m *Machine) editOrRetry(e *entry, f func(group.Editor)) bool {
	if m.edit(f) {
		return true
	}
	e.retry.noteDiskFull(m.now)
	m.advanceAt(e, m.now.Add(UrgentRetry))
	return false
}
