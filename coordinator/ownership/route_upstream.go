package ownership

import (
	"cmp"
	"log/slog"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// routeRelayed decides on a request for a group that the upstream cluster owns. It is relayed at once, unless it could
// make the group local.
func (m *Machine) routeRelayed(r *Request, owner Owner) Decision {
	switch {
	case owner.Reason.upstreamOnly() && usesAsConsumerGroup(r.Body):
		return m.routeAfterDescribe(r)
	case owner.Reason == DirectMembers && intentOf(r.Body).joins():
		return m.routeRelayedJoin(r, owner)
	}
	return Decision{Verdict: Relay}
}

// routeUpstreamOnly decides on a request from a member of a share or streams group. Their data cannot leave the
// brokers, so the upstream cluster owns them in every mode. As in Kafka, an id belongs to one type at a time.
func (m *Machine) routeUpstreamOnly(r *Request, owner Owner, as Reason) Decision {
	info := m.state.Info(r.Group)
	switch {
	case owner.Phase.isMigrating():
		return m.WaitForMigration(m.now, r)
	case owner.Phase == Upstream, !info.Exists:
		return Decision{Verdict: RelayOnce}
	case info.Controlled:
		// The upstream cluster would not keep the group paused.
		return timeout(r.Body)
	case as == StreamsProtocol && info.Members > 0 && !m.hasHeardFromMember(r.Group):
		// On Kafka, their sessions might have expired while no sidecar was running, so the error is not a fatal one.
		decision := timeout(r.Body)
		decision.Reason = group.RejectGroupType
		decision.Problem = group.Problem{
			Cause: "the group.id was in use by consumers, whose sessions have not expired yet",
			Hint:  "if they have stopped, no action is needed: it joins after their session.timeout.ms",
		}
		return decision
	case as == StreamsProtocol && info.Members == 0 && m.whyOffsetsStayLocal(r.Group) == nil:
		return m.handOverToStreams(r)
	}

	problem := m.whyIDIsTaken(r.Group, as)
	return Decision{Verdict: Reject, Code: kerr.GroupIDNotFound.Code, Reason: group.RejectGroupType, Problem: problem}
}

// handOverToStreams hands an empty group over, so that its application keeps its offsets with the streams protocol.
func (m *Machine) handOverToStreams(r *Request) Decision {
	e := m.entryOf(r.Group)

	// The new reason replaces Transactions. If the handover is cancelled, the local copies become the group's offsets.
	if m.isActiveTransactional(e.id) && !m.hasCurrentCopies(e, m.takeTicket(r)) {
		return m.awaitOrTimeout(e, r)
	}

	started := m.setOwner(e, Owner{Returning, StreamsProtocol})
	if started {
		e.migration.failure = nil
		m.log(slog.LevelInfo, "migrating group to the upstream cluster", e.id, "client", r.ClientID,
			"why", "it is becoming a streams group, which only the upstream cluster can serve")
	}
	return m.WaitForMigration(m.now, r)
}

// whyIDIsTaken explains why a share or streams member cannot use the id of a local group. Only a streams member can
// keep the id and the offsets, once the group is empty.
func (m *Machine) whyIDIsTaken(id string, as Reason) group.Problem {
	if as != StreamsProtocol {
		return group.Problem{
			Cause: "the group.id belongs to a consumer group",
			Hint:  "choose another group.id, or delete the consumer group if it is no longer needed",
		}
	}
	if p := m.whyOffsetsStayLocal(id); p != nil {
		p.Cause = "the group's offsets cannot migrate to the upstream cluster: " + p.Cause
		p.Hint = cmp.Or(p.Hint, "choose another group.id")
		return *p
	}
	return group.Problem{
		Cause: "the group.id is in use by consumers, or their sessions have not expired yet",
		Hint:  "stop them and wait until the group is empty, or choose another group.id",
	}
}

// usesAsConsumerGroup reports whether a request is one that members of share and streams groups never send.
func usesAsConsumerGroup(req kmsg.Request) bool {
	if commit, isCommit := req.(*kmsg.OffsetCommitRequest); isCommit {
		return commit.MemberID == ""
	}
	return intentOf(req).joins()
}

// routeAfterDescribe decides on a consumer's request for a share or streams group, which may have been deleted.
func (m *Machine) routeAfterDescribe(r *Request) Decision {
	e := m.entryOf(r.Group)
	wanted := intentOf(r.Body)

	ticket := m.takeTicket(r)
	if e.demand.readEnd < ticket {
		e.demand.intent = wanted
		return m.awaitOrTimeout(e, r)
	}

	g := e.obstacle.group
	switch {
	case g == nil || !g.ExcludesClassic():
		// The id is free, but the owner record could not be deleted.
		return timeout(r.Body)
	case wanted == toJoinClassic && g.isEmptyStreamsGroup() && m.Mode(e.id) >= MirrorOffsets:
		// The join makes it a classic group, which the sidecars can adopt later.
		m.relayFromNowOn(e, DirectMembers, g)
	case wanted.joins():
		return m.rejectOtherType(e, wanted, g)
	}
	return Decision{Verdict: Relay}
}

// Relayed reports the upstream cluster's response to a request with the verdict Relay or RelayOnce. For a join that it
// has refused, g describes the group. Relayed returns Serve if the client may have the response, Wait if the request
// must be routed again, or Reject.
func (m *Machine) Relayed(now time.Time, r *Request, v Verdict, resp kmsg.Response, g *UpstreamGroup) Decision {
	m.now = now
	owner := m.Owner(r.Group)
	code := api.FirstError(resp)
	wanted := intentOf(r.Body)
	isUnsupported := code == kerr.UnsupportedVersion.Code

	switch {
	case m.isResponseOutdated(r, v, owner, code):
		return Decision{Verdict: Wait, Until: now}
	case g != nil && g.HasAnyPlaceholder():
		return m.rejectForPlaceholder(r, owner, g)
	case isUnsupported && wanted == toJoinConsumer && m.Mode(r.Group) == MirrorOffsets:
		return m.rejectUntilAdopted(r.Group, owner)
	case isUnsupported && r.Body.Key() == int16(kmsg.ConsumerGroupHeartbeat) && !wanted.joins():
		// This member can only have joined in the sidecars, where it has expired.
		return Decision{Verdict: Reject, Code: kerr.UnknownMemberID.Code}
	case hasDeletedGroup(r.Body, code):
		// A group that an operator has handed over stays upstream, unless it has local offsets that must go too.
		if owner.Phase.IsUpstream() && (owner.Reason != Requested || m.hasLocalTopicOffset(r.Group)) {
			m.forgetGroup(r.Group)
		}
	case code == 0:
		if owner.Phase.IsUpstream() {
			m.noteAccepted(r, resp)
		}
		m.relaySucceeded(r, owner)
	}
	return Decision{Verdict: Serve}
}

// hasDeletedGroup reports whether a request is a DeleteGroups after which the group is gone.
func hasDeletedGroup(req kmsg.Request, code int16) bool {
	return req.Key() == int16(kmsg.DeleteGroups) && (code == 0 || code == kerr.GroupIDNotFound.Code)
}

// isResponseOutdated reports whether a relayed request must be routed again, because its group was imported or adopted
// meanwhile, or is about to be.
func (m *Machine) isResponseOutdated(r *Request, v Verdict, owner Owner, code int16) bool {
	traits := api.TraitsOf(r.Body)
	if traits.Strategy == api.Transaction {
		isStillRelayed := m.relaysTransactions(r.Group, owner) || m.entries[r.Group].isBlocked()
		if !isStillRelayed {
			return true
		}
	} else if v == Relay && owner.Phase == Local {
		return true
	}

	// The adoption's final Read may have missed the change.
	if v == Relay && owner.Phase == Claiming && traits.WritesOffsets && !hasDeletedGroup(r.Body, code) {
		return true
	}

	// A client must get its new member id. Kafka waits for that member, and the router can remove it from the upstream
	// group only when the client joins with the id.
	isRefusedJoin := intentOf(r.Body).joins() && code != 0 && code != kerr.MemberIDRequired.Code
	return isRefusedJoin && owner.Phase != Upstream
}

// rejectForPlaceholder returns a retriable error for a relayed join that a placeholder has kept out of the group.
func (m *Machine) rejectForPlaceholder(r *Request, owner Owner, g *UpstreamGroup) Decision {
	if g.HasOwnPlaceholder() {
		g.Members = append(g.Members, g.Holder)
	}

	// If a local group is never read, nothing would clear its obstacle.
	if owner.Phase != Local || m.mayImport(r.Group) {
		e := m.entryOf(r.Group)
		e.obstacle.becomeBlocked(otherSidecars, g, m.now)
		e.obstacle.askedAt = m.now
		m.reportOthers(e)
		m.advanceSoon(e)
	}
	return rejectForOthers(otherSidecars, g, r.Body)
}

// relaySucceeded records what a request that the upstream cluster has accepted shows about its group.
func (m *Machine) relaySucceeded(r *Request, owner Owner) {
	strategy := api.TraitsOf(r.Body).Strategy
	switch {
	case intentOf(r.Body).joins():
		m.noteRelayedMember(r, owner)
		m.relayedJoinSucceeded(r.Group)
	case strategy == api.Transaction && owner.Phase == Local && !m.isUsed(r.Group):
		m.recordUpstream(r.Group, Transactions)
	case strategy == api.AsShare:
		m.recordUpstream(r.Group, ShareProtocol)
	case strategy == api.AsStreams:
		m.recordUpstream(r.Group, StreamsProtocol)
		m.relayedJoinSucceeded(r.Group)
	}
}

// relayedJoinSucceeded notes that no placeholder is in the group any more.
func (m *Machine) relayedJoinSucceeded(id string) {
	if e := m.entries[id]; e != nil && e.obstacle.kind == otherSidecars {
		m.clearObstacle(e)
		m.advanceSoon(e)
	}
}

// recordUpstream records that the upstream cluster owns a group, once it has accepted a request that only it can
// serve. So a mistyped group id leaves no record.
func (m *Machine) recordUpstream(id string, reason Reason) {
	if owner := (Owner{Upstream, reason}); StoredOwner(m.state, id) != owner {
		m.setOwner(m.entryOf(id), owner)
	}
}

// PinUpstream is called before a relayed group commits in the local offsets topic. The mode Passthrough alone keeps a
// group upstream only while it has no local offsets. PinUpstream reports false if the disk is full.
func (m *Machine) PinUpstream(now time.Time, id string) bool {
	m.now = now
	owner := m.Owner(id)
	if owner.Phase != Upstream || owner == StoredOwner(m.state, id) {
		return true
	}
	return m.setOwner(m.entryOf(id), owner)
}
