package router_test

import (
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// expectCommand sends a command for group g, and checks the error code and a part of the message.
func expectCommand(w *sidecar, action group.Action, code, text string) {
	w.T.Helper()
	cmd := &group.Command{ID: time.Now().String() + string(action), Action: action, Targets: []group.Target{{Topic: "orders", Offset: 2}}}
	operator := &fleetMember{fleet: &fleet{sidecar: w}, session: w.Session(201)}
	result := operator.send(command.ControlRequest("g", cmd, false)).(*kmsg.IncrementalAlterConfigsResponse).Resources[0]
	if errorName(result.ErrorCode) != code || !strings.Contains(*result.ErrorMessage, text) {
		w.T.Errorf("%s: got %s with %q, want %s with %q", action, errorName(result.ErrorCode), *result.ErrorMessage, code, text)
	}
}

func TestSeekIsMirrored(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		expectCommand(w, group.SeekAction, "GROUP_ID_NOT_FOUND", "no consumer has used the group")
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Minute)
		expectCommand(w, group.SeekAction, "NONE", `"phase":"written"`)
		time.Sleep(time.Minute)
		w.ExpectUpstreamOffset(2)
	})
}

// The upstream cluster would assign the paused partitions.
func TestPausedGroupIsNotHandedOver(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		f := &fleet{sidecar: w, kind: classicKinds[0]}
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Minute)
		expectCommand(w, group.PauseAction, "NONE", `"pauses"`)
		w.Failover()
		operator := &fleetMember{fleet: f, session: w.Session(202)}
		resp := operator.send(command.HomesRequest("upstream", []string{"g"}, false)).(*kmsg.IncrementalAlterConfigsResponse)
		if got := *resp.Resources[0].ErrorMessage; !strings.Contains(got, "paused") {
			t.Errorf("the handover returned %q", got)
		}
		expectCommand(w, group.ResumeAction, "NONE", "")
		f.migrate("upstream")
		expectCommand(w, group.SeekAction, "INVALID_REQUEST", "the upstream cluster owns the group")
	})
}

func TestTransactionalGroupIsNotSought(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		epoch := int16(0)
		w.Upstream.WithLock(func() { epoch = w.Upstream.Txns.Begin(1) })
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.TxnCommit(1, epoch, 8), 5*time.Second), "NONE")
		expectCommand(w, group.SeekAction, "INVALID_REQUEST", "in transactions")
	})
}

// The import that follows a lapse could replace the new offset, so the seek must come after it.
func TestSeekIsRetriedWhileGroupIsComparedWithUpstream(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		join := joinOrders()
		join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 600_000, 600_000
		w.ExpectEqual(w.SubmitAndWait(join, time.Second), "NONE generation 1")
		time.Sleep(10 * time.Second)
		w.Upstream.WithLock(func() { w.Upstream.Down = true })
		time.Sleep(time.Minute)
		expectCommand(w, group.SeekAction, "COORDINATOR_NOT_AVAILABLE", "comparing the group")
		w.Upstream.WithLock(func() { w.Upstream.Down = false })
		time.Sleep(10 * time.Second)
		expectCommand(w, group.SeekAction, "NONE", `"phase":"releasing"`)
	})
}

func TestUnusedGroupIsReleasedAfterAMinuteUnlessPaused(t *testing.T) {
	defaults := func(_ *group.Config, c *mirror.Config) { c.IdleAfter = 0 }
	withConfig(t, coordinatortest.Mirroring, defaults, func(w *sidecar) {
		expectAfter := func(d time.Duration, members string) {
			w.T.Helper()
			time.Sleep(d)
			w.ExpectEqual(w.Upstream.Members(t), members)
		}
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("a", 0), time.Second)
		w.SubmitAndWait(coordinatortest.ShortHeartbeat("a", -1), time.Second)
		expectAfter(55*time.Second, "offset-sidecar.shop")
		expectAfter(10*time.Second, "")
		w.Upstream.MustRequest(t, commit("orders", 2))
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "2")

		w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), time.Second), "NONE")
		time.Sleep(40 * time.Second) // a group with recent commits from outside cannot be paused
		expectCommand(w, group.PauseAction, "NONE", `"pauses"`)
		expectAfter(10*time.Minute, "offset-sidecar.shop")
		w.Failover()
		expectAfter(10*time.Minute, "offset-sidecar.shop")
		w.ExpectEqual(errorName(w.Upstream.JoinDirectly(t, "").ErrorCode), "INCONSISTENT_GROUP_PROTOCOL")
		if got := w.Report().Summary; !strings.Contains(got, "exclusive because it is paused") || !strings.Contains(got, "handover --execute g") {
			t.Errorf("the summary is %q", got)
		}
		expectCommand(w, group.ResumeAction, "NONE", "")
		expectAfter(65*time.Second, "")
	})
}
