package mirror

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
)

// The pauses after a step of the lease has failed.
const (
	leaseRetry       = time.Second
	urgentLeaseRetry = leaseRetry / 4 // while groups may be waiting for the outcome
	rejectedRetry    = time.Minute    // after a lasting error
)

const leaseHint = "offsets are still mirrored, but the upstream cluster cannot show that these sidecars are running: " +
	"--auto-recover does nothing, and sidecars that return after being superseded do not notice"

var (
	errLeaseHeld  = errors.New("other sidecars hold the lease")
	errOvertaken  = fmt.Errorf("%w: they took it at the same time", errLeaseHeld)
	errSuperseded = errors.New("the sidecar cluster has recovered without this sidecar")
)

// errorStreak is a run of error responses of one class: those with the same [ownership.ErrorDeadline]. A success ends
// it, and so does a request without a response. The zero value means that there is none.
type errorStreak struct {
	ongoing   bool
	since     time.Time
	tolerated time.Duration // how long errors of this class count as transient
}

// record continues, restarts or ends the streak.
func (s *errorStreak) record(err error) {
	tolerated, isResponse := ownership.ErrorDeadline(err)
	switch {
	case !isResponse:
		*s = errorStreak{}
	case !s.ongoing || tolerated != s.tolerated:
		*s = errorStreak{ongoing: true, since: time.Now(), tolerated: tolerated}
	}
}

func (s *errorStreak) hasLasted() bool { return s.ongoing && time.Since(s.since) >= s.tolerated }

// leaseHealth is how the upstream cluster has responded to the latest steps of the lease.
type leaseHealth struct {
	unreachable atomic.Bool // the last step got no response; other goroutines may read this
	streak      errorStreak
	rejection   error // the latest lasting error, until a step succeeds
}

// isRejected reports whether the upstream cluster is not expected to grant the lease until an operator acts.
func (h *leaseHealth) isRejected() bool { return h.rejection != nil }

// finishStep acts on the outcome of a step, and returns the time until the next one.
func (l *lease) finishStep(err error) time.Duration {
	l.recordReachability(err)
	l.health.streak.record(err)

	switch {
	case err == nil:
		l.clearRejection()
		return l.session / 3

	case errors.Is(err, errOvertaken):
		// Our join has evicted the other cluster, which needs time to take the lease back.
		return l.session

	case errors.Is(err, errLeaseHeld) && l.Conflict() == nil:
		// The holder has not outlasted its session yet, so it may be dead and about to expire.
		return urgentLeaseRetry

	case api.IsDenied(err) || l.health.streak.hasLasted():
		l.recordRejection(err)

		// Without the marker no other cluster can supersede this one automatically. After 'recover', abandoned sidecars
		// might return with their data, and then only the claims keep the two apart.
		if !l.is(superseded) {
			l.allowWrites()
		}
		return rejectedRetry

	case l.stopping.Load():
		return urgentLeaseRetry

	default:
		l.logger.Debug("failed to renew the upstream lease", "err", err)
		return leaseRetry
	}
}

// recordReachability notes whether a step got a response. The first one after an outage shortens the groups' backoff.
func (l *lease) recordReachability(err error) {
	responded := err == nil || api.IsRejection(err) || errors.Is(err, errLeaseHeld)
	wasUnreachable := l.health.unreachable.Swap(!responded)
	if wasUnreachable && responded {
		l.loop.Call(l.term, func(now time.Time, machine *ownership.Machine) { machine.RetryNow(now) })
	}
}

// recordRejection notes a lasting error, and warns once about each kind.
func (l *lease) recordRejection(err error) {
	isRepeat := l.health.isRejected() && api.IsDenied(l.health.rejection) == api.IsDenied(err)
	l.health.rejection = err

	// A missing login counts as a denial, but must not be blamed on ACLs.
	if isRepeat || api.NeedsLogin(err) {
		return
	}
	if api.IsDenied(err) {
		l.logger.Warn("missing upstream ACLs for the sidecars' own group", "group", l.group,
			"hint", "grant READ on the group; until then "+leaseHint)
		return
	}
	l.logger.Warn("upstream rejects the sidecars' own group", "group", l.group, "err", err, "hint", leaseHint)
}

func (l *lease) clearRejection() {
	if l.health.isRejected() {
		l.logger.Info("upstream access to the group restored", "group", l.group)
	}
	l.health.rejection = nil
}
