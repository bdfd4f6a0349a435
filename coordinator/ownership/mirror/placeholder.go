package mirror

import (
	"cmp"
	"context"
	"encoding/binary"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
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
	if len(subscription) < 2 {
		return ""
	}

	// The version in the first two bytes may be wrong on purpose (see Subscription). Version 0 has the user data too.
	asVersion0 := append([]byte{0, 0}, subscription[2:]...)
	var metadata kmsg.ConsumerMemberMetadata
	if err := metadata.ReadFrom(asVersion0); err != nil {
		return ""
	}
	return string(metadata.UserData)
}

func (m *Mirror) heartbeat(ctx context.Context, id string, c ownership.Claim) error {
	req := kmsg.NewPtrHeartbeatRequest()
	req.Group = id
	req.MemberID = c.MemberID
	req.Generation = c.Generation
	req.InstanceID = new(m.Instance())

	_, err := request[*kmsg.HeartbeatResponse](ctx, m.upstream, req)
	return err
}

// leave removes the placeholder, by its instance id if c is zero. It may be gone already.
func (m *Mirror) leave(ctx context.Context, id string, c ownership.Claim) error {
	req := kmsg.NewPtrLeaveGroupRequest()
	req.Group = id
	req.MemberID = c.MemberID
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
	req.Group = id
	req.Generation = -1
	req.Topics = commitTopics(offsets)
	if c.MemberID != "" {
		req.MemberID = c.MemberID
		req.Generation = c.Generation
		req.InstanceID = new(m.Instance())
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

// commitOne is commit for a single offset, whose error code it returns as an error.
func (m *Mirror) commitOne(ctx context.Context, id string, c ownership.Claim, offset group.Offset) error {
	codes, err := m.commit(ctx, id, c, []group.Offset{offset})
	return cmp.Or(err, kerr.ErrorForCode(codes[offset.Partition]))
}

// commitTopics groups offsets by topic, as an OffsetCommit request lists them.
func commitTopics(offsets []group.Offset) []kmsg.OffsetCommitRequestTopic {
	var topics []kmsg.OffsetCommitRequestTopic
	positions := map[string]int{}
	for i := range offsets {
		o := &offsets[i]
		position, listed := positions[o.Topic]
		if !listed {
			position = len(topics)
			positions[o.Topic] = position
			topics = append(topics, kmsg.OffsetCommitRequestTopic{Topic: o.Topic})
		}

		partition := kmsg.NewOffsetCommitRequestTopicPartition()
		partition.Partition = o.Index
		partition.Offset = o.Offset
		partition.LeaderEpoch = o.LeaderEpoch
		partition.Metadata = &o.Metadata
		topics[position].Partitions = append(topics[position].Partitions, partition)
	}
	return topics
}
