package part

import (
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// waiting returns a part at the start of its final wait.
func waiting(t *testing.T) *harness {
	h := watched(t, 10)
	h.pass(time.Second)
	h.commit(10)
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
	h.pause(group.MemberName{ID: "a"})
	h.expectPhase(Revoking)
	h.pause()
	h.expectPhase(Done)
}

func TestTrustedCommitsNeedNoFinalWait(t *testing.T) {
	h := joined(t, 0, 10, usual)
	h.expectFetch(0, span(0, 10)...)
	h.commit(10)
	h.pause()
	h.expectPhase(Done)
}

func TestSilentMemberOrUnverifiedTopicPreventsSuccess(t *testing.T) {
	h := waiting(t)
	h.described.Control = &group.Control{Pauses: group.Pauses{{Partition: group.AllPartitions}}}
	later := h.now.Add(time.Minute)
	h.Observe(later, &h.described)
	h.TopicsChecked(later, nil)
	h.Observe(later, &h.described)
	h.expectPhase(Revoking)

	h.described.Members[0].LastSeen = later
	h.TopicsChecked(h.now, nil)
	h.TopicsChecked(later, io.EOF)
	h.Observe(later, &h.described)
	h.expectPhase(Revoking)

	h.TopicsChecked(later, Failuref(BadRange, "access is denied"))
	h.expectPhase(Revoking)

	h.TopicsChecked(later, &Failure{Cause: BadRange, Message: "recreated", Missing: h.task.Ranges})
	h.expectFailure(BadRange, "recreated")
}

func TestDisturbanceInTheFinalWaitFails(t *testing.T) {
	for text, disturb := range map[string]func(*harness){
		"exited":           func(h *harness) { h.Exited(h.now, Exit{Outcome: Errored, Status: "exit status 1"}) },
		"disconnected":     func(h *harness) { h.Disconnected(h.now) },
		"A Job cannot see": func(h *harness) { h.send(&kmsg.LeaveGroupRequest{Group: "g", MemberID: "a"}) },
		"left the group": func(h *harness) {
			h.send(&kmsg.ConsumerGroupHeartbeatRequest{Group: "g", MemberID: "a", MemberEpoch: -2})
		},
		"timed out":    func(h *harness) { h.described.Members = nil },
		"was replaced": func(h *harness) { h.described.Members[0].ID = "b" },
		"back to 4":    func(h *harness) { h.commit(4) },
	} {
		h := waiting(t)
		disturb(h)
		h.pass(usual.FinalWait)
		h.pause()
		h.expectFailure(Interrupted, text)
	}
}

func TestJoinTimeoutExplainsWhatTheApplicationDid(t *testing.T) {
	for text, act := range map[string]func(*harness){
		"no connection":          func(*harness) {},
		"assign()":               func(h *harness) { h.Connected(); h.expectFetch(0) },
		"SASL request":           func(h *harness) { h.Connected(); h.send(&kmsg.SASLHandshakeRequest{}) },
		"broker has refused":     func(h *harness) { h.Connected(); h.SASLRefused() },
		"TLS handshake":          func(h *harness) { h.Connected(); h.SawTLS() },
		"address of its own":     func(h *harness) { h.Connected() },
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
		&kmsg.JoinGroupRequest{
			Group: "g", ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "faust"}},
		},
		&kmsg.JoinGroupRequest{Group: "g", ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{
			{Name: "range", Metadata: (&kmsg.ConsumerMemberMetadata{Topics: []string{"t", "changelog__g--t--x"}}).AppendTo(nil)},
		}},
		&kmsg.ConsumerGroupHeartbeatRequest{Group: "g", SubscribedTopicNames: []string{"changelog__g--t--x"}},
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

func TestMemberThatNeverHadAPartitionMayComeAndGo(t *testing.T) {
	h := joined(t, 0, 10, usual)
	h.fetch(0, 1<<20)
	for _, id := range []string{"b", "c"} {
		h.described.Members = append(h.described.Members[:1], group.MemberDescription{
			MemberName: group.MemberName{ID: id}, Topics: []string{"retry"},
		})
		h.pass(time.Second)
	}
	h.send(&kmsg.LeaveGroupRequest{Group: "g", MemberID: "c"})
	h.expectPhase(Reading)

	// The other one counts even after a rebalance has taken its partition.
	h.described.Members[0].Partitions = nil
	h.pass(time.Second)
	h.leave()
	h.expectFailure(Interrupted, "a consumer left")
}

func TestStallAfterTheLastDeliveryAcceptsTheCommitOfARevocation(t *testing.T) {
	for offset, want := range map[int64]Phase{10: Done, 5: Failed} {
		h := joined(t, 0, 10, usual)
		h.fetch(0, 1<<20)
		h.pass(usual.StallTimeout)
		h.expectPhase(Revoking)
		h.commit(offset)
		h.pause()
		h.pass(lastChance)
		h.expectPhase(want)
	}
}

func TestStallBeforeTheLastDeliveryFails(t *testing.T) {
	h := joined(t, 0, 40, usual)
	h.fetch(0, 1)
	h.pass(usual.StallTimeout)
	h.expectFailure(Stalled, "fetched nothing from offset 10")
	if h.failure.Position == "" {
		t.Error("the failure has no position, so it would be repeated")
	}
}

func TestFirstCopyContinuesWithoutATopicThatItDoesNotRead(t *testing.T) {
	h := newHarness(t, 0, 10, usual)
	retired := rangefile.Ranges{{Topic: "retired", Stop: 5}}
	h.Machine = New(Task{Group: "g", Ranges: h.task.Ranges.Union(retired), SkipsUnreadTopics: true}, usual, h.decoder)
	h.Started(h.now)
	h.join("t")
	h.fetch(0, 1<<20)
	h.commit(10)
	h.pass(usual.JoinTimeout)
	h.pass(0)
	h.expectPhase(Revoking)
	if got := h.Progress().Unread; !slices.Equal(got, retired) {
		t.Errorf("%v are unread, want %v", got, retired)
	}
}

func TestStallByKeyNamesTheGaps(t *testing.T) {
	h := byKey(t, pieces(0, 10), 3, 7)
	h.expectFetch(0, 3, 7)
	h.commit(4)
	h.pass(usual.StallTimeout)
	h.pass(lastChance)
	h.expectFailure(Stalled, "never gets past a gap, as with asyncAcks")

	// Spring pauses its consumer meanwhile, whose heartbeat thread then wakes up more often.
	h = watched(t, 10)
	h.task.Share.Parts = 2
	h.run(stallWarning, busy)
	if got := h.Progress().Warnings; len(got) != 1 || !strings.Contains(got[0], "asyncAcks") {
		t.Errorf("got the warnings %q, want one that names the gaps", got)
	}
}

func TestGokaWithATableIsSplitOnlyByKey(t *testing.T) {
	join := &kmsg.JoinGroupRequest{
		Group: "g", ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "copartition"}},
	}
	for _, task := range []Task{{}, {HasTable: true, Share: Share{Parts: 2}}} {
		if _, ok := harnessFor(t, task, usual).send(join); !ok {
			t.Errorf("%+v was refused", task)
		}
	}
	h := harnessFor(t, Task{HasTable: true}, usual)
	h.send(join)
	h.expectFailure(Unsupported, "Goka with the table g-table")
}
