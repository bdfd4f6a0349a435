package part

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

var (
	terminated = Exit{Outcome: Terminated, Status: "signal: terminated", WasStopped: true}
	failedStop = Exit{Outcome: Errored, Status: "exit status 1", WasStopped: true}
	crashed    = Exit{Outcome: Errored, Status: "exit status 1"}
	finished   = Exit{Outcome: Succeeded, Status: "exit status 0"}
)

func TestPartIsDoneOnlyAfterACleanEnd(t *testing.T) {
	for _, test := range []struct {
		exit       Exit
		acceptsAny bool
		want       Phase
	}{
		{terminated, false, Done},
		{Exit{Outcome: Succeeded, WasStopped: true}, false, Done},
		{failedStop, false, Failed},
		{failedStop, true, Done},
		{crashed, true, Failed},
	} {
		h := waiting(t)
		h.task.SeesExit = true
		h.options.AcceptAnyExit = test.acceptsAny
		h.pass(usual.FinalWait)
		h.pause()
		h.leave()
		h.expectPhase(Stopping)
		h.Exited(h.now, test.exit)
		h.expectPhase(test.want)
		if test.want == Failed {
			h.expectFailure(Interrupted, "--accept-any-exit")
		}
	}
}

func TestJobIsDoneAfterItsExitAndACheckOfTheTopics(t *testing.T) {
	h := child(t, 0, 10, usual)
	h.fetch(0, 1<<20)
	h.commit(10)
	h.leave()
	h.pass(time.Minute)
	h.expectPhase(Leaving)

	h.now = h.now.Add(time.Second)
	h.Exited(h.now, finished)
	h.Observe(h.now, &h.described)
	h.expectPhase(Leaving)
	h.pass(time.Second)
	h.expectPhase(Done)
}

// A shell exits with 0 after a crash in './app | tee log'.
func TestExitZeroDoesNotFinishAJobThatHasNotLeft(t *testing.T) {
	for want, beforeExit := range map[string]func(*harness){
		"did not leave its group": func(*harness) {},
		"timed out":               func(h *harness) { h.described.Members = nil; h.pass(0) },
	} {
		t.Run(want, func(t *testing.T) {
			h := child(t, 0, 10, usual)
			h.fetch(0, 1<<20)
			h.commit(10)
			beforeExit(h)
			h.Exited(h.now, finished)
			h.pass(time.Second)
			h.expectFailure(Interrupted, want)
		})
	}
}

func TestJobIsDoneOnlyIfEachOfItsConsumersHasLeft(t *testing.T) {
	leave := func(h *harness, member string) {
		h.send(&kmsg.LeaveGroupRequest{Group: "g", MemberID: member})

		// The next snapshot can be from before the coordinator has executed the request.
		h.pass(0)
	}
	for _, isSecondClosed := range []bool{true, false} {
		h := child(t, 0, 10, usual)
		second := h.described.Members[0]
		second.ID = "b"
		h.described.Members = append(h.described.Members, second)
		h.fetch(0, 1<<20)
		h.commit(10)

		leave(h, "a")
		if isSecondClosed {
			leave(h, "b")
		}
		h.described.Members = nil
		h.pass(time.Minute)
		h.Exited(h.now, finished)
		h.pass(time.Second)

		if isSecondClosed {
			h.expectPhase(Done)
		} else {
			h.expectFailure(Interrupted, "timed out")
		}
	}
}

// librdkafka leaves when the application hangs on a record that it has committed.
func TestMemberThatLeavesAfterTheLastCommitNeedsExitZero(t *testing.T) {
	for text, test := range map[string]struct {
		end  func(*harness)
		want Cause
	}{
		"has not exited": {func(h *harness) { h.pass(usual.StallTimeout) }, Stalled},
		"exit status 1":  {func(h *harness) { h.Exited(h.now, crashed) }, Interrupted},
	} {
		h := child(t, 0, 10, usual)
		h.fetch(0, 1<<20)
		h.commit(10)
		h.leave()
		test.end(h)
		h.expectFailure(test.want, text)
	}
}

func TestJobThatEndsBeforeTheHeldBackOffsetFails(t *testing.T) {
	h := child(t, 0, 40, usual)
	h.end = 40
	h.fetch(0, 1<<20)
	h.Exited(h.now, finished)
	h.expectFailure(Interrupted, "held back")
}

func TestFailedPartSettlesOnlyEarlierCommitsAndOnlyAfterACleanEnd(t *testing.T) {
	stop := func(h *harness) { h.Fail(Failuref(Interrupted, "stopped")) }
	for name, test := range map[string]struct {
		fail func(*harness)
		exit Exit
		want int64
	}{
		"interrupted":               {stop, terminated, 20},
		"a commit after the stop":   {func(h *harness) { h.pass(time.Minute); stop(h); h.commit(35) }, terminated, 20},
		"a rewind":                  {func(h *harness) { h.commit(4); stop(h) }, terminated, 4},
		"a job that ends too early": {(*harness).leave, finished, 20},
		"a failed upload":           {stop, failedStop, 0},
		"a crash":                   {func(*harness) {}, crashed, 0},
		"a crash behind a shell":    {func(*harness) {}, finished, 0},
		"a crash that is overtaken": {(*harness).leave, terminated, 0},
		"a member that timed out":   {func(h *harness) { h.described.Members = nil; h.pass(0) }, finished, 0},
		"a gap":                     {func(h *harness) { h.fetch(50, 1) }, terminated, 0},
		"a gap after the stop":      {func(h *harness) { stop(h); h.commit(50) }, terminated, 0},
	} {
		h := child(t, 0, 40, usual)
		h.fetch(0, 1<<20)
		for _, offset := range []int64{5, 10, 20, 30} {
			h.pass(time.Second)
			h.commit(offset)
		}
		test.fail(h)
		h.Exited(h.now, test.exit)
		h.expectPhase(Failed)
		if got := h.Progress().Settled.Count(); got != test.want {
			t.Errorf("%s: %d offsets are settled, want %d", name, got, test.want)
		}
	}
}
