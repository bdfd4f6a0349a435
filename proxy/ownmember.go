package proxy

import (
	"time"

	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
)

type memberKey struct{ group, id string }

// ownMember is what this sidecar has seen of a member. It is guarded by clientRegistry.mu. Each join, sync or heartbeat
// replaces it, and only keepsPlace and the progress carry over.
type ownMember struct {
	client     clientKey
	session    core.Session // of its last request; zero once that connection has closed
	heardAt    time.Time
	goneAt     time.Time // when its client's last connection closed; zero if that has not happened since heardAt
	cutOff     bool      // since heardAt, the sidecar has closed one of its client's connections
	keepsPlace bool      // it is static or part of Kafka Streams, and so means to keep its place when it exits
	kip848     bool
	*memberProgress
}

// noteLeave records that a coordinator has responded to the member's leave.
func (m *ownMember) noteLeave(reason *string, now time.Time) {
	m.markLeft(reason)
	m.heardAt = now
}

// disconnect describes the end of one of a client's connections.
type disconnect struct {
	session  core.Session
	at       time.Time
	byClient bool // otherwise the sidecar has closed it
	wasLast  bool // the client has no other connection
}

// noteDisconnect records that a connection of the member's client has closed.
func (m *ownMember) noteDisconnect(d disconnect) {
	if m.session == d.session {
		m.session = core.Session{}
	}
	if d.wasLast {
		m.goneAt = d.at
	}
	if !d.byClient {
		m.cutOff = true
	}
}

// isConnected reports whether the connection of the member's last request is still open.
func (m *ownMember) isConnected() bool { return m.session != core.Session{} }

// isOutdated reports whether the member has been silent, or its client gone, for so long that it can be forgotten.
func (m *ownMember) isOutdated(now time.Time) bool {
	if now.Sub(m.heardAt) > maxMemberSilence {
		return true
	}
	return !m.goneAt.IsZero() && now.Sub(m.goneAt) > keepMemberFor
}

// needsLeave reports whether a stopping sidecar should leave the group for the member, given that its client has no
// connection.
func (m *ownMember) needsLeave(now time.Time) bool {
	// A client that the sidecar has disconnected may be alive, and about to reconnect.
	if m.cutOff {
		return false
	}
	return !m.keepsPlace && !m.hasLeft() && !m.isOutdated(now)
}

// describe returns what the liveness probe needs to tell a member that hangs from one that has stopped on purpose.
func (m *ownMember) describe(id string) core.ConnectedMember {
	described := core.ConnectedMember{
		ID:         id,
		Consumer:   m.consumer.id,
		PolledAt:   m.polledAt,
		Committed:  len(m.consumer.offsets) > 0,
		AdvancedAt: m.consumer.advancedAt,
		Finished:   m.exit == replacedByNewID || m.exit == leftInOrder,
		Closed:     m.exit == leftInOrder,
	}
	if m.isExitAmbiguous() {
		described.Finished = !m.mayHaveMissedPoll()

		// It has hung only if records were waiting well before it fell silent.
		described.DoubtfulAfter = m.heardAt.Add(-m.pollInterval / 6)
	}
	return described
}

// isExitAmbiguous reports whether an orderly close and a poll timeout of this member would look the same.
func (m *ownMember) isExitAmbiguous() bool {
	if m.exit == noExit {
		// Silence can also be an orderly close: a static member does not leave, and after an unsubscribe librdkafka
		// leaves only when it is polled again.
		return m.keepsPlace || m.librdkafka
	}
	return m.exit == leftWithoutReason
}

// mayHaveMissedPoll reports whether about max.poll.interval.ms passed between the last sign of a poll and the member's
// last request. It returns false if that interval is unknown.
func (m *ownMember) mayHaveMissedPoll() bool {
	if m.pollInterval == 0 {
		return false
	}

	// A commit comes some time after its poll. Without a leave, the last request also came some time before the end.
	slack := quirks.AutoCommitDelay
	if m.exit == noExit {
		slack *= 2
	}
	return m.heardAt.Sub(m.polledAt) >= m.pollInterval-slack
}
