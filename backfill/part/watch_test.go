package part

import (
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/quiet"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

var (
	watchful = Options{FinalWait: 30 * time.Second, JoinTimeout: time.Minute, StallTimeout: 10 * time.Minute}

	idle = quiet.Sample{{Thread: "main"}: 10}
	busy = quiet.Sample{{Thread: "main"}: 10, {Thread: "pool-1"}: 20}
)

// run lets time pass, in which the application does the same in every second.
func (h *harness) run(d time.Duration, sample quiet.Sample) {
	for range d / quiet.Interval {
		h.Sampled(h.now.Add(quiet.Interval), sample)
		h.pass(quiet.Interval)
	}
}

// watched returns a part from offset 0 whose application has been seen idle, and has then got all its records.
func watched(t *testing.T, stop int64) *harness {
	h := newHarness(t, 0, stop, watchful)
	h.SawProcesses()
	h.join("t")
	h.expectFetch(0, 0)
	h.run(maxIdleTime, idle)
	h.expectFetch(1, span(1, stop)...)
	return h
}

func TestApplicationGetsNothingUntilItsProcessesAreSeen(t *testing.T) {
	h := joined(t, 0, 10, watchful)
	h.expectFetch(0)
	h.pass(time.Second)
	h.expectPhase(Joining)

	h.SawProcesses()
	h.pass(0)
	h.expectPhase(Reading)
	h.expectFetch(0, 0)
}

func TestSecondRecordWaitsForTheIdleTime(t *testing.T) {
	compacted := joined(t, 0, 10, watchful)
	compacted.log[0] = encode(0, 0, 9, 3, 7, 9)
	keyed := byKey(t, pieces(0, 10), 3, 7, 9)
	keyed.options = watchful

	for _, h := range []*harness{compacted, keyed} {
		// The worker's own delay is no stall.
		h.options.StallTimeout = maxIdleTime / 2
		h.SawProcesses()
		h.expectFetch(0, 3)
		h.run(maxIdleTime-time.Second, idle)
		h.expectFetch(4)
		h.run(time.Second, idle)
		h.expectFetch(4, 7, 9)
	}
}

func TestFetchThatWasUnderWayBringsNoSecondRecord(t *testing.T) {
	h := joined(t, 0, 10, watchful)
	h.SawProcesses()
	h.duringFetch = func() {
		h.duringFetch = nil
		h.expectFetch(0, 0)
	}
	h.expectFetch(0)
}

func TestFirstBatchThatCannotBeCutIsRefused(t *testing.T) {
	h := joined(t, 0, 10, watchful)
	h.SawProcesses()
	h.log[0][len(h.log[0])-2]++
	h.expectFetch(0)
	h.expectFailure(Unwatchable, "--trust-commits")
}

func TestApplicationThatEndsInTheIdleTimeIsToldWhy(t *testing.T) {
	h := child(t, 0, 10, watchful)
	h.SawProcesses()
	h.expectFetch(0, 0)
	h.Exited(h.now, finished)
	h.expectFailure(Interrupted, "second record is held back for 10s")
}

func TestCopyKeepsItsPartitionsUntilItHasBeenQuietForTheFinalWait(t *testing.T) {
	h := watched(t, 10)
	h.commit(10)
	h.run(2*watchful.StallTimeout, busy)
	h.expectPhase(Waiting)
	if got := h.Progress().Warnings; len(got) != 1 || !strings.Contains(got[0], `thread "pool-1"`) {
		t.Errorf("got the warnings %q, want one that names the thread", got)
	}

	// A break in the work does not count.
	h.run(watchful.FinalWait-10*time.Second, idle)
	h.run(10*time.Second, busy)
	h.run(watchful.FinalWait-time.Second, idle)
	h.expectPhase(Waiting)
	h.run(5*time.Second, idle)
	h.expectPhase(Revoking)
	h.pause()
	h.expectPhase(Done)
}

func TestShortFinalWaitStillSeesABusyCopy(t *testing.T) {
	h := watched(t, 10)
	h.options.FinalWait = 2 * time.Second
	h.commit(10)
	h.run(time.Minute, busy)
	h.expectPhase(Waiting)
}

func TestStarvedSecondDoesNotPassForIdleness(t *testing.T) {
	options := watchful
	options.FinalWait = 2 * time.Second
	h := newHarness(t, 0, 10, options)
	h.SawProcesses()
	h.join("t")
	h.expectFetch(0, 0)
	h.run(time.Second, quiet.Sample{})
	h.run(minIdleTime-time.Second, idle)

	h.expectFetch(1, span(1, 10)...)
	h.commit(10)
	h.run(options.FinalWait, idle)
	h.expectPhase(Revoking)
}

func TestCopyThatStaysBusyFailsInTheEnd(t *testing.T) {
	h := watched(t, 10)
	h.commit(10)
	h.run(watchful.FinalWait+busyPatience*watchful.StallTimeout, busy)
	h.expectFailure(Unwatchable, `thread "pool-1" wakes up 20 times a second, against 0`)
}

func TestSteadyWorkOnOneBatchIsNoStall(t *testing.T) {
	h := watched(t, 10)
	h.run(busyPatience*watchful.StallTimeout-time.Minute, busy)
	h.expectPhase(Reading)
	h.commit(10)
	h.expectPhase(Waiting)
}

func TestEndlessRetryIsAStall(t *testing.T) {
	h := watched(t, 10)
	h.run(busyPatience*watchful.StallTimeout+lastChance, busy)
	h.expectFailure(Stalled, "It is still busy")
}

func TestCommitOfARevocationIsFollowedByTheFinalWait(t *testing.T) {
	h := watched(t, 10)
	h.run(watchful.StallTimeout, idle)
	h.expectPhase(Revoking)
	h.pause()
	h.commit(10)
	h.run(5*time.Minute, busy)
	h.expectPhase(Waiting)
	h.run(time.Minute, idle)
	h.expectPhase(Done)
}

func TestInterruptedPartSettlesOnlyIfItsCopyGoesQuiet(t *testing.T) {
	for name, test := range map[string]struct {
		rest func(*harness)
		want int64
	}{
		"quiet":              {func(h *harness) { h.pause(); h.run(restTime, idle) }, 10},
		"quiet after a time": {func(h *harness) { h.pause(); h.run(restTime, busy); h.run(2*restTime, idle) }, 10},
		"busy":               {func(h *harness) { h.pause(); h.run(maxRest, busy) }, 0},
		"hanging":            {func(h *harness) { h.pause(group.MemberName{ID: "a"}); h.run(maxRest, idle) }, 0},
		"another failure":    {func(h *harness) { h.Fail(Failuref(Interrupted, "stopped otherwise")) }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			h := watched(t, 40)
			h.task.SeesExit = true
			for _, offset := range []int64{5, 10, 20, 30} {
				h.run(watchful.FinalWait/2, idle)
				h.commit(offset)
			}
			h.Interrupt(h.now, Failuref(Interrupted, "stopped"))
			h.expectPhase(Resting)
			h.expectFetch(30)

			test.rest(h)
			h.expectFailure(Interrupted, "stopped")
			h.Exited(h.now, terminated)
			if got := h.Progress().Settled.Count(); got != test.want {
				t.Errorf("%d offsets are settled, want %d", got, test.want)
			}
		})
	}
}

func TestPartWithNothingToSettleStopsAtOnce(t *testing.T) {
	h := watched(t, 10)
	h.task.SeesExit = true
	h.Interrupt(h.now, Failuref(Interrupted, "stopped"))
	h.expectFailure(Interrupted, "stopped")
}
