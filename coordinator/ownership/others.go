package ownership

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A Read can find that others have a local group upstream: direct consumers, other sidecars, or a group of another
// type. The sidecars then leave the group to the upstream cluster if they can, and refuse to serve it otherwise.

var errOthers = errors.New("the group has other members in the upstream cluster")

// foundOthers handles a Read of a group that has other members upstream, or is of another type there.
func (m *Machine) foundOthers(e *entry, a *Action, r *Result) {
	g := &r.Group

	// The group has become a streams group on direct connections, which is what its handover was for.
	if g.Type == api.StreamsGroup && m.Owner(e.id) == (Owner{Writing, StreamsProtocol}) {
		m.setOwner(e, Owner{Upstream, StreamsProtocol})
		return
	}

	record := m.importOf(e.id)
	isDeleted := record.state == deleting && !m.state.Info(e.id).Exists
	wasServed := m.isCurrent(e.id, record) && !isDeleted

	m.stopMirroring(e, a)
	if isDeleted {
		m.abandonDeletion(e)
	}

	// As long as no one reads partitions for this group upstream, the local members can continue.
	othersRead := len(g.Members) > 0 && g.Type != api.ShareGroup
	if wasServed && !othersRead {
		e.demand.noteImport(m.now)
		m.reportOtherType(e, g)
		return
	}

	if othersRead && m.readsUpstreamTopics(e.id) {
		m.edit(func(ed group.Editor) { m.removeMembers(ed, e.id, "others use the group in the upstream cluster") })
	}
	if record.state == idle && e.usage.phase == refreshing {
		// The others keep the offsets from expiring, so the daily refresh can end.
		m.release(e, record, released)
	} else if wasServed {
		m.warnOfLostDeletion(e, record)
		m.markStale(e, record)
	}

	kind := obstacleOf(g)
	e.obstacle.becomeBlocked(kind, g, m.now)
	e.obstacle.err = nil

	joinWaits := m.wantsImport(e) && e.demand.intent.joins()
	reason, canJoinOthers := relayReason(e.demand.intent, r)
	switch {
	case joinWaits && canJoinOthers && m.mayRelay(e.id):
		m.relayFromNowOn(e, reason, g)
	case kind == otherType:
		if wasServed {
			m.reportOtherType(e, g)
		}
	case wasServed, joinWaits, kind == otherSidecars, !m.isMirrored(e.id):
		m.reportOthers(e)
	default:
		// Fetches and commits are relayed to the direct consumers' group, so no client is refused.
	}
}

// stopMirroring drops the claim and the changes of a group in which a Read has found others. The group is read again
// after a backoff.
func (m *Machine) stopMirroring(e *entry, read *Action) {
	m.unclaim(e)
	e.claim.hadGap = true

	m.skipChanges(e)
	m.invalidate(e)
	m.failAfterResponse(e, read, errOthers)

	e.demand.noteRead(read.sequence, m.nextSequence())
	e.demand.expireImport()
}

// warnOfLostDeletion logs that a pending deletion of offsets is given up, if there is one.
func (m *Machine) warnOfLostDeletion(e *entry, record importRecord) {
	if record.state == deleting && m.isMirrored(e.id) {
		m.log(slog.LevelWarn, "offsets were not deleted upstream because other consumers are in the group", e.id,
			"hint", "delete them again once those consumers have left or connect through sidecars")
	}
}

// obstacleOf classifies an upstream group that others have.
func obstacleOf(g *UpstreamGroup) obstacleKind {
	switch {
	case g.ExcludesClassic():
		return otherType
	case g.OtherClaims > 0:
		return otherSidecars
	}
	return otherMembers
}

// relayReason returns the reason with which a join is relayed to the others that a Read has found. It returns false if
// the upstream cluster would refuse that join.
func relayReason(join intent, r *Result) (Reason, bool) {
	g := &r.Group
	hasClassicConsumers := obstacleOf(g) == otherMembers

	switch {
	case g.Type == api.ConsumerGroup:
		return ConsumerProtocol, true
	case join == toJoinConsumer:
		// Kafka converts a classic group when a KIP-848 member joins it.
		return ConsumerProtocol, hasClassicConsumers && !r.NoConsumerProtocol
	}
	return DirectMembers, hasClassicConsumers || g.isEmptyStreamsGroup()
}

// mayRelay reports whether a group without local members may be left to the upstream cluster, which would not
// keep it paused.
func (m *Machine) mayRelay(id string) bool {
	info := m.state.Info(id)
	return m.Mode(id) >= MirrorOffsets && m.Owner(id).Phase == Local && info.Members == 0 && !info.Controlled
}

// relayFromNowOn leaves a group to the upstream cluster because a join has found it in use there. A KIP-848
// group returns by itself only if the sidecars have owned it before.
func (m *Machine) relayFromNowOn(e *entry, reason Reason, g *UpstreamGroup) {
	if m.isUsed(e.id) && !m.cfg.RejectDirect {
		reason = DirectMembers
	}
	if !m.setOwner(e, Owner{Upstream, reason}) {
		return
	}

	switch {
	case g.Type == api.StreamsGroup:
		m.log(slog.LevelInfo, "classic consumer is joining an empty streams group, relaying its requests", e.id)
	case reason == DirectMembers:
		e.migration.failure = nil
		m.log(slog.LevelInfo, "group has members upstream, relaying its requests", e.id,
			"members", phrase.ShortList(g.Members, ", "),
			"hint", "the sidecars adopt the group once all its members connect through them")
	default:
		m.log(slog.LevelInfo, "group uses the consumer protocol upstream and stays there", e.id,
			"members", phrase.ShortList(g.Members, ", "),
			"hint", "once all its members connect through sidecars, migrate it with 'offset-sidecar adopt'")
	}
}

// readsUpstreamTopics is false for a group that has only ever consumed the local offsets topic.
func (m *Machine) readsUpstreamTopics(id string) bool {
	return m.isConsuming(id) || m.state.Lookup(group.ImportRecord, id) != nil
}

func (m *Machine) reportOtherType(e *entry, g *UpstreamGroup) {
	m.setTrouble(e, g.conflict()+"; mirroring is paused until that changes")
}

// reportOthers logs, once, who keeps the sidecars from serving a group.
func (m *Machine) reportOthers(e *entry) {
	o := &e.obstacle
	if o.reported {
		return
	}
	o.reported = true
	who := strings.Join(o.group.Members, ", ")
	if o.kind == otherSidecars {
		m.log(slog.LevelWarn, "group is claimed by other sidecars", e.id, "sidecars", who, "hint", o.group.shareHint())
		return
	}
	m.log(slog.LevelError, "group has members that bypass the sidecars", e.id, "members", who,
		"hint", "stop them or connect them to a sidecar; until they leave, the group's requests are rejected "+
			"so that no partition is assigned twice")
}

// shareHint returns the advice for a group that other sidecars have claimed. They may well be production's.
func (g *UpstreamGroup) shareHint() string {
	return fmt.Sprintf("workloads that share a group, such as a canary and its main workload, must share one sidecar "+
		"cluster: use 'offset-sidecar manifest --share-sidecars %[1]s', the label offset-sidecar/cluster: %[1]s with "+
		"Helm, or the same --cluster, --join and join token; otherwise choose another group.id. If those sidecars "+
		"were killed, their claim expires within %v", cmp.Or(g.OtherCluster, "NAME"), ClaimSession)
}

// rejectForOthers returns the retriable error for a request whose group has other members, or other sidecars.
func rejectForOthers(kind obstacleKind, g *UpstreamGroup, req kmsg.Request) Decision {
	who := phrase.ShortList(g.Members, ", ")
	p := group.Problem{
		Cause: "the group has members that bypass the sidecars and connect directly to the upstream cluster: " + who,
		Hint:  "stop them, or connect them to a sidecar",
	}
	if kind == otherSidecars {
		p.Cause = "the group is claimed by other sidecars: " + who
		p.Hint = g.shareHint()
	}

	code := api.TimeoutCode(req)
	if req.Key() == int16(kmsg.ConsumerGroupHeartbeat) {
		// After COORDINATOR_LOAD_IN_PROGRESS, librdkafka's retries share one request timeout, and it logs each expiry.
		code = kerr.CoordinatorNotAvailable.Code
	}
	return Decision{Verdict: Reject, Code: code, Reason: group.RejectUpstreamMembers, Problem: p}
}

// rejectOtherType returns Kafka's error for a consumer whose group is of another type upstream, and has the status show
// the refusal.
func (m *Machine) rejectOtherType(e *entry, join intent, g *UpstreamGroup) Decision {
	e.obstacle.becomeBlocked(otherType, g, m.now)
	e.obstacle.reported = true
	e.obstacle.askedAt = m.now
	m.advanceSoon(e)

	code := kerr.GroupIDNotFound.Code
	if join == toJoinClassic {
		code = kerr.InconsistentGroupProtocol.Code
	}

	problem := group.Problem{Cause: g.conflict(), Hint: "choose another group.id"}
	if g.Type == api.ConsumerGroup {
		problem.Hint = "stop them first, or choose another group.id; to migrate them one at a time, see " +
			phrase.NewCommand("adopt", "--check", e.id).Inline()
	}
	return Decision{Verdict: Reject, Code: code, Reason: group.RejectGroupType, Problem: problem}
}
