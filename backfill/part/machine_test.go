package part

import (
	"io"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// waiting returns a part at the start of its final wait.
func waiting(t *testing.T) *harness {
	h := joined(t, 0, 10, usual)
	h.fetch(0, 1<<20)
	h.pass(time.Second)
	h.commit(10)
	h.pause(group.MemberName{ID: "a"})
	h.expectPhase(Revoking)
	h.pause()
	h.expectPhase(Waiting)
	return h
}

func TestPartIsDoneAfterTheFinalWait(t *testing.T) {
	h := waiting(t)
	h.Disconnected(h.now)
	h.pass(time.Second)
	h.Connected()
	h.pass(28 * time.Second)
	h.expectPhase(Waiting)
	h.pass(time.Second)
	h.Exited("signal: terminated")
	h.expectPhase(Done)
}

func TestSilentMemberOrUnverifiedTopicPreventsSuccess(t *testing.T) {
	h := waiting(t)
	later := h.now.Add(time.Minute)
	h.Observe(later, &h.described)
	h.expectPhase(Waiting)

	h.described.Members[0].LastSeen = later
	h.TopicsChecked(h.now.Add(-time.Second), nil)
	h.TopicsChecked(later, io.EOF)
	h.Observe(later, &h.described)
	h.expectPhase(Waiting)

	h.TopicsChecked(later, Failuref(BadRange, "recreated"))
	h.expectFailure(BadRange, "recreated")
}

func TestDisturbanceInTheFinalWaitFails(t *testing.T) {
	for text, disturb := range map[string]func(*harness){
		"exited":         func(h *harness) { h.Exited("exit status 0") },
		"disconnected":   func(h *harness) { h.Disconnected(h.now) },
		"left":           func(h *harness) { h.send(&kmsg.LeaveGroupRequest{Group: "g"}) },
		"left the group": func(h *harness) { h.send(&kmsg.ConsumerGroupHeartbeatRequest{Group: "g", MemberEpoch: -2}) },
		"timed out":      func(h *harness) { h.described.Members = nil },
		"was replaced":   func(h *harness) { h.described.Members[0].ID = "b" },
		"back to 4":      func(h *harness) { h.commit(4) },
	} {
		h := waiting(t)
		disturb(h)
		h.pass(usual.FinalWait)
		h.expectFailure(Interrupted, text)
	}
}

func TestJoinTimeoutExplainsWhatTheApplicationDid(t *testing.T) {
	for text, act := range map[string]func(*harness){
		"no connection":          func(*harness) {},
		"assign()":               func(h *harness) { h.Connected(); h.expectFetch(0) },
		"joined only other":      func(h *harness) { h.send(&kmsg.ConsumerGroupHeartbeatRequest{Group: "other"}) },
		"did not subscribe to t": func(h *harness) { h.join("u") },
	} {
		h := newHarness(t, 0, 10, usual)
		h.pass(time.Hour)
		h.expectPhase(Joining)
		h.Started(h.now)
		act(h)
		h.pass(usual.JoinTimeout)
		h.expectFailure(NotJoined, text)
	}
}

func TestJoinTimeoutInAnOutageIsRetried(t *testing.T) {
	h := newHarness(t, 0, 10, usual)
	h.Started(h.now)
	h.TopicsChecked(h.now, io.EOF)
	h.pass(usual.JoinTimeout)
	h.expectFailure(Unavailable, "did not join")
}

func TestRequestsThatCouldHarmProductionAreRefused(t *testing.T) {
	for _, req := range []kmsg.Request{
		&kmsg.InitProducerIDRequest{TransactionalID: new("billing")},
		&kmsg.EndTxnRequest{},
		&kmsg.TxnOffsetCommitRequest{},
		&kmsg.ShareGroupHeartbeatRequest{},
		&kmsg.StreamsGroupHeartbeatRequest{},
		&kmsg.DeleteGroupsRequest{},
		&kmsg.JoinGroupRequest{ProtocolType: "connect"},
		&kmsg.JoinGroupRequest{ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "stream"}}},
		&kmsg.SyncGroupRequest{GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberAssignment: []byte("{}")}}},
		&kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{
			{ResourceType: kmsg.ConfigResourceTypeGroupConfig},
		}},
	} {
		h := joined(t, 0, 10, usual)
		if _, ok := h.send(&kmsg.InitProducerIDRequest{}); !ok {
			t.Fatal("an idempotent producer was refused")
		}
		if _, ok := h.send(req); ok {
			t.Errorf("%#v was admitted", req)
		}
		h.expectFailure(Unsupported, "did not reach Kafka")
	}
}
