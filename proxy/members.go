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

// memberFacts is what a join, sync or heartbeat shows about its sender.
type memberFacts struct {
	key          memberKey
	pollInterval time.Duration // 0 if the request has none
	keepsPlace   bool
	kip848       bool
}

// memberFactsOf returns the facts in a request. They are empty unless it is a consumer's join, sync or heartbeat.
func memberFactsOf(req kmsg.Request) memberFacts {
	switch req := req.(type) {
	case *kmsg.JoinGroupRequest:
		isStreams := func(p kmsg.JoinGroupRequestProtocol) bool { return p.Name == quirks.StreamsAssignor }
		return memberFacts{
			key:          memberKey{req.Group, req.MemberID},
			pollInterval: millis(req.RebalanceTimeoutMillis),
			keepsPlace:   req.InstanceID != nil || slices.ContainsFunc(req.Protocols, isStreams),
		}
	case *kmsg.SyncGroupRequest:
		return memberFacts{key: memberKey{req.Group, req.MemberID}, keepsPlace: req.InstanceID != nil}
	case *kmsg.HeartbeatRequest:
		return memberFacts{key: memberKey{req.Group, req.MemberID}, keepsPlace: req.InstanceID != nil}
	case *kmsg.ConsumerGroupHeartbeatRequest:
		return memberFacts{
			key:          memberKey{req.Group, req.MemberID},
			pollInterval: millis(req.RebalanceTimeoutMillis),
			keepsPlace:   req.InstanceID != nil,
			kip848:       true,
		}
	}
	return memberFacts{}
}

// noteMember updates the list of members from a group request.
func (r *clientRegistry) noteMember(client clientKey, session core.Session, req kmsg.Request) {
	switch commit := req.(type) {
	case *kmsg.OffsetCommitRequest:
		r.noteCommit(commit)
	case *kmsg.TxnOffsetCommitRequest:
		r.noteTxnCommit(commit)
	default:
		r.noteMembership(client, session, req)
	}
}

// noteMembership lists the sender of a join, sync or heartbeat, and ignores other requests.
func (r *clientRegistry) noteMembership(client clientKey, session core.Session, req kmsg.Request) {
	facts := memberFactsOf(req)
	key := facts.key
	if key.id == "" {
		// A static member's only join has no member id, so its poll interval is kept with the client until it has one.
		if facts.pollInterval > 0 {
			r.update(client, func(s *clientState) { s.pollInterval = facts.pollInterval })
		}

		return
	}
	if len(key.group)+len(key.id)+len(client.id) > maxMemberBytes {
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	old, known := r.members[key]
	m := ownMember{
		client:         client,
		session:        session,
		heardAt:        time.Now(),
		kip848:         facts.kip848,
		memberProgress: old.memberProgress,

		// Not every request shows this. After a restart of the sidecar, only the client id shows Kafka Streams.
		keepsPlace: facts.keepsPlace || old.keepsPlace || quirks.IsStreamsClient(client.id),
	}
	if !known {
		m.memberProgress = r.newProgress(client)
	}
	if session != old.session {
		r.continueEarlierIDs(key.group, &m)
	}

	if joins, _ := api.Joins(req); joins {
		m.markJoined(facts.pollInterval, m.heardAt)
	} else {
		m.markInUse()
	}

	if !known && len(r.members) == maxOwnMembers {
		deleteArbitrary(r.members)
	}
	r.members[key] = m
}

// deleteArbitrary removes one entry from a map that has reached its limit.
func deleteArbitrary[K comparable, V any](entries map[K]V) {
	for key := range entries {
		delete(entries, key)
		return
	}
}

// noteResponse marks the members that a request has removed, now that it has its response. Sending a leave is not
// enough: a queued request is dropped when its client disconnects, and the sidecar must then leave for the member.
func (r *clientRegistry) noteResponse(req kmsg.Request) {
	switch req := req.(type) {
	case *kmsg.ConsumerGroupHeartbeatRequest:
		if req.MemberEpoch < 0 {
			r.noteLeave(memberKey{req.Group, req.MemberID}, nil)
		}
	case *kmsg.LeaveGroupRequest:
		// Up to v2 the request names one member, and later versions have a list.
		r.noteLeave(memberKey{req.Group, req.MemberID}, nil)
		for _, leaving := range req.Members {
			r.noteLeave(memberKey{req.Group, leaving.MemberID}, leaving.Reason)
		}
	}
}

// noteLeave marks a member as having left. Only its first leave counts, since that has the real reason and time.
func (r *clientRegistry) noteLeave(key memberKey, reason *string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if m, known := r.members[key]; known && !m.hasLeft() {
		m.noteLeave(reason, time.Now())
		r.members[key] = m
	}
}

func (r *clientRegistry) forgetMember(key memberKey) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.members, key)
}

// disconnectMembers updates the list of members after one of client's connections has closed, and prunes it. The caller
// holds mu.
func (r *clientRegistry) disconnectMembers(client clientKey, d disconnect) {
	for key, m := range r.members {
		// A member that has left stays listed only while it is connected, for the liveness probe.
		hasLeftAndClosed := m.hasLeft() && m.session == d.session

		switch {
		case hasLeftAndClosed || m.isOutdated(d.at):
			delete(r.members, key)
		case m.client == client:
			m.noteDisconnect(d)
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
		if r.clients[m.client] == nil && m.needsLeave(now) {
			abandoned[key] = m
		}
	}
	return abandoned
}

// silences returns how long ago this sidecar last heard from each member that is connected to it.
func (r *clientRegistry) silences(now time.Time) core.Silences {
	r.mu.Lock()
	defer r.mu.Unlock()
	silences := core.Silences{}
	for key, m := range r.members {
		if !m.hasLeft() && m.isConnected() {
			silences[core.HashMember(key.group, key.id)] = now.Sub(m.heardAt)
		}
	}
	return silences
}

// Members returns the current and former members that are connected to this sidecar, by group.
func (p *Proxy) Members() map[string][]core.ConnectedMember { return p.clients.connectedMembers() }

func (r *clientRegistry) connectedMembers() map[string][]core.ConnectedMember {
	r.mu.Lock()
	defer r.mu.Unlock()

	byGroup := map[string][]core.ConnectedMember{}
	for key, m := range r.members {
		if m.isConnected() {
			byGroup[key.group] = append(byGroup[key.group], m.describe(key.id))
		}
	}
	return byGroup
}

// membersFor returns the clients of a group's members for which a client may fetch. Usually that is the client itself, or
// none. But brod joins under one client id, and fetches under another. So a client that is in no group may fetch for each
// member on its host whose own client id has no connection but the one to the coordinator.
func (r *clientRegistry) membersFor(client clientKey, group string) []clientKey {
	members := r.clientsOf(group)
	if slices.Contains(members, client) {
		return []clientKey{client}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if own := r.clients[client]; own != nil && own.memberConns > 0 {
		return nil
	}
	return slices.DeleteFunc(members, func(member clientKey) bool {
		state := r.clients[member]
		return member.host != client.host || state == nil || state.otherConns > 0
	})
}

// membersFunc returns membersFor with a cache, for one request or report.
func (r *clientRegistry) membersFunc() membersFunc {
	type query struct {
		client clientKey
		group  string
	}
	known := map[query][]clientKey{}
	return func(client clientKey, group string) []clientKey {
		members, isKnown := known[query{client, group}]
		if !isKnown {
			members = r.membersFor(client, group)
			known[query{client, group}] = members
		}
		return members
	}
}

// clientsOf returns the client of each member that a group has, or may have, in this pod.
func (r *clientRegistry) clientsOf(group string) (clients []clientKey) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	for key, m := range r.members {
		if key.group == group && !m.hasLeft() && !m.isOutdated(now) {
			clients = append(clients, m.client)
		}
	}
	return clients
}
