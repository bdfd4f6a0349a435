package ownership

import (
	"errors"
	"log/slog"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kerr"
)

// An import is retried until it succeeds, or the upstream cluster denies access to the group (denial.go).
const (
	// RejectionTimeout is how long an error code must last to count as permanent. See ErrorDeadline.
	RejectionTimeout = 10 * time.Second
	// LoadTimeout replaces it while the coordinator is loading or moving.
	LoadTimeout = 10 * time.Minute
	// ErrorGap is the longest pause between attempts that does not restart these timeouts.
	ErrorGap = time.Minute

	// reportAfter is how long Reads must keep failing before that is logged.
	reportAfter = RejectionTimeout / 2
	// probeAfter is when the search for the cause begins, so that the message can name it.
	probeAfter = reportAfter / 2
	// troubleAfter is how many failures in a row are tolerated before a rejection is reported.
	troubleAfter = 4
	// forgetAfter is how long an obstacle is still reported after the group's last request.
	forgetAfter = time.Hour
	// forgetTypeAfter is shorter, because a consumer exits when it is refused for the group's type.
	forgetTypeAfter = 5 * time.Minute
)

// ACLHint is the fix for GROUP_AUTHORIZATION_FAILED from the upstream cluster.
const ACLHint = "grant the sidecars' user the Read ACL on the group, and do not deny Describe"

// topicACLHint is the advice for a group that is denied with TOPIC_AUTHORIZATION_FAILED.
const topicACLHint = "offsets are not mirrored: grant the sidecars' user the Read ACL on the group's topics"

// ErrNoOffsetsTopic is added to the error of a Read. See Action.ProbeOffsetTopic.
var ErrNoOffsetsTopic = errors.New("the upstream cluster cannot create __consumer_offsets; " +
	"add brokers, or lower their offsets.topic.replication.factor")

// HintFor returns the advice for a lasting upstream error in a request about a group.
func HintFor(err error) string {
	switch {
	case api.NeedsLogin(err):
		return api.LoginHint
	case api.IsDenied(err):
		return ACLHint
	}
	return "run 'offset-sidecar doctor'"
}

// waitingHint returns the advice for a group whose import keeps failing.
func (m *Machine) waitingHint(id string) string {
	if m.Owner(id).Transactional() {
		return "a group that commits in transactions needs the upstream coordinator; run 'offset-sidecar doctor'"
	}
	if m.canServeFromLocalOffsets(id) {
		return "the sidecars keep serving the group from its local offsets; run 'offset-sidecar doctor'"
	}
	return "the group's clients wait, so that they skip no records; run 'offset-sidecar doctor'"
}

// hasFailedFor reports whether the upstream cluster has been rejecting the group's actions for at least d.
func (m *Machine) hasFailedFor(e *entry, d time.Duration) bool {
	o := &e.obstacle
	return o.kind == rejecting && m.now.Sub(o.since) >= d && m.now.Sub(o.last) <= ErrorGap
}

// classifyFailure decides what a failed action means for its group.
func (m *Machine) classifyFailure(e *entry, a *Action, r *Result) {
	o := &e.obstacle
	if e.isDenial(a, r.Err) {
		m.actionDenied(e, a, r.Err)
		return
	}
	if o.kind != denied && !m.staysBlocked(e, r.Err) {
		o.becomeFailing(r.Err, m.now)
	}

	if phase := m.Owner(e.id).Phase; phase.IsUpstream() {
		rejectedForGood := o.kind == rejecting && api.IsRejection(r.Err) && m.now.Sub(o.since) >= RejectionTimeout
		if phase.isAdoption() && rejectedForGood {
			m.adoptionFailed(e, r.Err)
		}
		return
	}

	// A Read that finds others counts as a failure too, so the errors have begun no earlier than the last of those.
	failingFor := m.now.Sub(later(o.last, e.retry.since))
	delaysFetch := a.Kind == Read && m.fetchesTimeOut(e.id)

	switch {
	case o.hasReaders() && isResponse(r.Err) && failingFor >= reportAfter:
		m.reportUnreadable(e, r.Err)
	case m.isCurrent(e.id, m.importOf(e.id)) && !delaysFetch:
		// The group's clients are served, and only its mirroring fails.
		m.reportMirrorFailure(e, a, r.Err)
	default:
		m.reportImportFailure(e, r.Err)
	}
}

// isDenial reports whether an error shows that the sidecars have no access to the group, or still have none.
func (e *entry) isDenial(a *Action, err error) bool {
	if api.IsDenied(err) {
		return true
	}
	if a.Kind == Read {
		return e.obstacle.kind == denied && isResponse(err)
	}
	return errors.Is(err, kerr.TopicAuthorizationFailed)
}

// actionDenied handles an error for which isDenial is true.
func (m *Machine) actionDenied(e *entry, a *Action, err error) {
	owner := m.Owner(e.id)
	switch {
	case owner.Phase.isAdoption():
		m.adoptionFailed(e, err)
	case owner.awaitsAdoption():
		m.postponeAdoption(e, err)
	case owner.Phase.IsUpstream():
		// The sidecars do not serve the group, so there is nothing to stop.
	case e.obstacle.hasReaders():
		// The group stays blocked, because serving it could give their partitions a second reader.
		m.reportUnreadable(e, err)
	case a.Kind == Read && !api.IsDenied(err):
		// Only a successful Read ends a denial, so this one keeps its original cause.
		m.deny(e, e.obstacle.err)
	default:
		m.deny(e, err)
	}
}

// staysBlocked reports whether a group remains blocked after an error, which does not show that the others have gone.
// An error code replaces the obstacle only if no one reads the partitions, and requests wait for an import anyway.
func (m *Machine) staysBlocked(e *entry, err error) bool {
	if !e.obstacle.blocks() {
		return false
	}
	return e.obstacle.hasReaders() || !isResponse(err) || m.hasNewestOffsets(e.id, m.importOf(e.id))
}

// reportUnreadable records why a blocked group cannot be read, and logs that once.
func (m *Machine) reportUnreadable(e *entry, err error) {
	if e.obstacle.err == nil {
		m.log(slog.LevelWarn, "cannot check whether the group's other members have left", e.id, "err", err,
			"hint", HintFor(err)+"; until then the sidecars do not serve the group")
	}
	e.obstacle.err = err
}

// reportMirrorFailure reports rejected offsets at once, and other rejections if they persist. An outage is not the
// trouble of one group.
func (m *Machine) reportMirrorFailure(e *entry, a *Action, err error) {
	if !api.IsRejection(err) {
		return
	}
	if a.Kind == Write && !IsNotMember(err) {
		m.setTrouble(e, "the upstream cluster rejects the group's offsets: "+err.Error())
		return
	}

	// After a cancelled join, Kafka rejects DeleteGroups and commits without a member until its initial rebalance
	// delay ends.
	mayBeTransient := (a.Kind == Write || a.Kind == DeleteGroup) && m.now.Sub(e.retry.since) < RejectionTimeout
	if e.retry.failures > troubleAfter && !mayBeTransient {
		m.reportRepeatedFailure(e, err)
	}
}

func (m *Machine) reportRepeatedFailure(e *entry, err error) {
	m.setTrouble(e, "mirroring the group's offsets keeps failing: "+err.Error())
}

// reportImportFailure logs, once, that requests are waiting for an import that keeps failing.
func (m *Machine) reportImportFailure(e *entry, err error) {
	o := &e.obstacle

	// Lasting obstacles have messages of their own.
	if o.isLasting() || o.reported {
		return
	}

	if m.now.Sub(o.since) >= reportAfter && m.wantsImport(e) {
		o.reported = true
		m.log(slog.LevelWarn, "cannot import the group's offsets, retrying", e.id,
			"err", err, "hint", m.waitingHint(e.id))
	}
}

// clearObstacle is called after a successful Read.
func (m *Machine) clearObstacle(e *entry) {
	o := &e.obstacle

	// A Read needs only the Describe ACL, so it does not show that the Read ACL has been granted.
	if o.lacksAccess() {
		o.denial = probation
		return
	}

	m.accessRestored(e)
	if o.isReportedAsBlocked() {
		m.log(slog.LevelInfo, "upstream members have left the group", e.id)
	}
	o.clear(m.now)
}

// setTrouble reports, once, why a group's offsets do not reach the upstream cluster.
func (m *Machine) setTrouble(e *entry, trouble string) {
	if trouble != e.obstacle.trouble {
		m.log(slog.LevelError, "cannot mirror the group's offsets", e.id, "why", trouble)
		e.obstacle.trouble = trouble
	}
}

// endTrouble reports that a group's offsets reach the upstream cluster again, if they did not.
func (m *Machine) endTrouble(e *entry) {
	if e.obstacle.trouble != "" {
		m.log(slog.LevelInfo, "mirroring resumed", e.id)
		e.obstacle.trouble = ""
	}
}
