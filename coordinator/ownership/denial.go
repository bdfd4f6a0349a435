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
	DeniedFor    = 10 * time.Minute // the longest interval
	recheckEvery = 5 * time.Second  // the first one for a group with members, so that a short denial does not cost the claim
	recheckWait  = 2 * time.Second  // how long a request waits for the result
)

// denialPhase is how far a denied group has come in regaining access.
type denialPhase uint8

const (
	standing   denialPhase = iota // the group is private, and nothing is sent upstream
	rechecking                    // it is private, and is being read
	probation                     // a Read, which needs only the Describe ACL, has succeeded; a Join or Write tests the Read ACL
)

// isDenied reports whether the group is served without its upstream offsets for now. The entry may be nil.
func (m *Machine) isDenied(e *entry) bool {
	return e != nil && e.obstacle.kind == denied && e.obstacle.denial != probation
}

func (m *Machine) isRechecking(e *entry) bool {
	return m.isDenied(e) && e.obstacle.denial == rechecking
}

// scheduleRecheck starts the recheck of a denied group when it is due.
func (m *Machine) scheduleRecheck(e *entry, record importRecord) {
	if !m.isDenied(e) {
		return
	}
	o, info, interval := &e.obstacle, m.state.Info(e.id), DeniedFor
	if m.lacksACL(e) && info.InUse {
		interval = min(max(recheckEvery, o.last.Sub(o.since)), DeniedFor)
	}
	recentlyDeleted := record.state == deleting && m.now.Sub(time.UnixMilli(record.at)) < forgetAfter
	if (info.Exists || recentlyDeleted) && m.dueOrRevisit(e, o.last.Add(interval)) {
		o.denial = rechecking
	}
}

// needsUpstream reports whether a request for a denied group would get another response if access had been granted.
func (m *Machine) needsUpstream(e *entry, req kmsg.Request, owner Owner) bool {
	if txn, ok := req.(*kmsg.TxnOffsetCommitRequest); ok {
		return txn.MemberID != "" || owner.Transactional() // only a member can be made to fetch the imported offsets
	}
	return m.startsConsuming(req) || m.isRefused(e, req) || owner.Transactional() && api.TraitsOf(req).Fetches
}

// AwaitRecheck retries a group that was denied before the request arrived. It returns Wait until the result is known,
// for at most recheckWait, and Serve otherwise. Serve does not mean that access was restored.
func (m *Machine) AwaitRecheck(now time.Time, r *Request) Decision {
	m.now = now
	e := m.entries[r.Group]
	if e == nil || e.obstacle.kind != denied || api.NeedsLogin(e.obstacle.err) || e.obstacle.deniedAt > m.ticket(r) {
		return Decision{Verdict: Serve}
	}
	until := m.waitUntil(r)
	switch until = earlier(until, r.Wait.Since.Add(recheckWait)); {
	case !now.Before(until), m.failedRecently(e):
		return Decision{Verdict: Serve}
	case e.obstacle.denial == probation:
		return m.await(e, r, until)
	}
	e.obstacle.denial = rechecking
	return m.awaitImport(e, r, until)
}

// lacksACL reports whether the group is denied because of a missing ACL. The entry may be nil.
func (m *Machine) lacksACL(e *entry) bool {
	return m.isDenied(e) && errors.Is(e.obstacle.err, kerr.GroupAuthorizationFailed)
}

// deny stops using a group upstream for a while. It is served without its upstream offsets, unless it requires them.
func (m *Machine) deny(e *entry, err error) {
	o := &e.obstacle
	logged := o.kind == denied && api.IsDenied(o.err) == api.IsDenied(err) && api.NeedsLogin(o.err) == api.NeedsLogin(err)
	o.set(denied, m.now)
	o.err, o.trouble, o.denial, e.retry = err, "", standing, retry{}
	o.deniedAt, e.demand.intent = m.nextSequence(), noIntent
	m.loseClaim(e)
	e.sync.clearBehind()
	if record := m.importOf(e.id); record.isReleased() {
		m.unrelease(e, record)
	}
	if e.sync.transactions.noneAccepted && m.Owner(e.id) == (Owner{Local, Transactions}) { // it can still be served locally
		m.edit(func(ed group.Editor) { putOwner(ed, e.id, Owner{}) })
	}
	switch {
	case logged:
	case api.NeedsLogin(err):
		m.log(slog.LevelWarn,
			"upstream requires a login and the sidecar has none: the group's offsets are neither imported nor mirrored", e.id,
			"err", err, "hint", api.LoginHint)
	case api.IsDenied(err) && m.requiresImport(e.id):
		m.log(slog.LevelWarn, "missing upstream ACLs for the group", e.id,
			"hint", ACLHint+"; until then its clients get GROUP_AUTHORIZATION_FAILED, because --require-import is set")
	case api.IsDenied(err):
		m.log(slog.LevelWarn, "missing upstream ACLs for the group", e.id,
			"hint", HintFor(err)+"; until then its offsets are neither imported "+
				"nor mirrored, so its consumers can skip records; --require-import prevents that")
	default:
		m.log(slog.LevelError, "serving the group without its upstream offsets", e.id,
			"err", err, "asked_again_in", DeniedFor.String(), "hint", unmirroredHint(err))
	}
}

// accessRestored is called when the upstream cluster has accepted a request that needs the READ ACL.
func (m *Machine) accessRestored(e *entry) {
	if e.obstacle.kind == denied {
		m.log(slog.LevelInfo, "upstream access to the group restored", e.id)
		e.obstacle.set(noObstacle, m.now)
	}
}
