package group

import (
	"hash/fnv"
	"iter"
	"slices"
	"time"
)

// Unlike Kafka: a failover does not restart the members' sessions. The new active sidecar counts each session from when
// the previous one, or the member's own sidecar, last heard from the member. Without a report from the previous one,
// every session starts in full.

const (
	silentAfter      = 4 * time.Second // longer than the default heartbeat intervals
	maxSilentMembers = 1000            // in one report; the others count as just heard from
	failoverMargin   = 3 * time.Second // for the other sidecars to connect to the new active one
)

// MemberHash identifies a member of a group in messages between sidecars.
type MemberHash uint64

// HashMember returns a member's MemberHash. It must never change, because sidecars of different versions have to agree.
func HashMember(group, member string) MemberHash {
	h := fnv.New64a()
	_, _ = h.Write([]byte(group + "\x00" + member))
	return MemberHash(h.Sum64())
}

// Silences holds how long ago members were last heard from. It has no times of day, so clocks need not agree.
type Silences map[MemberHash]time.Duration

// memberSession is the session of a member that is expected to send heartbeats.
type memberSession struct {
	*timer
	group, member string
	instance      *string
	history       *connectionHistory
}

func (m memberSession) hash() MemberHash { return HashMember(m.group, m.member) }

// wasHeard reports whether the member has sent a request since the activation.
func (m memberSession) wasHeard() bool { return len(m.history.connections) > 0 }

// memberSessions iterates over the sessions of all members, except those that wait for a response.
func (s *State) memberSessions() iter.Seq[memberSession] {
	return func(yield func(memberSession) bool) {
		for t := range s.timers.all {
			switch m := t.handler.(type) {
			case *member:
				parked := m.join.isParked() || m.sync.isParked()
				if !parked && !yield(memberSession{t, m.group.group.id, m.id, m.instance, &m.connectionHistory}) {
					return
				}
			case *consumerMember:
				if !yield(memberSession{t, m.owner.group.id, m.id, m.instance, &m.connectionHistory}) {
					return
				}
			}
		}
	}
}

// SilentMembers returns the members that have not been heard from for a few seconds, or not in this activation.
func (s *State) SilentMembers(now time.Time) Silences {
	silent := Silences{}
	for m := range s.memberSessions() {
		if d := m.timeout - m.at.Sub(now); (d >= silentAfter || !m.wasHeard()) && len(silent) < maxSilentMembers {
			silent[m.hash()] = d
		}
	}
	return silent
}

// InheritSessions shortens the sessions that Activate has just started. silent is what SilentMembers returned in the
// previous active sidecar at reportedAt. That sidecar may have heard from the other members until lostAt.
//
// Clients back off while there is no coordinator, so every member gets at least as long as the failover took.
func (s *State) InheritSessions(now time.Time, silent Silences, reportedAt, lostAt time.Time) {
	least := max(0, now.Sub(lostAt)) + failoverMargin
	s.reconnectBy = now.Add(least)
	for _, m := range slices.Collect(s.memberSessions()) {
		silence := now.Sub(lostAt)
		if d, listed := silent[m.hash()]; listed {
			silence = now.Sub(reportedAt) + d
		}
		s.timers.move(m.timer, now.Add(min(max(m.timeout-silence, least), m.timeout)))
	}
}

// ExtendSessions counts the members' sessions from when their own sidecar last heard from them, if that is later.
func (s *State) ExtendSessions(now time.Time, heard Silences) {
	for m := range s.memberSessions() {
		d, listed := heard[m.hash()]
		if !listed {
			continue
		}

		m.history.isReported = true
		if m.timeout-d > m.at.Sub(now) {
			m.at = now.Add(m.timeout - d)
		}
	}
}
