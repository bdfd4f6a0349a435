package ownership

import (
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kerr"
)

const (
	ClaimSession     = 30 * time.Second // the placeholder's session timeout
	DefaultMaxClaims = 4096             // together they take 400 heartbeats a second

	heartbeatInterval = ClaimSession / 3
	heartbeatRetry    = 2 * time.Second
	maxJoining        = 128         // each Join takes a connection, for 3 s if the group is empty
	readFreshFor      = time.Second // how old a Read may be when the claim is made or released
)

// claimPhase is how far a group's claim has come.
type claimPhase uint8

const (
	unclaimed claimPhase = iota
	queued               // waiting for the claim budget
	granted              // the placeholder may join, or is joining
	held                 // the placeholder is in the group, and its member id is known
)

// claim is the state of the placeholder member in one group.
type claim struct {
	phase  claimPhase
	member Claim // set only while held
	// leftover means that a placeholder of this cluster may be in the group although the claim is not held. Kafka
	// accepts no write of ours until it is replaced or removed.
	leftover    bool
	joined      bool      // this activation has had the claim before
	hadGap      bool      // the group may have been without a placeholder since the last Read began; see putGap
	fenced      bool      // someone else took the placeholder over, and may still have it
	offer       Offer     // as of the last Join
	since       time.Time // when the phase began
	confirmedAt time.Time // the last heartbeat, Read or lapse; the next lapse is ClaimSession later
	heartbeatAt time.Time
	readsAfter  uint64 // a Read with a lower sequence number predates a lapse or the deletion of the group
	inUse       bool   // while queued: it is in the queue of groups with members

	// Reasons to claim a group that has never had a member (memberless.go).
	wantedUntil time.Time // members are about to join
	renews      bool      // its upstream offsets would expire

	protocol    string // that the upstream group has selected
	rebalancing bool   // the upstream group waits for the placeholder to rejoin

	// As of the last Read.
	holderID    string   // the placeholder's member id
	waiting     []string // the direct consumers that it keeps from reading
	classicOnly bool     // the upstream cluster lacks KIP-848; known only if any are waiting

	err         error     // why the upstream cluster rejected the last join
	retryAt     time.Time // when to try again after that
	missing     period    // the group has members but no claim
	unprotected string    // why, once that is reported
}

func (c *claim) isHeld() bool { return c.phase == held }

// hasFreshClaim reports whether a group's claim is held and cannot have lapsed unnoticed, as while a machine sleeps.
func (m *Machine) hasFreshClaim(id string) bool {
	e := m.entries[id]
	return e != nil && e.claim.isHeld() && m.elapsed(e.claim.confirmedAt) < ClaimSession
}

// canTakeOver reports whether the leftover placeholder is this activation's own, so that a Join returns at once.
func (c *claim) canTakeOver() bool { return c.leftover && c.joined }

// claimBudget limits the number of claims. Groups without members may use three quarters of it.
type claimBudget struct {
	inPhase       [held + 1]int
	inUse, unused []*entry // queues; may include entries that no longer wait
}

func (m *Machine) setClaimPhase(e *entry, phase claimPhase) {
	if e.claim.phase != unclaimed {
		m.claims.inPhase[e.claim.phase]--
	}
	if phase != unclaimed {
		m.claims.inPhase[phase]++
	}
	e.claim.phase, e.claim.since, e.claim.inUse = phase, m.now, false
	if phase != held {
		e.claim.member = Claim{}
	}
}

// atClaimLimit reports whether there is no claim left for a group with or without members.
func (m *Machine) atClaimLimit(inUse bool) bool {
	limit := m.cfg.MaxClaims
	if !inUse {
		limit = limit * 3 / 4
	}
	return m.claims.inPhase[granted]+m.claims.inPhase[held] >= limit
}

// requestClaim queues the entry for a claim if it needs one.
func (m *Machine) requestClaim(e *entry, owner Owner) {
	info := m.state.Info(e.id)
	switch {
	case e.claim.phase == held:
	case !info.Exists || m.lifecycle == releasing && len(e.claim.waiting) == 0 || m.isUnusedImport(e, info),
		m.goesUnclaimed(e):
		m.setClaimPhase(e, unclaimed)
	case e.claim.phase == granted:
	case owner.Phase == Local && !m.dueOrRevisit(e, e.claim.retryAt):
	case owner != Owner{} || e.usage.phase == refreshing || len(e.claim.waiting) > 0,
		e.claim.canTakeOver() && e.sync.phase == known && !m.atClaimLimit(info.InUse):
		m.grant(e)
	case info.InUse && !e.claim.inUse:
		m.setClaimPhase(e, queued)
		e.claim.inUse, m.claims.inUse = true, append(m.claims.inUse, e)
	case e.claim.phase == unclaimed:
		m.setClaimPhase(e, queued)
		m.claims.unused = append(m.claims.unused, e)
	}
}

// grant lets the placeholder join. Others may have used the group while it waited, so it is read again.
func (m *Machine) grant(e *entry) {
	m.setClaimPhase(e, granted)
	if !e.isRunning(Read) && m.now.Sub(e.sync.vacantAt) > readFreshFor {
		m.invalidate(e)
	}
}

// grantClaims serves the queues: first groups with members, then the others, most recent first.
func (m *Machine) grantClaims() {
	c := &m.claims
	for len(c.inUse) > 0 && !m.atClaimLimit(true) && c.inPhase[granted] < maxJoining {
		e := c.inUse[0]
		c.inUse[0], c.inUse = nil, c.inUse[1:]
		m.grantQueued(e)
	}
	for len(c.unused) > 0 && !m.atClaimLimit(false) && c.inPhase[granted] < maxJoining/2 {
		n := len(c.unused) - 1
		e := c.unused[n]
		c.unused[n], c.unused = nil, c.unused[:n]
		m.grantQueued(e)
	}
}

// pruneClaimQueues removes the entries that no longer wait. At the claim limit, nothing else would.
func (m *Machine) pruneClaimQueues() {
	c := &m.claims
	c.inUse = slices.DeleteFunc(c.inUse, func(e *entry) bool { return e.claim.phase != queued })
	c.unused = slices.DeleteFunc(c.unused, func(e *entry) bool { return e.claim.phase != queued || e.claim.inUse })
}

func (m *Machine) grantQueued(e *entry) {
	if e.claim.phase == queued {
		m.grant(e)
		m.advance(e)
	}
}

// nextClaim returns the Join that makes the claim, updates its offer or ends a rebalance, if one is needed. During a
// handover the placeholder does not rejoin, so that Kafka keeps direct consumers parked. For a group that should
// have no placeholder, it returns a Leave.
func (m *Machine) nextClaim(e *entry, owner Owner) *Action {
	c := &e.claim
	if (c.isHeld() || c.leftover) && m.goesUnclaimed(e) {
		m.noteGap(e)
		return leaveAction(e)
	}
	if c.phase == granted && owner.Phase == Local && m.awaitsSubscription(e) {
		return nil
	}
	mayRejoin := c.isHeld() && m.lifecycle == running && owner.Phase == Local
	if c.phase == granted || mayRejoin && (c.rebalancing || !c.offer.equal(m.offer(e))) {
		return m.joinAction(e)
	}
	return nil
}

// awaitsSubscription reports whether a granted claim waits a moment for the group's first rebalance to end.
// A placeholder that joined without the members' topics and protocol would have to join again.
func (m *Machine) awaitsSubscription(e *entry) bool {
	isJoining := m.state.Info(e.id).InUse && !m.isConsuming(e.id)
	return isJoining && m.lifecycle == running && !m.dueOrRevisit(e, e.claim.since.Add(changeDelay))
}

func leaveAction(e *entry) *Action { return &Action{Kind: Leave, Claim: e.claim.member} }

func (m *Machine) joinAction(e *entry) *Action {
	c := &e.claim
	return &Action{
		Kind: Join, Claim: c.member, Offer: m.offer(e), Predecessor: c.holderID, Protocol: c.protocol, Shared: len(c.waiting) > 0,
	}
}

// subscription returns the topics that the placeholder should subscribe to.
func (m *Machine) subscription(e *entry) []string {
	committed, subscribed := m.state.GroupTopics(e.id)
	topics := slices.Compact(slices.Sorted(slices.Values(append(committed, subscribed...))))
	for _, p := range e.sync.toDelete {
		if i, found := slices.BinarySearch(topics, p.Topic); found {
			topics = slices.Delete(topics, i, i+1)
		}
	}
	return topics
}

func (m *Machine) finishJoin(e *entry, a *Action, r *Result) {
	if e.claim.hadGap || r.Shared { // only a Read under the claim is final
		m.invalidate(e)
	}
	if e.claim.renews && m.needsNoClaim(e.id) {
		m.scan.renewedAt[e.id] = m.now
	}
	e.claim.offer, e.claim.protocol, e.claim.rebalancing, e.claim.renews = a.Offer, r.Protocol, false, false
	m.setClaimPhase(e, held)
	e.claim.member, e.claim.joined, e.claim.leftover, e.claim.err = r.Claim, true, false, nil
	m.confirmClaim(e, a)
	m.accessRestored(e)
	if e.sync.rejected == nil && e.sync.phase == known && !e.sync.isBehind() {
		m.mirrorSucceeded(e)
	}
}

// confirmClaim notes that the upstream cluster has accepted a request from the placeholder.
func (m *Machine) confirmClaim(e *entry, a *Action) {
	if e.claim.isHeld() {
		e.claim.confirmedAt, e.claim.heartbeatAt = a.startedAt, m.now.Add(m.heartbeatIntervalOf(e))
	}
}

func (m *Machine) finishCheck(e *entry, a *Action) {
	if a.Claim == (Claim{}) || a.Claim != e.claim.member {
		return
	}
	m.confirmClaim(e, a)
	if m.failing[e] {
		m.succeed(e)
	}
}

func (m *Machine) finishLeave(e *entry) {
	e.claim.leftover, e.claim.holderID, e.claim.waiting = false, "", nil
	if e.claim.isHeld() {
		m.setClaimPhase(e, unclaimed)
	}
	if m.Owner(e.id).Phase == Vacating {
		m.finishVacating(e)
	}
}

// loseClaim discards the placeholder's member id. The group is read again before anything is written.
func (m *Machine) loseClaim(e *entry) {
	e.claim.leftover = true
	m.setClaimPhase(e, unclaimed)
	m.invalidate(e)
	m.dropChanges(e) // the comparison finds them again; keeping them through an outage would double their memory
}

// joinRejected handles an error code that is unlikely to pass soon. Plain commits are mirrored without a claim.
func (m *Machine) joinRejected(e *entry, err error) {
	wait := MaxRetry
	if e.claim.err == nil { // a consumer may have been faster, which the next Read shows
		wait = FirstRetry
	} else {
		m.setTrouble(e, "the upstream cluster rejects the group's claim: "+err.Error())
	}
	e.claim.err, e.claim.retryAt = err, m.now.Add(wait)
}

// IsNotMember reports whether an error means that the placeholder's member id or generation is no longer valid.
func IsNotMember(err error) bool {
	return slices.ContainsFunc([]*kerr.Error{
		kerr.UnknownMemberID, kerr.FencedInstanceID, kerr.IllegalGeneration, kerr.RebalanceInProgress,
		kerr.GroupIDNotFound, kerr.StaleMemberEpoch,
	}, func(code *kerr.Error) bool { return errors.Is(err, code) })
}

// claimRejected handles an error for which IsNotMember is true.
func (m *Machine) claimRejected(e *entry, err error) {
	if errors.Is(err, kerr.UnknownMemberID) {
		m.status.ClaimsLost++
	}
	e.claim.fenced = errors.Is(err, kerr.FencedInstanceID)
	if errors.Is(err, kerr.IllegalGeneration) { // the group has rebalanced without the placeholder
		m.noteGap(e)
	}
	if m.now.Sub(e.claim.since) < FirstRetry && m.now.Sub(e.claim.confirmedAt) < FirstRetry {
		m.fail(e, &Action{Kind: Join, startedAt: m.now}, err) // it may reject the next one too
	}
	m.lapse(e)
}

// noteGap records that others may have used the group, even if the next Read finds the placeholder in it.
func (m *Machine) noteGap(e *entry) {
	if !e.claim.hadGap && !m.Owner(e.id).Phase.IsUpstream() {
		m.edit(func(ed group.Editor) { putGap(ed, e.id, true) })
	}
	e.claim.hadGap = true
}

// checkLapse abandons a claim whose session may have expired. That includes a leftover placeholder, and a granted claim
// that has not been made in time. It runs before each action and each request.
func (m *Machine) checkLapse(e *entry) {
	c := &e.claim
	reliedOn := c.phase >= granted || c.leftover && e.obstacle.kind != denied
	if !reliedOn || m.elapsed(c.confirmedAt) < ClaimSession {
		return
	}
	if c.phase == granted && !c.leftover && m.elapsed(c.since) < ClaimSession {
		return
	}
	if c.isHeld() {
		m.log(slog.LevelInfo, "claim may have expired, checking for upstream changes", e.id)
		m.status.ClaimsLost++
	}
	if e.action != nil && !m.failedRecently(e) { // the process was paused, so the upstream has not had time to respond
		e.action.waitingSince = m.now
	}
	m.lapse(e)
}

// hasInheritedClaim reports whether a group without an entry presumably has the previous active sidecar's placeholder.
func (m *Machine) hasInheritedClaim(id string) bool {
	return !m.scan.complete && m.importOf(id).isImported() && m.isMirrored(id) && !m.Owner(id).Phase.IsUpstream()
}

// checkClaim marks a group stale if its placeholder's session may have expired, and returns the group's entry or nil.
// It also checks a group with members that the startup scan has not reached yet.
func (m *Machine) checkClaim(id string) *entry {
	e := m.entries[id]
	if e == nil && m.hasInheritedClaim(id) && m.elapsed(m.startedAt) >= ClaimSession-heartbeatInterval &&
		m.state.Info(id).InUse {
		e = m.entryOf(id)
	}
	if e != nil {
		m.checkLapse(e)
	}
	return e
}

// elapsed returns the time since then by whichever clock has advanced more. The monotonic clock stops while the machine
// sleeps, and the wall clock may be set back.
func (m *Machine) elapsed(then time.Time) time.Duration {
	return max(m.now.Sub(then), m.now.Round(0).Sub(then))
}

// lapse records that others may have used the group, and has it read again. Its requests wait for that, unless a
// deletion is pending or the disk is full.
func (m *Machine) lapse(e *entry) {
	m.loseClaim(e)
	e.demand.imported.end()
	e.claim.confirmedAt, e.claim.readsAfter = m.now, m.nextSequence()
	if record := m.importOf(e.id); record.isImported() {
		m.markStale(e, record)
	}
	m.advanceSoon(e)
}

func (m *Machine) markStale(e *entry, record importRecord) {
	if m.isMirrored(e.id) && !m.Owner(e.id).Phase.IsUpstream() {
		m.edit(func(ed group.Editor) { m.putImport(ed, e.id, record.with(stale, m.now.UnixMilli())) })
	}
}
