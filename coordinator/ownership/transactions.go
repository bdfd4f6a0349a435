package ownership

import (
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Only the upstream cluster knows how a transaction ends. From its first transactional commit, a group's offsets
// therefore live upstream, while its members stay in the sidecars. Delivery stays exactly once:
//
//  1. The member is checked before its commit is relayed, and again, under a read barrier, before it is told that the
//     commit succeeded. A producer cannot commit its transaction without that. So the partition's next owner
//     fetches after the offset has become pending upstream, and waits for the outcome.
//  2. Fetches are relayed. The local copies are only for reports, and never decide an outcome.
//  3. Plain commits and deletions are local, as always. A fetch or a transactional commit waits until those that
//     preceded it are upstream. Once written, they become copies and are never written again.
//  4. The commit is sent as the placeholder. After a failover or a lost response the placeholder gets a new member
//     id before the next one is sent, so a request still in flight cannot join the producer's next transaction.
//
// The last point does not cover a commit that package upstream sends again because a pooled connection broke, as a
// producer would.

// NoTransactions is the error code for a commit that can never succeed. It ends the producer, which would retry other
// errors or abort over and over.
var NoTransactions = kerr.UnsupportedForMessageFormat.Code

// WhyPrivate returns the reason if the configuration keeps a group's offsets from the upstream cluster, or nil.
func (c *Config) WhyPrivate(id string) *group.Problem {
	mode := c.Modes.Of(id)
	if mode >= MirrorOffsets || c.Transactions {
		return nil
	}
	return &group.Problem{
		Cause: fmt.Sprintf("mirroring is disabled for the group (--upstream-offsets %s)", mode),
		Hint:  fmt.Sprintf("add %s=mirror to --upstream-offsets", group.Sanitize(id)),
	}
}

// whyOffsetsStayLocal returns the reason if a local group's offsets cannot live upstream, or nil.
func (m *Machine) whyOffsetsStayLocal(id string) *group.Problem {
	e, err := m.entries[id], error(nil)
	switch private := m.cfg.WhyPrivate(id); {
	case private != nil:
		return private
	case m.isReserved(id):
		err = errReservedGroup
	case len(id) > maxImportedID && m.isUsed(id):
		err = fmt.Errorf("the group id is longer than %d bytes", maxImportedID)
	case e == nil:
		return nil
	case m.isDenied(e):
		return &group.Problem{Cause: fmt.Sprintf("%s (%v)", cannotRead, e.obstacle.err), Hint: HintFor(e.obstacle.err)}
	case isTopicDenied(e.migration.failure) && m.now.Sub(e.migration.failedAt) < DeniedFor:
		err = e.migration.failure
	default:
		return nil
	}
	return &group.Problem{Cause: err.Error()}
}

// RejectTransaction returns the decision for a transactional commit that cannot be relayed.
func RejectTransaction(code int16, p group.Problem) Decision {
	p.Cause = "its offsets cannot be committed in transactions: " + p.Cause
	return Decision{Verdict: Reject, Code: code, Reason: group.RejectTransactions, Problem: p}
}

// isActiveTransactional reports whether a group is transactional, unless it was released at a clean stop and has not
// been used since.
func (m *Machine) isActiveTransactional(id string) bool {
	if !m.Owner(id).Transactional() {
		return false
	}
	record := m.importOf(id)
	return !record.isReleased() || m.state.Info(id).InUse
}

// relaysTransactions reports whether a transactional commit is relayed as it is.
func (m *Machine) relaysTransactions(id string, owner Owner) bool {
	return owner.Phase == Upstream || owner.Phase == Adopting || owner.Phase == Local && !m.isUsed(id)
}

func (m *Machine) routeTransaction(r *Request, owner Owner) Decision {
	req := r.Body.(*kmsg.TxnOffsetCommitRequest)
	isLocal := func(t kmsg.TxnOffsetCommitRequestTopic) bool { return m.isLocalTopic(m.topicName(t.Topic, t.TopicID)) }
	switch {
	case r.Group == "":
		return Decision{Verdict: Reject, Code: kerr.InvalidGroupID.Code}
	case slices.ContainsFunc(req.Topics, isLocal):
		return RejectTransaction(NoTransactions, group.Problem{
			Cause: "some are offsets of " + group.OffsetsTopic +
				", which is served by the sidecars, not the upstream cluster",
			Hint: "commit those outside the transaction",
		})
	case !owner.Phase.IsUpstream() && !owner.Transactional() && m.whyOffsetsStayLocal(r.Group) != nil:
		code := NoTransactions
		if m.cfg.WhyPrivate(r.Group) == nil && m.lacksACL(m.entries[r.Group]) {
			code = kerr.GroupAuthorizationFailed.Code // as on Kafka, the producer can abort and try again
		}
		return RejectTransaction(code, *m.whyOffsetsStayLocal(r.Group))
	case m.relaysTransactions(r.Group, owner):
		return Decision{Verdict: Relay}
	case owner.Phase != Local && owner.Phase != Returning, owner.Reason.upstreamOnly():
		return m.WaitForMigration(m.now, r)
	}
	record := m.importOf(r.Group)
	knowsMembers := m.isCurrent(r.Group, record) || m.state.Info(r.Group).InUse
	if code := m.state.CheckMember(req, m.cfg.Topics); code != 0 && knowsMembers {
		return Decision{Verdict: Reject, Code: code, NotMember: true}
	}
	if !owner.Transactional() && !m.becomeTransactional(m.entryOf(r.Group), owner, r.ClientID) {
		return timeout(r.Body)
	}
	return m.routeUpstreamOffsets(r, record)
}

// becomeTransactional moves a group's offsets upstream. It reports false if the disk is full.
func (m *Machine) becomeTransactional(e *entry, owner Owner, client string) bool {
	upToDate := m.isMirrored(e.id) && e.sync.phase == known && !e.sync.isBehind()
	if owner.Reason == DirectMembers {
		owner.Reason = TransactionsAndMembers
	} else {
		owner.Reason = Transactions
	}
	m.advanceSoon(e)
	if !m.edit(func(ed group.Editor) { putOwner(ed, e.id, owner) }) {
		return false
	}
	e.sync.transactions.noneAccepted = true
	if upToDate { // writing them again might have to wait for the placeholder to join
		m.markWritten(e, slices.Collect(m.state.Offsets(e.id, m.cfg.Topics)))
	}
	for o := range m.state.Offsets(e.id, m.cfg.Topics) {
		if !o.Imported { // writing it makes it a copy
			m.addChange(e, o.Partition, change{})
		}
	}
	m.log(slog.LevelInfo, "group commits in transactions, its offsets now live in the upstream cluster", e.id,
		"client", client)
	return true
}

// routeUpstreamOffsets decides on a fetch or a transactional commit for a transactional group.
func (m *Machine) routeUpstreamOffsets(r *Request, record importRecord) Decision {
	e, commits := m.entryOf(r.Group), api.TraitsOf(r.Body).Commits
	current := m.isCurrent(e.id, record) || m.wasJustImported(e)
	switch {
	case m.isDenied(e) && api.IsDenied(e.obstacle.err):
		return Decision{Verdict: Reject, Code: kerr.GroupAuthorizationFailed.Code}
	case m.isDenied(e):
		return timeout(r.Body)
	case !commits && record.isReleased(): // a fetch needs no import
	case e.isBlocked() && e.demand.readEnd > m.ticket(r):
		m.advanceSoon(e)
		if e.obstacle.kind != otherSidecars {
			return Decision{Verdict: RelayOnce}
		}
		return rejectForOthers(e.obstacle.kind, e.obstacle.group, r.Body)
	case !current:
		e.demand.intent = max(e.demand.intent, toCommit)
		return m.awaitOrTimeout(e, r)
	case !m.isFlushed(e, m.ticket(r)), e.claim.hadGap && e.claim.phase == granted:
		return m.awaitOrTimeout(e, r)
	case commits && !m.mayCommit(e):
		if !m.state.Info(e.id).Exists { // only a group that exists is claimed
			m.addMissingOffsets(e, api.ErrorResponse(r.Body, 0).(*kmsg.TxnOffsetCommitResponse))
		}
		return m.awaitOrTimeout(e, r)
	}
	if e.dueAt.IsZero() && e.action == nil {
		m.advanceSoon(e)
	}
	if code := m.state.CheckMember(r.Body, m.cfg.Topics); code != 0 {
		return Decision{Verdict: Reject, Code: code, NotMember: true}
	}
	return Decision{Verdict: RelayOffsets, Claim: e.claim.member}
}

// addsTransactionalMember reports whether req is a join, without a member id or epoch, for a transactional group. It
// waits for a recent Read, which shows that offsets can be fetched: librdkafka 2.16 hangs if it must give up some
// partitions while its fetch is failing.
func (m *Machine) addsTransactionalMember(id string, req kmsg.Request) bool {
	_, isNew := api.Joins(req)
	return isNew && m.Owner(id).Transactional()
}

// isFlushed reports whether the upstream cluster has all commits and deletions from before the given sequence number.
// Offsets that it rejects for good do not count.
func (m *Machine) isFlushed(e *entry, sequence uint64) bool {
	s, deletes := &e.sync, m.importOf(e.id).state == deleting
	if !m.state.Info(e.id).Exists {
		return !deletes
	}
	written := s.phase == known && !e.sync.hasChangesBefore(sequence) && !deletes
	rejected := s.rejected != nil && s.batch == nil && s.batchSequence > sequence
	return written || rejected
}

// hasCurrentCopies is like isFlushed, but also requires the outcome of all transactions to be known locally.
func (m *Machine) hasCurrentCopies(e *entry, sequence uint64) bool {
	return m.isFlushed(e, sequence) && !e.sync.transactions.uncopied
}

// mayCommit reports whether a transactional commit may be sent now.
func (m *Machine) mayCommit(e *entry) bool {
	return e.claim.hasKeptOthersOut() && !e.isRunning(Join) && !e.isRunning(Leave)
}

// Committed reports the outcome of a transactional commit with the verdict RelayOffsets. resp is nil if there was no
// response. Committed returns Serve if the client may have the response once a read barrier has passed, Wait if the
// request must be routed again, or Reject.
func (m *Machine) Committed(now time.Time, r *Request, as Claim, resp *kmsg.TxnOffsetCommitResponse) Decision {
	m.now = now
	req, e := r.Body.(*kmsg.TxnOffsetCommitRequest), m.entryOf(r.Group)
	if e.dueAt.IsZero() && e.action == nil {
		m.advanceSoon(e)
	}
	sameClaim := as == e.claim.member && !e.isRunning(Join)
	if resp == nil || api.HasError(resp, 0) {
		e.sync.transactions.noneAccepted = false
	}
	if resp == nil {
		if as.MemberID == e.claim.member.MemberID {
			m.loseClaim(e)
			m.advanceSoon(e)
		}
		return timeout(req)
	}
	if err := kerr.ErrorForCode(api.FirstError(resp)); IsNotMember(err) {
		if sameClaim {
			m.claimRejected(e, err)
		}
		return m.routeAgain(r)
	}
	if api.HasError(resp, 0) && m.Owner(e.id) == (Owner{}) {
		return m.routeAgain(r)
	}
	if code := m.state.CheckMember(req, m.cfg.Topics); code != 0 {
		return Decision{Verdict: Reject, Code: code, NotMember: true}
	}
	if m.Owner(e.id).Transactional() {
		m.noteTransaction(e, req.MemberID)
		if !m.addMissingOffsets(e, resp) {
			return timeout(req)
		}
	}
	return Decision{Verdict: Serve}
}

// routeAgain repeats a request at once, unless it has waited too long.
func (m *Machine) routeAgain(r *Request) Decision {
	if !m.now.Before(m.waitUntil(r)) {
		return timeout(r.Body)
	}
	return Decision{Verdict: Wait, Until: m.now}
}

// noteTransaction schedules a copy of a transaction's outcome.
func (m *Machine) noteTransaction(e *entry, member string) {
	s := &e.sync
	e.usage.touch(m.now)
	if !s.transactions.uncopied && m.lifecycle != releasing {
		s.transactions.uncopied, s.transactions.copyAt = true, later(s.transactions.copyAt, m.now.Add(min(m.cfg.MirrorEvery, time.Second)))
		m.advanceAt(e, s.transactions.copyAt)
	}
	s.transactions.lastCommitAt = m.now
	m.edit(func(ed group.Editor) { ed.Touch(e.id, member) })
}

// addMissingOffsets gives each partition of a transaction a local record, with the offset -1, so that its outcome is
// not taken for a deleted offset. It reports false if the disk is full.
func (m *Machine) addMissingOffsets(e *entry, resp *kmsg.TxnOffsetCommitResponse) bool {
	var missing []group.Offset
	for _, t := range resp.Topics {
		name := m.topicName(t.Topic, t.TopicID)
		for _, p := range t.Partitions {
			o := group.Offset{Partition: group.Partition{Topic: name, Index: p.Partition}, Offset: -1, LeaderEpoch: -1}
			if _, ok := m.state.Offset(e.id, o.Partition, m.cfg.Topics); !ok && p.ErrorCode == 0 && name != "" {
				o.TopicID, _, _ = m.cfg.Topics.Topic(name)
				missing = append(missing, o)
			}
		}
	}
	return len(missing) == 0 || m.edit(func(ed group.Editor) {
		for _, o := range missing {
			ed.Import(e.id, o)
		}
	})
}
