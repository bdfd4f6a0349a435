package ownership

import (
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// An open claim lets direct consumers join the group upstream. They get none of the placeholder's partitions.
// Its next heartbeat shows the rebalance, a Read shows who is waiting, and the sidecars hand the group over. An
// exclusive claim makes Kafka reject them instead.

// The heartbeats of an open claim decide how long a direct consumer waits, so they are frequent while claims are few.
const (
	minHeartbeatInterval = 2 * time.Second
	heartbeatPerClaim    = 10 * time.Millisecond
)

// commonProtocols are the assignors of the usual clients. Kafka rejects a member that shares none with the placeholder.
var commonProtocols = []string{"range", "roundrobin", "cooperative-sticky", "sticky", "RoundRobinAssigner", "stream"}

const maxProtocols = 16 // in an Offer

// Offer is what the placeholder joins with.
type Offer struct {
	Topics     []string // Kafka neither expires nor deletes their offsets
	Partitions []int32  // how many of each topic it assigns to itself, so that Kafka's tools show a member for each
	Protocols  []string // that it supports besides its own; it prefers the first; nil for an exclusive claim
}

// IsOpen reports whether direct consumers can join.
func (o Offer) IsOpen() bool { return o.Protocols != nil }

func (o Offer) equal(other Offer) bool {
	return slices.Equal(o.Topics, other.Topics) && slices.Equal(o.Partitions, other.Partitions) &&
		slices.Equal(o.Protocols, other.Protocols)
}

// offer returns what a group's placeholder should have joined with. A claim stays open while anyone is waiting.
func (m *Machine) offer(e *entry) Offer {
	o := Offer{Topics: m.subscription(e)}
	for _, topic := range o.Topics {
		_, partitions, _ := m.cfg.Topics.Topic(topic)
		o.Partitions = append(o.Partitions, partitions)
	}

	if m.whyExclusive(e.id) != "" && !e.claim.hasWaitingConsumers() {
		return o
	}

	// A broker that becomes the coordinator knows only the selected protocol, so that should be the members' own.
	_, selected, supported := m.state.Protocols(e.id)
	for _, name := range slices.Concat([]string{selected}, e.claim.offer.Protocols, commonProtocols, supported) {
		if name != "" && !slices.Contains(o.Protocols, name) && len(o.Protocols) < maxProtocols {
			o.Protocols = append(o.Protocols, name)
		}
	}
	return o
}

// whyExclusive returns why a group is not handed over to direct consumers, or "".
func (m *Machine) whyExclusive(id string) string {
	protocolType, _, _ := m.state.Protocols(id)
	switch {
	case m.cfg.RejectDirect:
		return "--direct-consumers is reject"
	case m.Mode(id) < MirrorOffsets:
		return fmt.Sprintf("its offsets are not mirrored (--upstream-offsets %s)", m.Mode(id))
	case m.state.Info(id).Paused:
		return "it is paused"
	case protocolType != "" && protocolType != "consumer":
		return "its members are not consumers"
	}
	return ""
}

// whyParked returns why the direct consumers that have joined a group must keep waiting, or "".
func (m *Machine) whyParked(e *entry) string {
	why := m.whyNoHandover(e)
	if why == "" && e.migration.postponed.hasLateMembers() {
		return "these members did not give up their partitions in time: " + e.migration.postponed.lateNames()
	}
	return why
}

// whyNoHandover returns what prevents an automatic handover, apart from late members, or "".
func (m *Machine) whyNoHandover(e *entry) string {
	info := m.state.Info(e.id)
	switch {
	case e.claim.classicOnly && info.ConsumerProtocol:
		return "its members use group.protocol=consumer, which the upstream cluster does not support"
	case e.obstacle.trouble != "":
		return e.obstacle.trouble
	case info.Controlled && !info.Paused:
		return "it is following a seek"
	}
	return m.whyExclusive(e.id)
}

// heartbeatIntervalOf returns the pause between a placeholder's heartbeats. It is shorter for an open claim, whose
// heartbeat is what notices a direct consumer.
func (m *Machine) heartbeatIntervalOf(e *entry) time.Duration {
	if !e.claim.offer.IsOpen() {
		return heartbeatInterval
	}

	forAllClaims := time.Duration(m.claims.inPhase[held]) * heartbeatPerClaim
	return min(max(minHeartbeatInterval, forAllClaims), heartbeatInterval)
}

// noteRebalance handles a heartbeat that shows that someone has joined or left. The claim remains valid.
func (m *Machine) noteRebalance(e *entry, a *Action) {
	m.finishCheck(e, a)
	e.claim.rebalancing = true

	// A Read shows who it was. During a handover, that matters only if it may replace a member.
	phase := m.Owner(e.id).Phase
	if phase == Local || (phase == Returning && m.state.HasStaticMembers(e.id)) {
		m.invalidate(e)
	}
}

// replaceStaticMembers lets each direct consumer that has joined since the last Read replace the static member with its
// instance id, as it would on Kafka (KIP-345). If the disk is full, that member's session expires instead.
func (m *Machine) replaceStaticMembers(e *entry, g *UpstreamGroup) {
	var joined []string
	for member, instance := range g.WaitingInstances {
		if _, isKnown := e.claim.instances[member]; !isKnown {
			joined = append(joined, instance)
		}
	}
	if len(joined) == 0 {
		return
	}

	slices.Sort(joined)
	m.edit(func(ed group.Editor) { ed.RemoveInstances(e.id, joined) })
}

// wantsHandover reports whether direct consumers wait for a Local group, and only late members could prevent its
// handover.
func (m *Machine) wantsHandover(e *entry) bool {
	isAwaited := e.claim.hasWaitingConsumers() && e.claim.isHeld()
	return isAwaited && m.lifecycle == running && m.whyNoHandover(e) == ""
}

// handOverIfAwaited starts the handover of a Local group that direct consumers have joined. It returns the new owner.
func (m *Machine) handOverIfAwaited(e *entry) Owner {
	if !e.claim.hasWaitingConsumers() {
		e.migration.postponed.attempts = 0
	}

	switch {
	case e.migration.postponed.hasLateMembers():
		m.reviewLateMembers(e)
		m.fenceLateMembers(e)
	case e.sync.phase == known && m.wantsHandover(e):
		m.startHandover(e)
	}
	return m.Owner(e.id)
}

// startHandover starts an automatic handover, unless the disk is full.
func (m *Machine) startHandover(e *entry) {
	next := Owner{Returning, DirectMembers}
	if m.Owner(e.id).Transactional() {
		next.Reason = TransactionsAndMembers
	}

	e.migration.postponed.stopAsking()
	if !m.setOwner(e, next) {
		return
	}

	e.migration.failure = nil
	m.log(slog.LevelInfo, "direct consumers have joined the group, handing it over", e.id,
		"members", phrase.ShortList(e.claim.waiting, ", "),
		"hint", "the sidecars adopt the group again once all its members connect through them")
}

// IsAutomaticHandover reports whether local members are being evicted because direct consumers have joined.
func (o Owner) IsAutomaticHandover() bool {
	return o.Phase == Returning && (o.Reason == DirectMembers || o.Reason == TransactionsAndMembers)
}
