package proxy

import (
	"time"

	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
)

// memberProgress is what the liveness probe needs to know about a member. Only its own sidecar sees this in every kind
// of group, and across failovers.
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
	noExit     memberExit = iota
	superseded            // its connection has since used another id in the group
	leftInOrder
	leftWithoutReason
	leftOnPollTimeout
)

func exitFor(reason *string) memberExit {
	switch {
	case reason == nil || *reason == "":
		return leftWithoutReason
	case quirks.IsPollTimeout(*reason):
		return leftOnPollTimeout
	}
	return leftInOrder
}

func (m *memberProgress) hasLeft() bool { return m.exit >= leftInOrder }

// newProgress returns the progress of a new member id. The caller holds mu.
func (r *clientRegistry) newProgress(client clientKey) *memberProgress {
	r.lastConsumerID++
	next := &memberProgress{
		polledAt: time.Now(),
		consumer: &consumerProgress{id: r.lastConsumerID, offsets: map[uint64]int64{}},
	}
	if c := r.clients[client]; c != nil {
		next.pollInterval, next.librdkafka = c.pollInterval, c.librdkafka
	}
	return next
}

// supersede lets a member id continue the progress of the group's earlier ids on its connection. That need not be its
// first connection: franz-go joins on one, and sends heartbeats on another. The caller holds mu.
func (r *clientRegistry) supersede(group string, next *ownMember) {
	for key, earlier := range r.members {
		if earlier.session != next.session || key.group != group {
			continue
		}

		if next.consumer.advancedAt.After(earlier.consumer.advancedAt) {
			earlier.consumer.advancedAt = next.consumer.advancedAt
		}
		next.consumer = earlier.consumer

		if earlier.hasLeft() {
			delete(r.members, key)
		} else {
			earlier.exit = superseded
		}
	}
}

// Members returns the current and former members that are connected to this sidecar, by group.
func (p *Proxy) Members() map[string][]core.ConnectedMember { return p.clients.connectedMembers() }

func (r *clientRegistry) connectedMembers() map[string][]core.ConnectedMember {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := map[string][]core.ConnectedMember{}
	for key, m := range r.members {
		if m.session == (core.Session{}) {
			continue
		}
		c := core.ConnectedMember{
			ID:         key.id,
			Consumer:   m.consumer.id,
			PolledAt:   m.polledAt,
			Committed:  len(m.consumer.offsets) > 0,
			AdvancedAt: m.consumer.advancedAt,
			Finished:   m.exit == superseded || m.exit == leftInOrder,
			Closed:     m.exit == leftInOrder,
		}
		// Silence can also be an orderly close: a static member does not leave, and after an unsubscribe librdkafka
		// leaves only when it is polled again.
		if m.exit == leftWithoutReason || m.exit == noExit && (m.stays || m.librdkafka) {
			slack := quirks.AutoCommitDelay
			if m.exit == noExit {
				slack *= 2 // its last heartbeat came before it stopped
			}
			c.Finished = m.pollInterval == 0 || m.heardAt.Sub(m.polledAt) < m.pollInterval-slack
			c.DoubtfulAfter = m.heardAt.Add(-m.pollInterval / 6)
		}
		all[key.group] = append(all[key.group], c)
	}
	return all
}
