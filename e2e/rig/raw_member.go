package rig

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// ConsumerHeartbeat is a KIP-848 heartbeat.
type ConsumerHeartbeat = kmsg.ConsumerGroupHeartbeatRequest

// SendConsumerHeartbeat sends req on a new connection and returns the member epoch and error in the response.
func SendConsumerHeartbeat(t *testing.T, addr string, req *ConsumerHeartbeat) (epoch int32, responseErr error) {
	t.Helper()
	r := DialRaw(t, addr)
	defer r.Close()
	resp, err := r.RoundTrip(req, wait.Timeout)
	Check(t, err)
	response := resp.(*kmsg.ConsumerGroupHeartbeatResponse)
	return response.MemberEpoch, kerr.ErrorForCode(response.ErrorCode)
}

// JoiningHeartbeat returns a KIP-848 member's first heartbeat.
func JoiningHeartbeat(group, member string, topics ...string) *ConsumerHeartbeat {
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Version, req.Group, req.MemberID, req.RebalanceTimeoutMillis = 1, group, member, int32(LongSession.Milliseconds())
	req.SubscribedTopicNames, req.Topics = topics, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	return req
}

// RawMember is a member of a large group, with its own connection.
type RawMember struct {
	*RawConn
	GroupID       string
	Number        int
	ID            string
	Generation    int32
	MemberIDs     []string // all members, if this one is the leader
	MetadataBytes int      // size of the member metadata that the leader received
}

// JoinGroup joins with the metadata of a Java consumer that subscribes to topics and owns one partition in each of
// the first owned topics.
func (a *RawMember) JoinGroup(topics []string, owned int) error {
	metadata := kmsg.NewConsumerMemberMetadata()
	metadata.Version, metadata.Topics = 1, topics
	for _, name := range topics[:owned] {
		metadata.OwnedPartitions = append(metadata.OwnedPartitions,
			kmsg.ConsumerMemberMetadataOwnedPartition{Topic: name, Partitions: []int32{int32(a.Number)}})
	}
	join := kmsg.NewPtrJoinGroupRequest()
	join.Version, join.Group, join.MemberID, join.ProtocolType = 5, a.GroupID, a.ID, "consumer"
	join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 60_000, 60_000
	for _, name := range []string{"range", "cooperative-sticky"} {
		join.Protocols = append(join.Protocols, kmsg.JoinGroupRequestProtocol{Name: name, Metadata: metadata.AppendTo(nil)})
		metadata.Generation, metadata.Version = a.Generation, 2
	}
	for {
		resp, err := a.RoundTrip(join, time.Minute)
		if err != nil {
			return err
		}
		joined := resp.(*kmsg.JoinGroupResponse)
		if err = kerr.ErrorForCode(joined.ErrorCode); errors.Is(err, kerr.MemberIDRequired) {
			join.MemberID = joined.MemberID
			continue
		}
		a.ID, a.Generation, a.MemberIDs, a.MetadataBytes = joined.MemberID, joined.Generation, nil, 0
		for _, m := range joined.Members {
			a.MemberIDs = append(a.MemberIDs, m.MemberID)
			a.MetadataBytes += len(m.ProtocolMetadata)
		}
		return err
	}
}

// SyncGroup sends SyncGroup. The leader assigns each member its own id, and every member checks that it receives
// that.
func (a *RawMember) SyncGroup() error {
	req := kmsg.NewPtrSyncGroupRequest()
	req.Version, req.Group, req.MemberID, req.Generation = 3, a.GroupID, a.ID, a.Generation
	for _, id := range a.MemberIDs {
		req.GroupAssignment = append(req.GroupAssignment,
			kmsg.SyncGroupRequestGroupAssignment{MemberID: id, MemberAssignment: []byte(id)})
	}
	resp, err := a.RoundTrip(req, time.Minute)
	if err != nil {
		return err
	}
	synced := resp.(*kmsg.SyncGroupResponse)
	if err = kerr.ErrorForCode(synced.ErrorCode); err == nil && string(synced.MemberAssignment) != a.ID {
		err = fmt.Errorf("member %s got assignment %q", a.ID, synced.MemberAssignment)
	}
	return err
}

// Heartbeat sends a heartbeat and returns its error.
func (a *RawMember) Heartbeat() error {
	req := kmsg.NewPtrHeartbeatRequest()
	req.Version, req.Group, req.MemberID, req.Generation = 3, a.GroupID, a.ID, a.Generation
	resp, err := a.RoundTrip(req, wait.Timeout)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.(*kmsg.HeartbeatResponse).ErrorCode)
}
