package router_test

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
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

func TestConsumersCommitsDoNotWaitForKafka(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.mirror40()
		w.setUpstreamDown(true)

		// An assign() consumer repeats its offset, and reads on. It also does so after a rewind.
		for _, offset := range []int64{40, 50, 50} {
			w.ExpectEqual(w.SubmitAndWait(commit("orders", offset), 0), "NONE")
		}
		w.ExpectEqual(w.SubmitAsCommand(commit("orders", 10), 0), "NONE")
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 11), 0), "NONE")
	})

	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.mirror40()
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("a", 0), time.Second), "NONE epoch 2 [0 1 2]")
		w.setUpstreamDown(true)

		rewind := commit("orders", 10).(*kmsg.OffsetCommitRequest)
		rewind.Version, rewind.MemberID, rewind.Generation = 9, "a", 2
		w.ExpectEqual(w.SubmitAndWait(rewind, 0), "NONE")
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
