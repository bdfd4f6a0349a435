package proxy

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
)

// memberProgress is what the liveness probe needs to know about a member. Only its own sidecar sees this in every kind
// of group, and across failovers. It is guarded by clientRegistry.mu.
type memberProgress struct {
	pollInterval time.Duration // max.poll.interval.ms, or 0 if unknown
	polledAt     time.Time     // its last join or commit
	consumer     *consumerProgress
	librdkafka   bool
	exit         memberExit
}

// memberExit is how a member id has gone out of use.
type memberExit uint8

const (
	noExit          memberExit = iota
	replacedByNewID            // its connection has since used another id in the group
	leftInOrder
	leftWithoutReason
	leftOnPollTimeout
)

func (m *memberProgress) hasLeft() bool { return m.exit != noExit && m.exit != replacedByNewID }

// markJoined records a join, which puts the member id back in use whatever came before.
func (m *memberProgress) markJoined(pollInterval time.Duration, now time.Time) {
	m.pollInterval = pollInterval
	m.polledAt = now
	m.exit = noExit
}

// markPolled records a sign that the member's application is running.
func (m *memberProgress) markPolled(now time.Time) { m.polledAt = now }

// markReplaced records that the member's connection has used another id in the group.
func (m *memberProgress) markReplaced() { m.exit = replacedByNewID }

// markInUse records a sync or heartbeat, which shows that the id was not replaced after all. It does not undo a leave.
func (m *memberProgress) markInUse() {
	if m.exit == replacedByNewID {
		m.exit = noExit
	}
}

// markLeft records a leave with the reason that the client gave, if any.
func (m *memberProgress) markLeft(reason *string) {
	switch {
	case reason == nil || *reason == "":
		m.exit = leftWithoutReason
	case quirks.IsPollTimeout(*reason):
		m.exit = leftOnPollTimeout
	default:
		m.exit = leftInOrder
	}
}

// inherit makes the member id share the consumer of an earlier one, and keeps the later of their advances.
func (m *memberProgress) inherit(earlier *memberProgress) {
	earlier.consumer.keepLaterAdvance(m.consumer)
	m.consumer = earlier.consumer
}

// newProgress returns the progress of a new member id. The caller holds mu.
func (r *clientRegistry) newProgress(client clientKey) *memberProgress {
	r.lastConsumerID++
	next := &memberProgress{
		polledAt: time.Now(),
		consumer: &consumerProgress{id: r.lastConsumerID, offsets: map[uint64]int64{}},
	}
	if c := r.clients[client]; c != nil {
		next.pollInterval = c.pollInterval
		next.librdkafka = c.librdkafka
	}
	return next
}

// continueEarlierIDs lets a member id continue the progress of the group's earlier ids on its connection. That need not
// be its first connection: franz-go joins on one, and sends heartbeats on another. The caller holds mu.
func (r *clientRegistry) continueEarlierIDs(group string, next *ownMember) {
	for key, earlier := range r.members {
		if earlier.session != next.session || key.group != group {
			continue
		}

		next.inherit(earlier.memberProgress)
		if earlier.hasLeft() {
			delete(r.members, key)
		} else {
			earlier.markReplaced()
		}
	}
}
