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

// A group that the upstream cluster denies the sidecars is private: it is served from its local offsets. They ask again
// at intervals, and before each request that depends on the upstream cluster.
const (
	// DeniedFor is the longest interval.
	DeniedFor = 10 * time.Minute
	// recheckEvery is the first one for a group with members, so that a short denial does not cost the claim.
	recheckEvery = 5 * time.Second
	// recheckWait is how long a request waits for the result.
	recheckWait = 2 * time.Second
)

// isDenied reports whether the group is served without its upstream offsets for now. The entry may be nil.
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
	return fetchesUpstream || m.startsConsuming(req) || m.isRefused(e, req)
}

// AwaitRecheck retries a group that was denied before the request arrived. It returns Wait until the result is known,
// for at most recheckWait, and Serve otherwise. Serve does not mean that access was restored.
func (m *Machine) AwaitRecheck(now time.Time, r *Request) Decision {
	m.now = now

	// Unlike an ACL, a missing login cannot be fixed while the sidecar runs.
	e := m.entries[r.Group]
	if e == nil || e.obstacle.kind != denied || api.NeedsLogin(e.obstacle.err) {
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

// requiresImport reports whether a denial of access keeps a group from being served. See Config.RequireImport.
func (m *Machine) requiresImport(id string) bool {
	if !m.cfg.RequireImport || !m.mayImport(id) || m.isCurrent(id, m.importOf(id)) {
		return false
	}
	committed, _ := m.state.GroupTopics(id)
	return len(committed) == 0
}

// isRefused reports whether a request must fail because its group is denied and requires an import.
func (m *Machine) isRefused(e *entry, req kmsg.Request) bool {
	return e.lacksACL() && intentOf(req) != noIntent && m.requiresImport(e.id) &&
		!m.state.UsesOnlyLocalTopic(req, m.cfg.Topics)
}

var importRequired = group.Problem{
	Cause: "the upstream cluster denies the sidecars access to the group, and --require-import is set",
	Hint:  ACLHint,
}

// deny stops using a group upstream for a while. It is served without its upstream offsets, unless it requires them.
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
		m.logDenial(e.id, err)
	}
}

func (m *Machine) logDenial(id string, err error) {
	switch {
	case api.NeedsLogin(err):
		m.log(slog.LevelWarn,
			"upstream requires a login and the sidecar has none: the group's offsets are neither imported nor mirrored",
			id, "err", err, "hint", api.LoginHint)
	case api.IsDenied(err) && m.requiresImport(id):
		m.log(slog.LevelWarn, "missing upstream ACLs for the group", id,
			"hint", ACLHint+"; until then its clients get GROUP_AUTHORIZATION_FAILED, because --require-import is set")
	case api.IsDenied(err):
		m.log(slog.LevelWarn, "missing upstream ACLs for the group", id,
			"hint", HintFor(err)+"; until then its offsets are neither imported "+
				"nor mirrored, so its consumers can skip records; --require-import prevents that")
	default:
		m.log(slog.LevelError, "serving the group without its upstream offsets", id,
			"err", err, "asked_again_in", DeniedFor.String(), "hint", unmirroredHint(err))
	}
}

// accessRestored is called when the upstream cluster has accepted a request that needs the READ ACL.
func (m *Machine) accessRestored(e *entry) {
	if e.obstacle.kind == denied {
		m.log(slog.LevelInfo, "upstream access to the group restored", e.id)
		e.obstacle.clear(m.now)
	}
}
