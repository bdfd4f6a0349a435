package proxy

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func commitOfMember(offset int64) *kmsg.OffsetCommitRequest {
	return &kmsg.OffsetCommitRequest{MemberID: "m", Topics: []kmsg.OffsetCommitRequestTopic{
		{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset}}},
	}}
}

// Each case lists what happens after member m has joined with a poll interval of a minute.
func TestConnectedMembers(t *testing.T) {
	leave := func(reason *string) kmsg.Request {
		return &kmsg.LeaveGroupRequest{Members: []kmsg.LeaveGroupRequestMember{{MemberID: "m", Reason: reason}}}
	}
	requests := map[string]kmsg.Request{
		"join":         &kmsg.JoinGroupRequest{RebalanceTimeoutMillis: 60_000},
		"sync":         &kmsg.SyncGroupRequest{MemberID: "m"},
		"static":       &kmsg.HeartbeatRequest{MemberID: "m", InstanceID: new("a")},
		"new-id":       &kmsg.SyncGroupRequest{MemberID: "next"},
		"commit-1":     commitOfMember(1),
		"commit-2":     commitOfMember(2),
		"leave":        leave(nil),
		"java-close":   leave(new("the consumer unsubscribed from all topics")),
		"java-timeout": leave(new("consumer poll timeout has expired.")),
	}
	for steps, want := range map[string]string{
		"commit-1 commit-1":    "committed",
		"commit-1 commit-2":    "committed advanced",
		"wait commit-1 leave":  "committed finished",
		"commit-1 wait leave":  "committed doubtful",
		"wait java-close":      "finished",
		"wait java-timeout":    "",
		"static wait":          "finished",
		"wait static":          "doubtful",
		"new-id":               "finished",
		"librdkafka wait":      "finished",
		"librdkafka wait sync": "doubtful",
		"new-id sync":          "",
		"wait leave new-id":    "gone",
		"wait leave close":     "gone",
	} {
		synctest.Test(t, func(t *testing.T) {
			r, reg, got := &clientRegistry{}, &registration{}, "gone"
			r.opened(reg, clientKey{}, time.Now())
			steps, librdkafka := strings.CutPrefix(steps, "librdkafka")
			r.update(clientKey{}, func(s *clientState) { s.librdkafka = librdkafka })
			for step := range strings.FieldsSeq("join sync " + steps) {
				switch step {
				case "wait":
					time.Sleep(time.Minute)
				case "close":
					r.closed(reg, core.Session{1}, true, time.Now())
				default:
					r.noteMember(clientKey{}, core.Session{1}, requests[step])
					r.noteResponse(requests[step])
				}
			}
			word := func(text string, applies bool) string { return map[bool]string{true: text + " "}[applies] }
			for _, m := range r.connectedMembers()[""] {
				if m.ID == "m" {
					got = word("committed", m.Committed) + word("advanced", !m.AdvancedAt.IsZero()) + word("finished", m.Finished) +
						word("doubtful", !m.Finished && !m.DoubtfulAfter.IsZero())
				}
			}
			if strings.TrimSpace(got) != want {
				t.Errorf("%s: got %q, want %q", steps, got, want)
			}
		})
	}
}

func TestConsumerIsFollowedAcrossMemberIDs(t *testing.T) {
	r := &clientRegistry{}
	r.opened(&registration{}, clientKey{}, time.Now())
	heartbeats, joins, restarted := core.Session{1}, core.Session{2}, core.Session{3}
	r.noteMember(clientKey{}, heartbeats, &kmsg.HeartbeatRequest{MemberID: "first"})
	r.noteMember(clientKey{}, joins, &kmsg.SyncGroupRequest{MemberID: "rejoined"})
	r.noteMember(clientKey{}, heartbeats, &kmsg.HeartbeatRequest{MemberID: "rejoined"})
	r.noteMember(clientKey{}, restarted, &kmsg.HeartbeatRequest{MemberID: "restarted"})

	consumers := map[string]uint64{}
	for _, m := range r.connectedMembers()[""] {
		consumers[m.ID] = m.Consumer
	}
	if consumers["rejoined"] != consumers["first"] || consumers["restarted"] == consumers["first"] {
		t.Errorf("the consumers are %v", consumers)
	}
}

func TestEveryAdvanceIsNoticed(t *testing.T) {
	inTransaction := &kmsg.TxnOffsetCommitRequest{MemberID: "m", Topics: []kmsg.TxnOffsetCommitRequestTopic{
		{Topic: "t", Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: 3}}},
	}}
	otherPartitions := &kmsg.OffsetCommitRequest{MemberID: "m", Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "u"}}}
	for i := range int32(2 * maxConsumerOffsets) {
		topic := &otherPartitions.Topics[0]
		topic.Partitions = append(topic.Partitions, kmsg.OffsetCommitRequestTopicPartition{Partition: i})
	}

	synctest.Test(t, func(t *testing.T) {
		r := &clientRegistry{}
		r.opened(&registration{}, clientKey{}, time.Now())
		r.noteMember(clientKey{}, core.Session{1}, &kmsg.HeartbeatRequest{MemberID: "m"})
		for _, step := range []struct {
			name     string
			commit   kmsg.Request
			advances bool
		}{
			{"many other partitions", otherPartitions, false},
			{"first commit", commitOfMember(7), false},
			{"higher", commitOfMember(8), true},
			{"the same", commitOfMember(8), false},
			{"rewound", commitOfMember(1), false},
			{"after the rewind", commitOfMember(2), true},
			{"transaction", inTransaction, true},
		} {
			time.Sleep(time.Second)
			r.noteMember(clientKey{}, core.Session{1}, step.commit)
			if got := r.connectedMembers()[""][0].AdvancedAt.Equal(time.Now()); got != step.advances {
				t.Errorf("%s: counts as an advance: %v", step.name, got)
			}
		}
	})
}

func BenchmarkNoteCommit(b *testing.B) {
	r, commit := &clientRegistry{}, commitOfMember(0)
	r.opened(&registration{}, clientKey{}, time.Now())
	r.noteMember(clientKey{}, core.Session{1}, &kmsg.HeartbeatRequest{MemberID: "m"})
	b.ReportAllocs()
	for b.Loop() {
		commit.Topics[0].Partitions[0].Offset++
		r.noteMember(clientKey{}, core.Session{1}, commit)
	}
}

// The Java consumer commits all of its partitions, also the quiet ones. A sidecar that has restarted knows the member
// only from a heartbeat.
func TestAdvanceInOneOfManyPartitionsIsNoticed(t *testing.T) {
	commit := commitOfMember(0)
	topic := &commit.Topics[0]
	for i := range int32(4 * maxConsumerOffsets) {
		topic.Partitions = append(topic.Partitions, kmsg.OffsetCommitRequestTopicPartition{Partition: i + 1})
	}

	synctest.Test(t, func(t *testing.T) {
		for _, first := range []kmsg.Request{&kmsg.JoinGroupRequest{MemberID: "m"}, &kmsg.HeartbeatRequest{MemberID: "m"}} {
			r := &clientRegistry{}
			r.opened(&registration{}, clientKey{}, time.Now())
			r.noteMember(clientKey{}, core.Session{1}, first)

			for i, records := range []int64{0, 1, 0, 5, -3, 1} {
				time.Sleep(time.Second)
				topic.Partitions[0].Offset += records
				r.noteMember(clientKey{}, core.Session{1}, commit)
				if got := r.connectedMembers()[""][0].AdvancedAt.Equal(time.Now()); got != (records > 0) {
					t.Errorf("commit %d counts as an advance: %v", i, got)
				}
			}
		}
	})
}
