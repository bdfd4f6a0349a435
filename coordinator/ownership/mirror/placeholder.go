package mirror

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A consumer that joined a group upstream would get the same partitions as the members in the sidecars. So the upstream
// group has a member of ours, the placeholder. It is a static member (KIP-345), so the next active sidecar can take it
// over at once, which fences the previous one.
//
// An exclusive placeholder offers only a protocol that no client has. Kafka then rejects other members
// (INCONSISTENT_GROUP_PROTOCOL, or GROUP_ID_NOT_FOUND with KIP-848). An open one also offers theirs, and keeps all
// partitions: Kafka parks a classic member until the placeholder rejoins or leaves, and a KIP-848 member until it
// gives partitions up. If it does rejoin, it leads the rebalance and assigns the others nothing.

// parkTimeout is the rebalance timeout of an open placeholder. It is twice the time that clients allow between polls.
const parkTimeout = 10 * time.Minute

// bridgeSuffix ends the group.instance.id of a second placeholder, which 0.3.0 adds for a moment after a failover.
// If one is left over, the next join waits for it to expire.
const bridgeSuffix = "+bridge"

const protocolType = "consumer"

// Instance returns the placeholder's group.instance.id, which is also the name of its protocol.
func (m *Mirror) Instance() string { return lookup.PlaceholderPrefix + m.Config.Cluster }

// Subscription returns an exclusive placeholder's join metadata. Its user data is the id of its sidecar cluster.
//
// The header promises a field of version 1 that is missing. Kafka reads only the topics while the group is classic
// (ClassicGroup.computeSubscribedTopics). But it cannot convert the group to KIP-848, which would let others in
// (ConsumerGroup.fromClassicGroup).
func Subscription(topics []string, clusterID string) []byte {
	b := (&kmsg.ConsumerMemberMetadata{Topics: topics, UserData: []byte(clusterID)}).AppendTo(nil)
	binary.BigEndian.PutUint16(b, 1)
	return b
}

// clusterIDOf returns the cluster id in a Subscription. The placeholders of older versions have none.
func clusterIDOf(subscription []byte) string {
	var s kmsg.ConsumerMemberMetadata
	if len(subscription) < 2 || s.ReadFrom(append([]byte{0, 0}, subscription[2:]...)) != nil {
		return ""
	}
	return string(s.UserData)
}

// claim adds the placeholder to a group, takes it over, or rejoins. That can take two joins: one that the group
// accepts as it is, and one with the offer alone.
func (m *Mirror) claim(ctx context.Context, a *ownership.Action, r *ownership.Result) error {
	preferred, isFirst := m.Instance(), a.Claim.MemberID == "" && a.Predecessor == ""
	if a.Offer.IsOpen() {
		preferred = a.Offer.Protocols[0]
	}
	req := m.joinRequest(a.Group, a.Claim.MemberID, a.Offer, cmp.Or(a.Protocol, preferred))
	if isFirst {
		req = m.firstJoinRequest(a.Group, a.Offer)
	}
	joined, err := m.join(ctx, req)
	if err != nil {
		return err
	}
	converted := joined.LeaderID == "" // a KIP-848 group has no leader
	if len(req.Protocols) > 1 && !converted && joined.LeaderID != joined.MemberID && joined.LeaderID != a.Predecessor {
		// Others were there first, and the claim fails as an exclusive one would.
		return cmp.Or(m.leave(ctx, a.Group, ownership.Claim{MemberID: joined.MemberID}), error(kerr.InconsistentGroupProtocol))
	}
	rebalanced := len(joined.Members) > 0 // otherwise Kafka has kept the old subscription and assignment
	if rebalanced && a.Claim.MemberID == "" && a.Predecessor != "" {
		// Redpanda always lists the members to a leader. After a rebalance, the group would not be stable before our sync.
		g, err := lookup.DescribeClassic(ctx, m.upstream, a.Group, false)
		if err != nil {
			return err
		}
		rebalanced = g.State != "Stable"
	}
	r.Shared = a.Shared && !rebalanced || converted || len(joined.Members) > 1
	r.TookOver = a.Predecessor != "" && (!rebalanced || r.Shared)
	outdated := !r.Shared && (!rebalanced || *joined.Protocol != preferred)
	if outdated || isFirst && a.Offer.IsOpen() {
		if joined, err = m.join(ctx, m.joinRequest(a.Group, joined.MemberID, a.Offer, preferred)); err != nil {
			return err
		}
		r.Shared = len(joined.Members) != 1
	}
	r.Protocol = *joined.Protocol
	r.Claim, err = m.sync(ctx, a.Group, joined, a.Offer)
	return err
}

// firstJoinRequest is joinRequest for an empty group. Until the placeholder has the partitions, it keeps KIP-848
// members out. Classic ones may join, but do not extend Kafka's initial delay.
func (m *Mirror) firstJoinRequest(id string, offer ownership.Offer) *kmsg.JoinGroupRequest {
	req := m.joinRequest(id, "", offer, m.Instance())
	if offer.IsOpen() {
		req.Protocols[0].Metadata = Subscription(offer.Topics, m.Config.ClusterID())
		req.RebalanceTimeoutMillis = int32(initialRebalanceDelay.Milliseconds())
	}
	return req
}

// joinRequest returns the placeholder's JoinGroup request. Without other members, Kafka selects first as the protocol.
func (m *Mirror) joinRequest(id, member string, offer ownership.Offer, first string) *kmsg.JoinGroupRequest {
	req := kmsg.NewPtrJoinGroupRequest()
	req.Group, req.MemberID, req.InstanceID, req.ProtocolType = id, member, new(m.Instance()), protocolType
	req.SessionTimeoutMillis = int32(ownership.ClaimSession.Milliseconds())
	req.RebalanceTimeoutMillis = req.SessionTimeoutMillis
	own := Subscription(offer.Topics, m.Config.ClusterID())
	if offer.IsOpen() {
		s := kmsg.ConsumerMemberMetadata{Version: 1, Topics: offer.Topics, UserData: []byte(m.Config.ClusterID())}
		for _, t := range assignment(offer).Topics { // a KIP-848 group takes away those that it does not list
			s.OwnedPartitions = append(s.OwnedPartitions, kmsg.ConsumerMemberMetadataOwnedPartition(t))
		}
		own, req.RebalanceTimeoutMillis = s.AppendTo(nil), int32(parkTimeout.Milliseconds())
	}
	req.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: first, Metadata: own}}
	plain := (&kmsg.ConsumerMemberMetadata{Topics: offer.Topics}).AppendTo(nil)
	for _, name := range append([]string{m.Instance()}, offer.Protocols...) {
		// A protocol that is listed twice hangs the group.
		if !slices.ContainsFunc(req.Protocols, func(p kmsg.JoinGroupRequestProtocol) bool { return p.Name == name }) {
			req.Protocols = append(req.Protocols, kmsg.JoinGroupRequestProtocol{Name: name, Metadata: plain})
		}
	}
	return req
}

// assignment returns the placeholder's own assignment.
func assignment(offer ownership.Offer) *kmsg.ConsumerMemberAssignment {
	var all kmsg.ConsumerMemberAssignment
	for i, n := range offer.Partitions {
		t := kmsg.ConsumerMemberAssignmentTopic{Topic: offer.Topics[i]}
		for p := range n {
			t.Partitions = append(t.Partitions, p)
		}
		all.Topics = append(all.Topics, t)
	}
	return &all
}

// join sends the placeholder's JoinGroup request.
//
// Kafka hides the subscription until the join ends, so the cluster id is also added to the client id: in the sidecars'
// own group, and in all groups while another cluster has our name.
func (m *Mirror) join(ctx context.Context, req *kmsg.JoinGroupRequest) (*kmsg.JoinGroupResponse, error) {
	rival := m.findings.load().hasRival
	session := time.Duration(req.SessionTimeoutMillis) * time.Millisecond
	isLease := strings.HasPrefix(req.Group, m.OwnGroup())
	if self := m.Config.Self; rival || isLease {
		self.ClusterID = m.Config.ClusterID()
		if isLease && session != MinLeaseSession { // Kafka does not show session timeouts
			self.SessionTimeout = session.String()
		}
		ctx = api.WithClientID(ctx, self.ClientID())
	}
	if !isLease && req.MemberID == "" { // Kafka would not wait long for a member that must rejoin
		ctx = api.WithPacing(ctx)
	}
	joined, err := request[*kmsg.JoinGroupResponse](ctx, m.upstream, req)
	if err == nil && joined.Protocol == nil {
		joined.Protocol = req.InstanceID
	}
	return joined, err
}

// sync completes the placeholder's join. If another rebalance has begun meanwhile, its next heartbeat shows that.
func (m *Mirror) sync(ctx context.Context, id string, joined *kmsg.JoinGroupResponse,
	offer ownership.Offer) (ownership.Claim, error) {
	req := kmsg.NewPtrSyncGroupRequest()
	req.Group, req.MemberID, req.Generation, req.InstanceID = id, joined.MemberID, joined.Generation, new(m.Instance())
	req.ProtocolType, req.Protocol = new(protocolType), joined.Protocol
	for _, member := range joined.Members {
		a := kmsg.SyncGroupRequestGroupAssignment{MemberID: member.MemberID}
		a.MemberAssignment = quirks.EmptyAssignment(*req.Protocol)
		if member.MemberID == joined.MemberID {
			a.MemberAssignment = assignment(offer).AppendTo(nil)
		}
		req.GroupAssignment = append(req.GroupAssignment, a)
	}
	_, err := request[*kmsg.SyncGroupResponse](ctx, m.upstream, req)
	if err != nil && !errors.Is(err, kerr.RebalanceInProgress) {
		return ownership.Claim{}, err
	}
	return ownership.Claim{MemberID: joined.MemberID, Generation: joined.Generation}, nil
}

func (m *Mirror) heartbeat(ctx context.Context, id string, c ownership.Claim) error {
	req := kmsg.NewPtrHeartbeatRequest()
	req.Group, req.MemberID, req.Generation, req.InstanceID = id, c.MemberID, c.Generation, new(m.Instance())
	_, err := request[*kmsg.HeartbeatResponse](ctx, m.upstream, req)
	return err
}

// leave removes the placeholder, by its instance id if c is zero. It may be gone already.
func (m *Mirror) leave(ctx context.Context, id string, c ownership.Claim) error {
	req := kmsg.NewPtrLeaveGroupRequest()
	req.Group, req.MemberID = id, c.MemberID
	req.Members = []kmsg.LeaveGroupRequestMember{{MemberID: c.MemberID, InstanceID: new(m.Instance())}}
	_, err := request[*kmsg.LeaveGroupResponse](ctx, m.upstream, req)
	if ownership.IsNotMember(err) {
		return nil
	}
	return err
}

// commit writes offsets, as the placeholder unless c is zero. It returns the error codes other than 0.
func (m *Mirror) commit(ctx context.Context, id string, c ownership.Claim,
	offsets []group.Offset) (map[group.Partition]int16, error) {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group, req.Generation = id, -1
	if c.MemberID != "" {
		req.MemberID, req.Generation, req.InstanceID = c.MemberID, c.Generation, new(m.Instance())
	}
	topics := map[string]int{}
	for i := range offsets {
		o := &offsets[i]
		if _, listed := topics[o.Topic]; !listed {
			topics[o.Topic] = len(req.Topics)
			req.Topics = append(req.Topics, kmsg.OffsetCommitRequestTopic{Topic: o.Topic})
		}
		p, t := kmsg.NewOffsetCommitRequestTopicPartition(), &req.Topics[topics[o.Topic]]
		p.Partition, p.Offset, p.LeaderEpoch, p.Metadata = o.Index, o.Offset, o.LeaderEpoch, &o.Metadata
		t.Partitions = append(t.Partitions, p)
	}
	response, err := m.upstream.Request(ctx, req)
	if err != nil {
		return nil, err
	}
	codes := map[group.Partition]int16{}
	for _, t := range response.(*kmsg.OffsetCommitResponse).Topics {
		for _, p := range t.Partitions {
			if p.ErrorCode != 0 {
				codes[group.Partition{Topic: t.Topic, Index: p.Partition}] = p.ErrorCode
			}
		}
	}
	return codes, nil
}
