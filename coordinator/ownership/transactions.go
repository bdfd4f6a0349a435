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
	if mode >= MirrorOffsets || c.EmbeddedBroker {
		return nil
	}
	return &group.Problem{
		Cause: fmt.Sprintf("mirroring is disabled for the group (--upstream-offsets %s)", mode),
		Hint:  fmt.Sprintf("add %s=mirror to --upstream-offsets", group.Sanitize(id)),
	}
}

// whyOffsetsStayLocal returns the reason if a local group's offsets cannot live upstream, or nil.
func (m *Machine) whyOffsetsStayLocal(id string) *group.Problem {
	if private := m.cfg.WhyPrivate(id); private != nil {
		return private
	}

	e := m.entries[id]
	switch {
	case m.isReserved(id):
		return &group.Problem{Cause: errReservedGroup.Error()}
	case len(id) > maxImportedID && m.isUsed(id):
		return &group.Problem{Cause: fmt.Sprintf("the group id is longer than %d bytes", maxImportedID)}
	case e == nil:
		return nil
	case e.isDenied():
		return &group.Problem{Cause: fmt.Sprintf("%s (%v)", cannotRead, e.obstacle.err), Hint: HintFor(e.obstacle.err)}
	case isTopicDenied(e.migration.failure) && m.now.Sub(e.migration.failedAt) < DeniedFor:
		return &group.Problem{Cause: e.migration.failure.Error()}
	}
	return nil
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

// relaysTransactions reports whether a transactional commit is relayed as it is, because the group's members, if it
// has any, are upstream.
func (m *Machine) relaysTransactions(id string, owner Owner) bool {
	if owner.Phase == Local {
		return !m.isUsed(id)
	}
	return owner.Phase == Upstream || owner.Phase == Adopting
}

// routeTransaction decides on a TxnOffsetCommit. The first valid one makes a local group transactional.
func (m *Machine) routeTransaction(r *Request, owner Owner) Decision {
	req := r.Body.(*kmsg.TxnOffsetCommitRequest)
	if refusal, isRefused := m.refusalOfTransaction(r.Group, req, owner); isRefused {
		return refusal
	}
	if m.relaysTransactions(r.Group, owner) {
		return Decision{Verdict: Relay}
	}

	servesMembers := owner.Phase == Local || owner.Phase == Returning
	if !servesMembers || owner.Reason.upstreamOnly() {
		return m.WaitForMigration(m.now, r)
	}

	// Until an empty group has been read again, the sender may be one of its members upstream.
	record := m.importOf(r.Group)
	knowsMembers := m.isCurrent(r.Group, record) || m.state.Info(r.Group).InUse
	if code := m.state.CheckMember(req, m.cfg.Topics); code != 0 && knowsMembers {
		return Decision{Verdict: Reject, Code: code, NotMember: true}
	}

	if !owner.Transactional() {
		stored := m.becomeTransactional(m.entryOf(r.Group), owner, r.ClientID)
		if !stored {
			return timeout(r.Body)
		}
	}
	return m.routeUpstreamOffsets(r, record)
}

// refusalOfTransaction returns the error for a transactional commit whose offsets cannot be stored upstream, or false.
func (m *Machine) refusalOfTransaction(id string, req *kmsg.TxnOffsetCommitRequest, owner Owner) (Decision, bool) {
	if id == "" {
		return Decision{Verdict: Reject, Code: kerr.InvalidGroupID.Code}, true
	}

	isLocal := func(t kmsg.TxnOffsetCommitRequestTopic) bool { return m.isLocalTopic(m.topicName(t.Topic, t.TopicID)) }
	if slices.ContainsFunc(req.Topics, isLocal) {
		return RejectTransaction(NoTransactions, group.Problem{
			Cause: "some are offsets of " + group.OffsetsTopic +
				", which is served by the sidecars, not the upstream cluster",
			Hint: "commit those outside the transaction",
		}), true
	}

	// The offsets of these groups live upstream already.
	if owner.Phase.IsUpstream() || owner.Transactional() {
		return Decision{}, false
	}

	problem := m.whyOffsetsStayLocal(id)
	switch {
	case problem == nil:
		return Decision{}, false
	case m.cfg.WhyPrivate(id) == nil && m.entries[id].lacksACL():
		// As on Kafka, the producer can abort, and try again once the ACL is granted.
		return RejectTransaction(kerr.GroupAuthorizationFailed.Code, *problem), true
	}
	return RejectTransaction(NoTransactions, *problem), true
}

// becomeTransactional moves a group's offsets upstream. It reports false if the disk is full.
func (m *Machine) becomeTransactional(e *entry, owner Owner, client string) bool {
	wasUpToDate := m.isMirrored(e.id) && e.sync.isUpToDate()
	m.advanceSoon(e)

	next := Owner{owner.Phase, Transactions}
	if owner.Reason == DirectMembers {
		next.Reason = TransactionsAndMembers
	}
	if !m.edit(func(ed group.Editor) { putOwner(ed, e.id, next) }) {
		return false
	}
	e.sync.transactions.noneAccepted = true

	// Every commit must become a copy. Those that are upstream already do so at once, because writing them again might
	// have to wait for the placeholder to join. The others become copies when they are written.
	if wasUpToDate {
		m.markWritten(e, slices.Collect(m.state.Offsets(e.id, m.cfg.Topics)))
	}
	for o := range m.state.Offsets(e.id, m.cfg.Topics) {
		if !o.Imported {
			m.addChange(e, o.Partition, change{})
		}
	}

	m.log(slog.LevelInfo, "group commits in transactions, its offsets now live in the upstream cluster", e.id,
		"client", client)
	return true
}

// routeUpstreamOffsets decides on a fetch or a transactional commit for a transactional group.
func (m *Machine) routeUpstreamOffsets(r *Request, record importRecord) Decision {
	e := m.entryOf(r.Group)
	isCommit := api.TraitsOf(r.Body).Commits

	// The local copies may be outdated, so a denied group cannot fall back on them.
	if e.isDenied() {
		if api.IsDenied(e.obstacle.err) {
			return Decision{Verdict: Reject, Code: kerr.GroupAuthorizationFailed.Code}
		}
		return timeout(r.Body)
	}

	// A released group has nothing to write first, and a fetch needs no claim.
	if !isCommit && record.isReleased() {
		return m.relayOffsets(e, r)
	}

	// A Read has found others while the request waited. If they are consumers, Kafka checks the member itself.
	if e.isBlocked() && e.demand.readEnd > m.takeTicket(r) {
		m.advanceSoon(e)
		if e.obstacle.kind == otherSidecars {
			return rejectForOthers(e.obstacle.kind, e.obstacle.group, r.Body)
		}
		return Decision{Verdict: RelayOnce}
	}

	if !m.isCurrent(e.id, record) && !m.wasJustImported(e) {
		e.demand.intent = max(e.demand.intent, toCommit)
		return m.awaitOrTimeout(e, r)
	}

	// Earlier plain commits must arrive first. While the placeholder is joining, others can still change the offsets.
	ticket := m.takeTicket(r)
	isBeingClaimed := e.claim.hadGap && e.claim.phase == granted
	if !m.isFlushed(e, ticket) || isBeingClaimed {
		return m.awaitOrTimeout(e, r)
	}

	if isCommit && !m.mayCommit(e) {
		// Only a group that exists is claimed, so it is created as if the commit had succeeded.
		if !m.state.Info(e.id).Exists {
			m.addMissingOffsets(e, api.ErrorResponse(r.Body, 0).(*kmsg.TxnOffsetCommitResponse))
		}
		return m.awaitOrTimeout(e, r)
	}
	return m.relayOffsets(e, r)
}

// relayOffsets lets a request go upstream if its sender is a valid member. Kafka cannot check that, because it knows
// only the placeholder.
func (m *Machine) relayOffsets(e *entry, r *Request) Decision {
	if !e.willAdvance() {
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
	isDeleting := m.importOf(e.id).state == deleting
	if !m.state.Info(e.id).Exists {
		return !isDeleting
	}

	s := &e.sync
	allWritten := s.phase == known && !s.hasChangesBefore(sequence) && !isDeleting

	// A whole batch that began later has written all that can be written.
	restRejected := s.rejected != nil && !s.hasBatch() && s.batchSequence > sequence
	return allWritten || restRejected
}

// hasCurrentCopies is like isFlushed, but also requires the outcome of all transactions to be known locally.
func (m *Machine) hasCurrentCopies(e *entry, sequence uint64) bool {
	return m.isFlushed(e, sequence) && !e.sync.transactions.uncopied
}

// mayCommit reports whether a transactional commit may be sent now: the group has been compared under its claim, and no
// action is changing the member id or generation with which the commit is sent.
func (m *Machine) mayCommit(e *entry) bool {
	return e.claim.hasKeptOthersOut() && !e.isRunning(Join) && !e.isRunning(Leave)
}

// Committed reports the outcome of a transactional commit with the verdict RelayOffsets. resp is nil if there was no
// response. Committed returns Serve if the client may have the response once a read barrier has passed, Wait if the
// request must be routed again, or Reject.
func (m *Machine) Committed(now time.Time, r *Request, as Claim, resp *kmsg.TxnOffsetCommitResponse) Decision {
	m.now = now
	req := r.Body.(*kmsg.TxnOffsetCommitRequest)
	e := m.entryOf(r.Group)
	if !e.willAdvance() {
		m.advanceSoon(e)
	}

	// The commit may still arrive. A new member id keeps it out of the producer's next transaction.
	if resp == nil {
		e.sync.transactions.noneAccepted = false
		if as.MemberID == e.claim.member.MemberID {
			m.loseClaim(e)
			m.advanceSoon(e)
		}
		return timeout(req)
	}

	anyAccepted := api.HasError(resp, 0)
	if anyAccepted {
		e.sync.transactions.noneAccepted = false
	}

	// Such an error is about the placeholder, not the client. It is to be expected if the placeholder has rejoined.
	if err := kerr.ErrorForCode(api.FirstError(resp)); IsNotMember(err) {
		if as == e.claim.member && !e.isRunning(Join) {
			m.claimRejected(e, err)
		}
		return m.routeAgain(r)
	}

	// The group has stopped being transactional meanwhile, so its fetches would miss this commit.
	owner := m.Owner(e.id)
	if anyAccepted && owner.isPlainLocal() {
		return m.routeAgain(r)
	}

	// If the member has lost its partitions meanwhile, their next owner may have fetched already, so it must abort.
	if code := m.state.CheckMember(req, m.cfg.Topics); code != 0 {
		return Decision{Verdict: Reject, Code: code, NotMember: true}
	}

	if owner.Transactional() {
		m.noteTransaction(e, req.MemberID)
		if !m.addMissingOffsets(e, resp) {
			return timeout(req)
		}
	}
	return Decision{Verdict: Serve}
}

// routeAgain repeats a request at once, unless it has waited too long.
func (m *Machine) routeAgain(r *Request) Decision {
	if !m.now.Before(m.beginWait(r)) {
		return timeout(r.Body)
	}
	return Decision{Verdict: Wait, Until: m.now}
}

// noteTransaction counts a transactional commit as a use of the group, and schedules a copy of its outcome.
func (m *Machine) noteTransaction(e *entry, member string) {
	transactions := &e.sync.transactions
	transactions.lastCommitAt = m.now
	if !transactions.uncopied && m.lifecycle != releasing {
		transactions.scheduleCopy(m.now.Add(min(m.cfg.MirrorEvery, time.Second)))
		m.advanceAt(e, transactions.copyAt)
	}

	e.usage.touch(m.now)
	m.edit(func(ed group.Editor) { ed.Touch(e.id, member) })
}

// addMissingOffsets stores the offset -1 for each partition of a transaction that has none, so that its outcome is
// not taken for a deleted offset. It reports false if the disk is full.
func (m *Machine) addMissingOffsets(e *entry, resp *kmsg.TxnOffsetCommitResponse) bool {
	var missing []group.Offset
	for _, t := range resp.Topics {
		name := m.topicName(t.Topic, t.TopicID)
		for _, result := range t.Partitions {
			p := group.Partition{Topic: name, Index: result.Partition}
			_, exists := m.state.Offset(e.id, p, m.cfg.Topics)
			if exists || result.ErrorCode != 0 || name == "" {
				continue
			}

			topicID, _, _ := m.cfg.Topics.Topic(name)
			missing = append(missing, group.Offset{Partition: p, TopicID: topicID, Offset: none, LeaderEpoch: -1})
		}
	}
	if len(missing) == 0 {
		return true
	}

	return m.edit(func(ed group.Editor) {
		for _, o := range missing {
			ed.Import(e.id, o)
		}
	})
}
