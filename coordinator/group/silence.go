package group

import (
	"hash/fnv"
	"iter"
	"slices"
	"time"
)

// Unlike Kafka: a failover does not restart the members' sessions. The new active sidecar counts each session from when
// the previous one, or the member's own sidecar, last heard from the member. Without a report from the previous one,
// as after a restart of all sidecars, it counts from the group's last commit.

const (
	silentAfter      = 4 * time.Second  // longer than the default heartbeat intervals
	maxSilentMembers = 1000             // in one report; the others count as just heard from
	failoverMargin   = 3 * time.Second  // for the other sidecars to connect to the new active one
	reconnectTime    = 15 * time.Second // after a restart; librdkafka's longest backoff, plus a heartbeat interval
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
	isStatic      bool
	heard         bool // since the activation
}

func (m memberSession) hash() MemberHash { return HashMember(m.group, m.member) }

// memberSessions iterates over the sessions of all members, except those that wait for a response.
func (s *State) memberSessions() iter.Seq[memberSession] {
	return func(yield func(memberSession) bool) {
		for t := range s.timers.all {
			switch m := t.handler.(type) {
			case *member:
				parked := m.join.isParked() || m.sync.isParked()
				if !parked && !yield(memberSession{t, m.group.group.id, m.id, m.instance != nil, len(m.connections) > 0}) {
					return
				}
			case *consumerMember:
				if !yield(memberSession{t, m.owner.group.id, m.id, m.instance != nil, len(m.connections) > 0}) {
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
		if d := m.timeout - m.at.Sub(now); (d >= silentAfter || !m.heard) && len(silent) < maxSilentMembers {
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
	for _, m := range slices.Collect(s.memberSessions()) {
		silence := now.Sub(lostAt)
		if d, listed := silent[m.hash()]; listed {
			silence = now.Sub(reportedAt) + d
		}
		s.timers.move(m.timer, now.Add(min(max(m.timeout-silence, least), m.timeout)))
	}
}

// EstimateSessions is InheritSessions without a report. If the members have died with the sidecars, their successors
// would otherwise wait for a whole session, however long the outage was.
//
// A member may have been heard from long after the last commit, so each gets time to reconnect, and a third of its
// session, which is the longest heartbeat interval that Kafka recommends. Nobody waits for a static member.
func (s *State) EstimateSessions(now time.Time) {
	lastCommits := map[string]time.Time{}
	for _, m := range slices.Collect(s.memberSessions()) {
		if m.isStatic {
			continue
		}
		if _, isKnown := lastCommits[m.group]; !isKnown {
			lastCommits[m.group] = s.groups[m.group].lastCommit()
		}

		remaining := max(m.timeout-now.Sub(lastCommits[m.group]), reconnectTime, m.timeout/3)
		s.timers.move(m.timer, now.Add(min(remaining, m.timeout)))
	}
}

// lastCommit returns the time of the group's newest offset, or the Unix epoch if it has none.
func (g *group) lastCommit() time.Time {
	var newest int64
	for t := range g.allTopics() {
		for p := range t.all() {
			if c, ok := decodeOffset(p.value); ok {
				newest = max(newest, c.committedAt)
			}
		}
	}
	return time.UnixMilli(newest)
}

// ExtendSessions counts the members' sessions from when their own sidecar last heard from them, if that is later.
func (s *State) ExtendSessions(now time.Time, heard Silences) {
	for m := range s.memberSessions() {
		if d, listed := heard[m.hash()]; listed && m.timeout-d > m.at.Sub(now) {
			m.at = now.Add(m.timeout - d)
		}
	}
}
