package router_test

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func deleteOffset() kmsg.Request {
	return &kmsg.OffsetDeleteRequest{Group: "g", Topics: []kmsg.OffsetDeleteRequestTopic{
		{Topic: "orders", Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{Partition: 0}}},
	}}
}

// toolChanges are the requests whose loss would make a group at 40 skip records, with the offset that they leave.
var toolChanges = map[string]struct {
	request func() kmsg.Request
	offset  int64
}{
	"rewind":        {func() kmsg.Request { return commit("orders", 10) }, 10},
	"delete offset": {deleteOffset, -1},
	"delete group":  {func() kmsg.Request { return coordinatortest.DeleteGroup() }, -1},
	"delete groups": {func() kmsg.Request { return &kmsg.DeleteGroupsRequest{Groups: []string{"other", "g"}} }, -1},
}

func (w *sidecar) mirror40() {
	for _, id := range []string{"g", "other"} {
		req := commit("orders", 40).(*kmsg.OffsetCommitRequest)
		req.Group = id
		w.ExpectEqual(w.SubmitAndWait(req, time.Second), "NONE")
	}
	time.Sleep(8 * time.Second)
	w.ExpectUpstreamOffset(40)
}

func (w *sidecar) setUpstreamDown(down bool) { w.Upstream.WithLock(func() { w.Upstream.Down = down }) }

func TestToolsChangeIsInKafkaWhenItIsAcknowledged(t *testing.T) {
	for name, change := range toolChanges {
		t.Run(name, func(t *testing.T) {
			withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
				w.mirror40()
				w.Upstream.WithLock(func() {
					w.Upstream.RequestDelay = map[string]time.Duration{"OffsetCommit": 200 * time.Millisecond}
				})

				w.ExpectEqual(w.SubmitAndWait(change.request(), time.Second), "NONE")
				w.ExpectUpstreamOffset(change.offset)
			})
		})
	}
}

// The first attempt has changed the local offset, so a retry changes nothing. It must wait all the same.
func TestToolsChangeIsNotAcknowledgedWhileKafkaIsDown(t *testing.T) {
	for name, change := range toolChanges {
		t.Run(name, func(t *testing.T) {
			withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
				w.mirror40()
				w.setUpstreamDown(true)
				for attempt := range 3 {
					if attempt == 2 {
						w.Failover()
					}
					w.ExpectEqual(w.SubmitAndWait(change.request(), 6*time.Second), "COORDINATOR_NOT_AVAILABLE")
				}

				w.setUpstreamDown(false)
				time.Sleep(time.Minute)
				w.ExpectUpstreamOffset(change.offset)
			})
		})
	}
}

func TestCommitsThatOnlyRepeatRecordsDoNotWaitForKafka(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.mirror40()
		w.setUpstreamDown(true)

		// The consumer repeats its offset, reads on, and commits out of order, but never below Kafka's offset.
		for _, offset := range []int64{40, 50, 50, 45, 40} {
			w.ExpectEqual(w.SubmitAndWait(commit("orders", offset), 0), "NONE")
		}

		// A command finds out by itself whether Kafka has its change.
		w.ExpectEqual(w.SubmitAsCommand(commit("orders", 10), 0), "NONE")
	})
}

// memberCommit returns a commit of the member that joinAsMember has added.
func memberCommit(partition int32, offset int64) kmsg.Request {
	req := commit("orders", offset).(*kmsg.OffsetCommitRequest)
	req.Version, req.MemberID, req.Generation = 9, "a", 2
	req.Topics[0].Partitions[0].Partition = partition
	return req
}

func (w *sidecar) joinAsMember() {
	w.ExpectEqual(w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("a", 0), time.Second), "NONE epoch 2 [0 1 2]")
	time.Sleep(4 * time.Second) // Kafka accepts no commit while the placeholder joins
}

func (w *sidecar) upstreamOffsetOf(partition int32) int64 {
	o := group.Offset{Offset: -1}
	w.Upstream.WithLock(func() {
		if stored, exists := w.Upstream.State.Offset("g", group.Partition{Topic: "orders", Index: partition}, w.Upstream.Topics); exists {
			o = stored
		}
	})
	return o.Offset
}

// memberChanges are the partitions in which a group at 40 in partition 0 could skip records if it lost a commit of 10.
var memberChanges = map[string]int32{"rewind": 0, "first commit": 1}

func TestMembersRewindOrFirstCommitIsInKafkaWhenItIsAcknowledged(t *testing.T) {
	for name, partition := range memberChanges {
		t.Run(name, func(t *testing.T) {
			withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
				w.mirror40()
				w.joinAsMember()
				w.Upstream.WithLock(func() {
					w.Upstream.RequestDelay = map[string]time.Duration{"OffsetCommit": 200 * time.Millisecond}
				})

				// The next round of mirroring is seconds away after this commit.
				w.ExpectEqual(w.SubmitAndWait(memberCommit(0, 41), 0), "NONE")
				time.Sleep(time.Second)

				w.ExpectEqual(w.SubmitAndWait(memberCommit(partition, 10), 210*time.Millisecond), "NONE")
				if got := w.upstreamOffsetOf(partition); got != 10 {
					t.Errorf("Kafka has the offset %d, want 10", got)
				}
			})
		})
	}
}

func TestMembersRewindOrFirstCommitIsNotAcknowledgedWhileKafkaIsDown(t *testing.T) {
	for name, partition := range memberChanges {
		t.Run(name, func(t *testing.T) {
			withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
				w.mirror40()
				w.joinAsMember()
				w.setUpstreamDown(true)

				// The consumer reads on, but losing its later commits would skip records just the same.
				for _, offset := range []int64{10, 10, 11} {
					w.ExpectEqual(w.SubmitAndWait(memberCommit(partition, offset), 6*time.Second), "COORDINATOR_NOT_AVAILABLE")
				}
				w.Failover()
				w.ExpectEqual(w.SubmitAndWait(memberCommit(partition, 12), 6*time.Second), "COORDINATOR_NOT_AVAILABLE")

				w.setUpstreamDown(false)
				w.ExpectEqual(w.SubmitAndWait(memberCommit(partition, 13), 5*time.Second), "NONE")
				if got := w.upstreamOffsetOf(partition); got != 13 {
					t.Errorf("Kafka has the offset %d, want 13", got)
				}
			})
		})
	}
}

func TestRefusedCommitDoesNotWaitForKafka(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.mirror40()
		w.setUpstreamDown(true)
		w.ExpectEqual(w.SubmitAsCommand(commit("orders", 10), 0), "NONE")
		w.ExpectEqual(w.SubmitAndWait(memberCommit(0, 10), 0), "UNKNOWN_MEMBER_ID")
	})
}

func TestCommitInTheSidecarsOwnTopicDoesNotWaitForKafka(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Topics.ExtraTopics = map[string]bool{group.OffsetsTopic: true}
		w.mirror40()
		w.setUpstreamDown(true)
		for _, offset := range []int64{7, 3} {
			w.ExpectEqual(w.SubmitAndWait(commit(group.OffsetsTopic, offset), 0), "NONE")
		}
	})
}

func TestPrivateGroupsChangeDoesNotWaitForKafka(t *testing.T) {
	withSidecar(t, coordinatortest.Importing, func(w *sidecar) {
		w.Upstream.MustRequest(t, commit("orders", 40))
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 10), time.Second), "NONE")
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.DeleteGroup(), time.Second), "NONE")
		w.ExpectUpstreamOffset(40)
	})
}

// The import has the placeholder join, which takes 3 s: to renew the offsets of a group that has had members, or to
// guard a paused one.
func TestCommitThatImportsAGroupDoesNotWaitForItsClaim(t *testing.T) {
	for name, prepare := range map[string]func(*sidecar){
		"had members": func(w *sidecar) {
			member := w.Upstream.JoinDirectly(w.T, "").MemberID
			w.Upstream.MustRequest(w.T, &kmsg.LeaveGroupRequest{Group: "g", Members: []kmsg.LeaveGroupRequestMember{{MemberID: member}}})
		},
		"paused": func(w *sidecar) { savePauses(w, wholeGroup) },
	} {
		t.Run(name, func(t *testing.T) {
			withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
				w.Upstream.MustRequest(t, commit("orders", 40))
				prepare(w)
				joins := w.Upstream.Count("JoinGroup g")

				w.ExpectEqual(w.SubmitAndWait(commit("orders", 10), time.Second), "NONE")
				w.ExpectUpstreamOffset(10)

				time.Sleep(10 * time.Second)
				if w.Upstream.Count("JoinGroup g") == joins {
					t.Error("the placeholder has not joined")
				}
			})
		})
	}
}
