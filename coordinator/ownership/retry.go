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

// retry is an entry's backoff after failed actions.
type retry struct {
	failures int
	since    time.Time // when the first of them started
	last     time.Time // when the last of them ended
	kind     ActionKind
	err      error
}

// fail starts or extends an entry's backoff.
func (m *Machine) fail(e *entry, a *Action, err error) {
	if !m.failedRecently(e) {
		e.retry.since = later(a.startedAt, a.waitingSince)
	}
	e.retry.failures++
	e.retry.last, e.retry.kind, e.retry.err = m.now, a.Kind, err
	if _, responded := ErrorDeadline(err); !responded || api.IsCoordinatorMoving(err) {
		m.failing[e] = true
	}
	m.log(slog.LevelDebug, "upstream action failed", e.id, "action", a.Kind.String(), "err", err)
}

func (m *Machine) failedRecently(e *entry) bool {
	return e.retry.failures > 0 && m.now.Sub(e.retry.last) <= 4*MaxRetryInUse
}

// succeed ends an entry's backoff. If the upstream cluster was unreachable, the other groups need not wait either.
func (m *Machine) succeed(e *entry) {
	e.retry = retry{}
	if m.failing[e] {
		m.RetryNow(m.now)
	}
}

// RetryNow is called when the upstream cluster responds again. It shortens the backoff of the groups that could not
// reach it.
func (m *Machine) RetryNow(now time.Time) {
	m.now = now
	for e := range m.failing {
		e.retry.failures = min(e.retry.failures, 1)
		m.advanceSoon(e)
	}
	clear(m.failing)
}

// mayRetry reports whether the entry's backoff is over.
func (m *Machine) mayRetry(e *entry) bool {
	if e.retry.failures == 0 {
		return true
	}
	wait := min(FirstRetry<<min(e.retry.failures-1, 10), MaxRetry)
	switch {
	case m.isUrgent(e):
		wait = UrgentRetry
	case !e.claim.isHeld() && e.obstacle.trouble == "" && m.state.Info(e.id).InUse:
		wait = min(wait, MaxRetryInUse)
	}
	return m.dueOrRevisit(e, e.retry.last.Add(wait))
}

// errDiskFull is reported when a step needs a record that cannot be written.
var errDiskFull = errors.New("the active sidecar's disk is full")

// editOrRetry is like edit, but backs off if the disk is full.
func (m *Machine) editOrRetry(e *entry, f func(group.Editor)) bool {
	if m.edit(f) {
		return true
	}
	e.retry = retry{failures: e.retry.failures + 1, since: m.now, last: m.now, kind: Read, err: errDiskFull}
	m.advanceAt(e, m.now.Add(UrgentRetry))
	return false
}
