package mirror

import (
	"context"
	"encoding/binary"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A consumer that joined a group upstream would get the same partitions as the members in the sidecars. So the upstream
// group has one member, the placeholder, with a protocol that no client offers. Kafka itself then rejects other members
// (INCONSISTENT_GROUP_PROTOCOL, or GROUP_ID_NOT_FOUND with KIP-848) and their commits. The placeholder is a static
// member (KIP-345), so the next active sidecar can take it over at once, which fences the previous one.

// placeholderPrefix starts the group.instance.id of every placeholder.
const placeholderPrefix = "offset-sidecar."

// bridgeSuffix ends the group.instance.id of a second placeholder, which 440e1a71 adds for a moment after a failover.
// If one is left over, the next join waits for it to expire.
const bridgeSuffix = "+bridge"

const protocolType = "consumer"

// Instance returns the placeholder's group.instance.id, which is also the name of its protocol.
func (m *Mirror) Instance() string { return placeholderPrefix + m.Config.Cluster }

// IsPlaceholder reports whether a member's instance id, which may be nil, is that of some cluster's placeholder.
func IsPlaceholder(instance *string) bool {
	return instance != nil && strings.HasPrefix(*instance, placeholderPrefix)
}

// Subscription returns the placeholder's join metadata. Its user data is the id of its sidecar cluster.
//
// The header promises a field of version 1 that is missing. Kafka reads only the topics while the group is classic
// (ClassicGroup.computeSubscribedTopics). But it cannot convert the group to KIP-848, which would let others in
// (ConsumerGroup.fromClassicGroup).
func Subscription(topics []string, clusterID string) []byte {
	b := (&kmsg.ConsumerMemberMetadata{Topics: topics, UserData: []byte(clusterID)}).AppendTo(nil)
	binary.BigEndian.PutUint16(b, 1)
	return b
}

// clusterIDOf returns the cluster id in a Subscription. The placeholders of older releases have none.
func clusterIDOf(subscription []byte) string {
	var s kmsg.ConsumerMemberMetadata
	if len(subscription) < 2 || s.ReadFrom(append([]byte{0, 0}, subscription[2:]...)) != nil {
		return ""
	}
	return string(s.UserData)
}

// claim adds the placeholder to a group, or takes it over. With a member id, it changes its subscription.
func (m *Mirror) claim(ctx context.Context, a *ownership.Action, r *ownership.Result) error {
	joined, err := m.join(ctx, a.Group, a.Claim.MemberID, a.Topics, ownership.ClaimSession)
	if err != nil {
		return err
	}
	if r.TookOver = joined.SkipAssignment || joined.LeaderID != joined.MemberID; r.TookOver { // which keeps the subscription
		if joined, err = m.join(ctx, a.Group, joined.MemberID, a.Topics, ownership.ClaimSession); err != nil {
			return err
		}
	}
	r.Claim, err = m.sync(ctx, a.Group, joined)
	return err
}

// join sends the placeholder's JoinGroup request.
//
// Kafka hides the subscription until the join ends, so the cluster id is also added to the client id: in the sidecars'
// own group, and in all groups while another cluster has our name.
func (m *Mirror) join(ctx context.Context, id, member string, topics []string,
	session time.Duration) (*kmsg.JoinGroupResponse, error) {
	millis := int32(session / time.Millisecond)
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group, join.MemberID, join.InstanceID, join.ProtocolType = id, member, new(m.Instance()), protocolType
	join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = millis, millis
	subscription := Subscription(topics, m.Config.ClusterID())
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: m.Instance(), Metadata: subscription}}
	m.mu.Lock()
	rival := m.rival
	m.mu.Unlock()
	isLease := strings.HasPrefix(id, m.OwnGroup())
	if self := m.Config.Self; rival || isLease {
		self.ClusterID = m.Config.ClusterID()
		if isLease && session != leaseSession { // Kafka does not show session timeouts
			self.SessionTimeout = session.String()
		}
		ctx = api.WithClientID(ctx, self.ClientID())
	}
	return request[*kmsg.JoinGroupResponse](ctx, m.upstream, join)
}

// sync completes the placeholder's join with an empty assignment.
func (m *Mirror) sync(ctx context.Context, id string, joined *kmsg.JoinGroupResponse) (ownership.Claim, error) {
	instance := m.Instance()
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Group, sync.MemberID, sync.Generation, sync.InstanceID = id, joined.MemberID, joined.Generation, &instance
	sync.ProtocolType, sync.Protocol = new(protocolType), &instance
	if joined.LeaderID == joined.MemberID {
		sync.GroupAssignment = []kmsg.SyncGroupRequestGroupAssignment{{
			MemberID: joined.MemberID, MemberAssignment: (&kmsg.ConsumerMemberAssignment{}).AppendTo(nil),
		}}
	}
	if _, err := request[*kmsg.SyncGroupResponse](ctx, m.upstream, sync); err != nil {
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
