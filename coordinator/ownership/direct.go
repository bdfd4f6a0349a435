package ownership

import (
	"fmt"
	"log/slog"
	"slices"
	"time"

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
	Topics []string // Kafka neither expires nor deletes their offsets

	// These are nil for an exclusive claim.
	Partitions []int32  // how many of each topic it assigns to itself
	Protocols  []string // that it supports besides its own; it prefers the first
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
	if m.whyExclusive(e.id) != "" && len(e.claim.waiting) == 0 {
		return o
	}
	for _, topic := range o.Topics {
		_, partitions, _ := m.cfg.Topics.Topic(topic)
		o.Partitions = append(o.Partitions, partitions)
	}
	// A broker that takes the group over knows only the selected protocol, so that should be the members' own.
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
	switch protocolType, _, _ := m.state.Protocols(id); {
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

// whyNoHandover returns why the direct consumers that have joined a group must keep waiting, or "".
func (m *Machine) whyNoHandover(e *entry) string {
	switch info := m.state.Info(e.id); {
	case e.claim.classicOnly && info.ConsumerProtocol:
		return "its members use group.protocol=consumer, which the upstream cluster does not support"
	case e.obstacle.trouble != "":
		return e.obstacle.trouble
	case info.Controlled && !info.Paused:
		return "it is following a seek"
	case info.Members > 0 && m.now.Before(e.move.late.retryAt):
		return "these members did not give up their partitions in time: " + e.move.late.members
	}
	return m.whyExclusive(e.id)
}

func (m *Machine) heartbeatIntervalOf(e *entry) time.Duration {
	if !e.claim.offer.IsOpen() {
		return heartbeatInterval
	}
	return min(max(minHeartbeatInterval, time.Duration(m.claims.inPhase[held])*heartbeatPerClaim), heartbeatInterval)
}

// noteRebalance handles a heartbeat that shows that someone has joined or left. The claim remains valid.
func (m *Machine) noteRebalance(e *entry, a *Action) {
	m.finishCheck(e, a)
	e.claim.rebalancing = true
	if m.Owner(e.id).Phase == Local {
		m.invalidate(e)
	}
}

// handOverIfAwaited starts the handover of a Local group that direct consumers have joined. It returns the new owner.
func (m *Machine) handOverIfAwaited(e *entry, owner Owner) Owner {
	c := &e.claim
	if len(c.waiting) == 0 {
		e.move.late.attempts = 0
	}
	if len(c.waiting) == 0 || !c.isHeld() || e.sync.phase != known || m.lifecycle != running || m.whyNoHandover(e) != "" {
		return owner
	}
	next := Owner{Returning, DirectMembers}
	if owner.Transactional() {
		next.Reason = TransactionsAndMembers
	}
	if m.setOwner(e, next) {
		e.move.failure = nil
		m.log(slog.LevelInfo, "direct consumers have joined the group, handing it over", e.id,
			"members", phrase.ShortList(c.waiting, ", "),
			"hint", "the sidecars adopt the group again once all its members connect through them")
	}
	return m.Owner(e.id)
}

// A KIP-848 member that hangs must not stop the others, which it would not do on Kafka. So an automatic handover that
// waits too long for it is cancelled, and tried again later with twice the time. The member is never removed early,
// because it may only be slow. In a classic group, any rebalance would wait for the same member.
const (
	firstHandoverWait = 15 * time.Second
	handoverRetry     = time.Minute
)

// lateMembers describes the handovers that were cancelled for that reason.
type lateMembers struct {
	attempts int
	members  string // that the last one waited for
	retryAt  time.Time
}

// IsAutomaticHandover reports whether local members are being evicted because direct consumers have joined.
func (o Owner) IsAutomaticHandover() bool {
	return o.Phase == Returning && (o.Reason == DirectMembers || o.Reason == TransactionsAndMembers)
}

// postponeIfLate cancels the automatic handover of a KIP-848 group once its time is up.
func (m *Machine) postponeIfLate(e *entry) {
	late := &e.move.late
	wait := firstHandoverWait << min(late.attempts, 10)
	if !m.isDue(e, e.move.since.Add(wait)) || !m.keepLocal(e) {
		return
	}
	var names []string
	for member := range m.state.Readers(e.id) {
		names = append(names, member.String())
	}
	slices.Sort(names)
	*late = lateMembers{late.attempts + 1, phrase.ShortList(names, ", "), m.now.Add(handoverRetry)}
	m.log(slog.LevelWarn, "members have not given up their partitions, handover postponed", e.id,
		"members", late.members, "waited", wait, "retry_in", handoverRetry,
		"hint", "stop any that are stuck; until then, direct consumers get no partitions")
}
