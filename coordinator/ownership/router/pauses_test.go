package router_test

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// upstreamPauses returns the copy of group g's pauses.
func upstreamPauses(w *sidecar) string {
	var o group.Offset
	w.Upstream.WithLock(func() {
		o, _ = w.Upstream.State.Offset("g", group.Partition{Topic: group.OffsetsTopic}, w.Upstream.Topics)
	})
	return o.Metadata
}

func expectCopy(w *sidecar, after time.Duration, want bool) {
	w.T.Helper()
	time.Sleep(after)
	if got := upstreamPauses(w); (got != "") != want {
		w.T.Errorf("the upstream copy is %q", got)
	}
}

// The group has been released when it is paused, and its coordinator changes before it is resumed.
func TestPausesAreCopiedUpstream(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(3 * time.Hour)
		expectCommand(w, group.PauseAction, "NONE", `"pending":true`)
		expectCopy(w, 5*time.Second, true)
		w.Failover()
		expectCommand(w, group.ResumeAction, "NONE", "")
		expectCopy(w, 5*time.Second, false)
		w.ExpectUpstreamOffset(5)
	})
}

func TestRejectedCopyOfPausesIsReportedAndRetried(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Minute)
		grantedAt := time.Now().Add(30 * time.Second)
		w.Upstream.Reject("g", kerr.TopicAuthorizationFailed.Code, func(req kmsg.Request) bool {
			c, ok := req.(*kmsg.OffsetCommitRequest)
			return ok && c.Topics[0].Topic == group.OffsetsTopic && time.Now().Before(grantedAt)
		})
		expectCommand(w, group.PauseAction, "NONE", "")
		expectCopy(w, time.Second, false)
		expectCommand(w, group.SeekAction, "NONE", "lack the Read ACL on the topic __consumer_offsets")
		expectCopy(w, 10*time.Second, false)
		w.ExpectUpstreamOffset(2)
		expectCopy(w, time.Minute, true)
	})
}

// The group was paused before its first commit, so it has nothing else to import.
func TestPausesAreImportedWithNewGroup(t *testing.T) {
	for copied, want := range map[string]bool{
		`{"pauses":[{"topic":"","partition":-1}]}`:                                true,
		`{"pauses":[{"topic":"","partition":-1,"until":"1999-01-01T00:00:00Z"}]}`: false,
		`not JSON`: false,
	} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			req := commit(group.OffsetsTopic, -1).(*kmsg.OffsetCommitRequest)
			req.Topics[0].Partitions[0].Metadata = &copied
			w.Upstream.MustRequest(w.T, req)
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
			w.Failover()
			if r := w.Report(); (r.Control != nil) != want {
				t.Errorf("%s: got %+v", copied, r.Control)
			}
			expectCopy(w, time.Minute, want)
		})
	}
}

func TestResumeReportsOffsetThatItCannotDelete(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.Upstream.Reject("g", kerr.GroupAuthorizationFailed.Code, func(req kmsg.Request) bool {
			return req.Key() == kmsg.OffsetDelete.Int16()
		})

		expectCommand(w, group.PauseAction, "NONE", "")
		expectCopy(w, 5*time.Second, true)
		expectCommand(w, group.ResumeAction, "NONE", "")
		expectCopy(w, 5*time.Second, false)
		expectCommand(w, group.ResumeAction, "NONE", `"pause_copy":{"leftover":true}`)
	})
}
