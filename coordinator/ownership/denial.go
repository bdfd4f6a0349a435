package ownership

import (
	"errors"
	"log/slog"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A group that the upstream cluster denies the sidecars is refused (refusal.go), or without Config.RequireImport
// served from its local offsets. They ask again at intervals, and before each request that depends on the result.
const (
	// DeniedFor is the longest interval.
	DeniedFor = 10 * time.Minute
	// recheckEvery is the first one for a group with members, so that a short denial does not cost the claim.
	recheckEvery = 5 * time.Second
	// recheckWait is how long a request waits for the result.
	recheckWait = 2 * time.Second
)

// isDenied reports whether the group cannot be used upstream for now. The entry may be nil.
func (e *entry) isDenied() bool {
	return e != nil && e.obstacle.kind == denied && e.obstacle.denial != probation
}

func (e *entry) isRechecking() bool {
	return e.isDenied() && e.obstacle.denial == rechecking
}

// scheduleRecheck starts the recheck of a denied group when it is due.
func (m *Machine) scheduleRecheck(e *entry, record importRecord) {
	if !e.isDenied() {
		return
	}

	// A group that does not exist needs access only to be deleted upstream.
	info := m.state.Info(e.id)
	recentlyDeleted := record.state == deleting && m.now.Sub(time.UnixMilli(record.at)) < forgetAfter
	if !info.Exists && !recentlyDeleted {
		return
	}

	interval := DeniedFor
	if e.lacksACL() && info.InUse {
		// Waiting as long as the denial has lasted doubles the interval each time.
		hasLasted := e.obstacle.last.Sub(e.obstacle.since)
		interval = min(max(recheckEvery, hasLasted), DeniedFor)
	}
	if m.dueOrRevisit(e, e.obstacle.last.Add(interval)) {
		e.obstacle.denial = rechecking
	}
}

// needsUpstream reports whether a request for a denied group would get another response if access had been granted.
func (m *Machine) needsUpstream(e *entry, req kmsg.Request, owner Owner) bool {
	if txn, ok := req.(*kmsg.TxnOffsetCommitRequest); ok {
		// Only a member can be made to fetch the offsets that a recheck imports.
		return txn.MemberID != "" || owner.Transactional()
	}

	fetchesUpstream := owner.Transactional() && api.TraitsOf(req).Fetches
	return fetchesUpstream || m.startsConsuming(req) || m.isRefused(e, e.id, req)
}

// AwaitRecheck retries a group that was denied before the request arrived. It returns Wait until the result is known,
// for at most recheckWait, and Serve otherwise. Serve does not mean that access was restored.
func (m *Machine) AwaitRecheck(now time.Time, r *Request) Decision {
	m.now = now

	e := m.entries[r.Group]
	if e == nil || e.obstacle.kind != denied {
		return Decision{Verdict: Serve}
	}

	// A denial that is newer than the request is the result that it has waited for.
	ticket := m.takeTicket(r)
	if e.obstacle.deniedAt > ticket {
		return Decision{Verdict: Serve}
	}

	until := m.beginWait(r)
	until = earlier(until, r.Wait.Since.Add(recheckWait))
	if !now.Before(until) || m.failedRecently(e) {
		return Decision{Verdict: Serve}
	}

	// On probation the group has been read already, and the next Join or Write decides.
	if e.obstacle.denial == probation {
		return m.await(e, r, until)
	}
	e.obstacle.denial = rechecking
	return m.awaitImport(e, r, until)
}

// lacksACL reports whether the group is denied because of a missing ACL. The entry may be nil.
func (e *entry) lacksACL() bool {
	return e.isDenied() && errors.Is(e.obstacle.err, kerr.GroupAuthorizationFailed)
}

// deny stops using a group upstream for a while.
func (m *Machine) deny(e *entry, err error) {
	isRepeat := e.obstacle.isDeniedLike(err)
	e.obstacle.becomeDenied(err, m.now, m.nextSequence())

	// Nothing is retried, imported or mirrored until a recheck.
	e.retry.reset()
	e.demand.intent = noIntent
	m.loseClaim(e)
	e.sync.clearBehind()

	if record := m.importOf(e.id); record.isReleased() {
		m.unrelease(e, record)
	}

	// Before its first transaction, a group's local offsets are still complete, so it can be served from them.
	if e.sync.transactions.noneAccepted && m.Owner(e.id) == (Owner{Local, Transactions}) {
		m.edit(func(ed group.Editor) { putOwner(ed, e.id, Owner{Phase: Local}) })
	}

	if !isRepeat {
		m.logDenial(e, err)
	}
}

func (m *Machine) logDenial(e *entry, err error) {
	const message = "missing upstream ACLs for the group"
	why := m.refusalOf(e, e.id)

	switch {
	case api.NeedsLogin(err):
		m.log(slog.LevelWarn, "missing upstream login for the group", e.id, "err", err, "hint", refusedForLogin.Hint)
	case why != nil:
		m.log(slog.LevelWarn, message, e.id, "hint", why.Hint+"; until then its clients get GROUP_AUTHORIZATION_FAILED")
	case api.IsDenied(err):
		m.log(slog.LevelWarn, message, e.id, "hint", ACLHint+"; until then its offsets are neither imported "+
			"nor mirrored, so with --require-import=false its consumers can skip records")
	default:
		m.log(slog.LevelError, "serving the group without its upstream offsets", e.id,
			"err", err, "asked_again_in", DeniedFor.String(), "hint", topicACLHint)
	}
}

// accessRestored is called when the upstream cluster has accepted a request that needs the READ ACL.
func (m *Machine) accessRestored(e *entry) {
	if e.obstacle.kind == denied {
		m.log(slog.LevelInfo, "upstream access to the group restored", e.id)
		e.obstacle.clear(m.now)
	}
}
