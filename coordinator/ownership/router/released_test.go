package router_test

import (
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// withReleasedGroup runs a test once the sidecars have released group g at offset 5.
func withReleasedGroup(t *testing.T, test func(w *sidecar)) {
	defaults := func(_ *group.Config, c *mirror.Config) { c.IdleAfter = 0 }
	withConfig(t, coordinatortest.Mirroring, defaults, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(2 * time.Minute)
		test(w)
	})
}

func TestReleasedGroupIsNotPausedWhileItRunsUpstream(t *testing.T) {
	withReleasedGroup(t, func(w *sidecar) {
		joined := w.Upstream.JoinDirectly(t, "")
		expectCommand(w, group.PauseAction, "INVALID_REQUEST", "joined it directly")

		w.Upstream.MustRequest(t, &kmsg.LeaveGroupRequest{
			Group: "g", Members: []kmsg.LeaveGroupRequestMember{{MemberID: joined.MemberID}},
		})
		expectCommand(w, group.PauseAction, "NONE", `"pauses"`)
	})
}

func TestReleasedGroupIsNotPausedWhileKafkaIsSilent(t *testing.T) {
	withReleasedGroup(t, func(w *sidecar) {
		w.Upstream.WithLock(func() { w.Upstream.Down = true })
		expectCommand(w, group.PauseAction, "COORDINATOR_NOT_AVAILABLE", "may have joined the group directly")
		if r := w.Report(); !strings.Contains(r.Summary, "could not be fetched") {
			t.Errorf("the summary is %q", r.Summary)
		}
	})
}

func TestReleasedGroupIsDescribedWithItsUpstreamMembers(t *testing.T) {
	for name, countMembers := range map[string]func(w *sidecar) int{
		"report": func(w *sidecar) int { return len(w.Report().Members) },
		"DescribeGroups": func(w *sidecar) int {
			tool := &fleetMember{fleet: &fleet{sidecar: w}, session: w.Session(201)}
			resp := tool.send(&kmsg.DescribeGroupsRequest{Version: 5, Groups: []string{"g", "other"}})
			members := 0
			for _, g := range resp.(*kmsg.DescribeGroupsResponse).Groups {
				members += len(g.Members)
			}
			return members
		},
	} {
		withReleasedGroup(t, func(w *sidecar) {
			w.Upstream.JoinDirectly(t, "")
			if n := countMembers(w); n != 1 {
				t.Errorf("%s: got %d members, want 1", name, n)
			}
		})
	}
}

func TestReleasedGroupIsDescribedWithItsUpstreamOffsets(t *testing.T) {
	withReleasedGroup(t, func(w *sidecar) {
		w.Upstream.MustRequest(t, commit("orders", 2))
		if r := w.Report(); len(r.Offsets) != 1 || r.Offsets[0].Offset != 2 {
			t.Errorf("the offsets are %+v, want 2", r.Offsets)
		}
	})
}

// Consumers have taken the group over while its sidecar was dead.
func TestStaleGroupIsNotPausedWhileItRunsUpstream(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.Crash(time.Minute, func() { w.Upstream.JoinDirectly(t, "") })
		expectCommand(w, group.PauseAction, "INVALID_REQUEST", "would keep reading")
	})
}
