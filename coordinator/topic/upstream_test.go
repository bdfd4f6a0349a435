package topic

import (
	"context"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

var upstreamID = [16]byte{9}

// assigningUpstream assigns its own __consumer_offsets. It knows that topic's ID only after a Refresh.
type assigningUpstream struct {
	Upstream
	refreshed bool
	reported  [16]byte
}

func (u *assigningUpstream) Refresh(_ []string, _ [][16]byte, done func(error)) {
	u.refreshed = true
	done(nil)
}

func (u *assigningUpstream) Topic(string) ([16]byte, int32, bool) {
	if !u.refreshed {
		return [16]byte{}, 0, false
	}
	return upstreamID, Partitions, true
}

func (u *assigningUpstream) TopicName(id [16]byte) (string, bool) {
	if !u.refreshed || id != upstreamID {
		return "", false
	}
	return Name, true
}

func (u *assigningUpstream) Relay(_ context.Context, _, _ string, req kmsg.Request, _ time.Time) (kmsg.Response, error) {
	for _, t := range req.(*kmsg.ConsumerGroupHeartbeatRequest).Topics {
		u.reported = t.TopicID
	}
	return &kmsg.ConsumerGroupHeartbeatResponse{Assignment: &kmsg.ConsumerGroupHeartbeatResponseAssignment{
		Topics: []kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic{{TopicID: upstreamID, Partitions: []int32{0}}},
	}}, nil
}

// Its members know the topic only by the ID that the sidecars give it.
func TestRelayedGroupIsAssignedTheLocalTopic(t *testing.T) {
	s := newSidecar(t)
	for _, owned := range [][]kmsg.ConsumerGroupHeartbeatRequestTopic{nil, {{TopicID: s.ID(), Partitions: []int32{0}}}} {
		u, beat := &assigningUpstream{}, &kmsg.ConsumerGroupHeartbeatRequest{Topics: owned}
		resp, err := s.Overlay(u).Relay(t.Context(), "client", "g", beat, time.Time{})
		if err != nil || resp.(*kmsg.ConsumerGroupHeartbeatResponse).Assignment.Topics[0].TopicID != s.ID() {
			t.Errorf("the response is %+v, %v", resp, err)
		}
		if owned != nil && (u.reported != upstreamID || owned[0].TopicID != s.ID()) {
			t.Errorf("the upstream cluster got the ID %v, and the request now has %v", u.reported, owned[0].TopicID)
		}
	}
}
