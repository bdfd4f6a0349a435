package proxy

import (
	"time"

	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const maxFirstOffsets = 32 // per member

// memberProgress is what the liveness probe needs to know about a member. Only its own sidecar sees this in every kind
// of group, and across failovers.
type memberProgress struct {
	pollInterval time.Duration // max.poll.interval.ms, or 0 if unknown
	polledAt     time.Time     // its last join or commit
	firstOffsets map[committedPartition]int64
	advanced     bool // past one of firstOffsets, which is then dropped
	librdkafka   bool
	exit         memberExit
}

type committedPartition struct {
	topicPartition
	topicID [16]byte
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

// noteCommit records a member's commit.
func (r *clientRegistry) noteCommit(req *kmsg.OffsetCommitRequest) {
	r.mu.Lock()
	defer r.mu.Unlock()
	m := r.members[memberKey{req.Group, req.MemberID}].memberProgress
	if m == nil || m.hasLeft() {
		return
	}
	if m.polledAt = time.Now(); m.advanced {
		return
	}
	if m.firstOffsets == nil {
		m.firstOffsets = map[committedPartition]int64{}
	}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			at := committedPartition{topicPartition{t.Topic, p.Partition}, t.TopicID}
			if first, known := m.firstOffsets[at]; known && p.Offset > first {
				m.advanced, m.firstOffsets = true, nil
				return
			} else if !known && len(m.firstOffsets) < maxFirstOffsets && len(t.Topic) <= maxMemberBytes/4 {
				m.firstOffsets[at] = p.Offset
			}
		}
	}
}

// newProgress returns the progress of a new member id, which continues that of earlier ids on the same connection. The
// caller holds mu.
func (r *clientRegistry) newProgress(group string, client clientKey, session core.Session) *memberProgress {
	next := &memberProgress{polledAt: time.Now()}
	if c := r.clients[client]; c != nil {
		next.pollInterval, next.librdkafka = c.pollInterval, c.librdkafka
	}
	for key, m := range r.members {
		if m.session != session || key.group != group {
			continue
		}
		if next.advanced = next.advanced || m.advanced; m.hasLeft() {
			delete(r.members, key)
		} else {
			m.exit = superseded
		}
	}
	return next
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
		c := core.ConnectedMember{ID: key.id, Committed: m.advanced || m.firstOffsets != nil, Advanced: m.advanced,
			PolledAt: m.polledAt, Finished: m.exit == superseded || m.exit == leftInOrder}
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
