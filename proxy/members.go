package proxy

import (
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The clientRegistry also lists the group members that have come through this sidecar, whichever coordinator has them.
const (
	maxOwnMembers    = 8192             // beyond that, a new member replaces an arbitrary one
	maxMemberBytes   = 1 << 10          // of the ids of a listed member, its group and its client
	keepMemberFor    = time.Minute      // after its client's last connection has closed
	maxMemberSilence = 30 * time.Minute // Kafka's longest session timeout, by default
)

// noteMember updates the list of members from a group request.
func (r *clientRegistry) noteMember(client clientKey, session core.Session, req kmsg.Request) {
	var key memberKey
	m := ownMember{client: client, session: session}
	var pollInterval time.Duration
	switch req := req.(type) {
	case *kmsg.OffsetCommitRequest:
		r.noteCommit(req)
	case *kmsg.TxnOffsetCommitRequest:
		r.noteTxnCommit(req)
	case *kmsg.JoinGroupRequest:
		pollInterval = millis(req.RebalanceTimeoutMillis)
		isStreams := func(p kmsg.JoinGroupRequestProtocol) bool { return p.Name == quirks.StreamsAssignor }
		key = memberKey{req.Group, req.MemberID}
		m.stays = req.InstanceID != nil || slices.ContainsFunc(req.Protocols, isStreams)
	case *kmsg.SyncGroupRequest:
		key, m.stays = memberKey{req.Group, req.MemberID}, req.InstanceID != nil
	case *kmsg.HeartbeatRequest:
		key, m.stays = memberKey{req.Group, req.MemberID}, req.InstanceID != nil
	case *kmsg.ConsumerGroupHeartbeatRequest:
		key, m.stays, m.kip848 = memberKey{req.Group, req.MemberID}, req.InstanceID != nil, true
		pollInterval = millis(req.RebalanceTimeoutMillis)
	}
	if key.id == "" && pollInterval > 0 { // a static member sends no other join
		r.update(client, func(s *clientState) { s.pollInterval = pollInterval })
	}
	if key.id == "" || len(key.group)+len(key.id)+len(client.id) > maxMemberBytes {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	old, known := r.members[key]
	// After a restart of the sidecar, only the client id shows Kafka Streams.
	m.heardAt, m.stays = time.Now(), m.stays || old.stays || quirks.IsStreamsClient(client.id)
	if m.memberProgress = old.memberProgress; !known {
		m.memberProgress = r.newProgress(client)
	}
	if session != old.session {
		r.supersede(key.group, &m)
	}
	if joins, _ := api.Joins(req); joins {
		m.pollInterval, m.polledAt, m.exit = pollInterval, m.heardAt, noExit
	} else if m.exit == superseded {
		m.exit = noExit
	}
	if !known && len(r.members) == maxOwnMembers {
		for other := range r.members {
			delete(r.members, other)
			break
		}
	}
	r.members[key] = m
}

// noteResponse marks the members that an answered request has removed. An unanswered one is dropped with its client.
func (r *clientRegistry) noteResponse(req kmsg.Request) {
	switch req := req.(type) {
	case *kmsg.ConsumerGroupHeartbeatRequest:
		if req.MemberEpoch < 0 {
			r.noteLeave(memberKey{req.Group, req.MemberID}, nil)
		}
	case *kmsg.LeaveGroupRequest:
		r.noteLeave(memberKey{req.Group, req.MemberID}, nil)
		for _, leaving := range req.Members {
			r.noteLeave(memberKey{req.Group, leaving.MemberID}, leaving.Reason)
		}
	}
}

func (r *clientRegistry) noteLeave(key memberKey, reason *string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if m, known := r.members[key]; known && !m.hasLeft() {
		m.exit, m.heardAt = exitFor(reason), time.Now()
		r.members[key] = m
	}
}

func (r *clientRegistry) forgetMember(key memberKey) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.members, key)
}

// disconnectMembers updates the list of members after a connection has closed. The caller holds mu.
func (r *clientRegistry) disconnectMembers(client clientKey, session core.Session, byClient bool, now time.Time) {
	for key, m := range r.members {
		if m.isOutdated(now) || m.hasLeft() && m.session == session {
			delete(r.members, key)
		} else if m.client == client {
			if m.session == session {
				m.session = core.Session{}
			}
			if r.clients[client] == nil {
				m.goneAt = now
			}
			m.cutOff = m.cutOff || !byClient
			r.members[key] = m
		}
	}
}

// abandonedMembers returns the members whose clients have closed all their connections, except those that mean to stay.
func (r *clientRegistry) abandonedMembers(now time.Time) map[memberKey]ownMember {
	r.mu.Lock()
	defer r.mu.Unlock()
	abandoned := map[memberKey]ownMember{}
	for key, m := range r.members {
		if r.clients[m.client] == nil && !m.cutOff && !m.stays && !m.hasLeft() && !m.isOutdated(now) {
			abandoned[key] = m
		}
	}
	return abandoned
}

// silences returns how long ago this sidecar last heard from each member.
func (r *clientRegistry) silences(now time.Time) core.Silences {
	r.mu.Lock()
	defer r.mu.Unlock()
	silences := core.Silences{}
	for key, m := range r.members {
		if !m.hasLeft() {
			silences[core.HashMember(key.group, key.id)] = now.Sub(m.heardAt)
		}
	}
	return silences
}
