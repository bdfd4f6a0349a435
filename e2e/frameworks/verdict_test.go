//go:build e2e

package frameworks

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

// A live seek exits with 0 if the application follows it, and only then.

// librdkafka fetches its whole backlog at once, and then asks for the end of the log, which is the target.
func TestSkipToLatestFailsForAnApplicationWithItsOwnOffsets(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	a := startApplication(t, "librdkafka-own-offsets", 1)
	a.stopFlow(t)
	first := a.End(0)
	last := a.Append(t, 0, 10*backlogRecords, "backlog")
	a.WaitRead(t, 0, time.Time{}, first, first+5)

	out, code := a.command(t, "seek", append(a.SeekFlags(0, "latest"), "--wait=45s")...)
	if next := a.firstRead(t, 0, time.Now()); next > last {
		t.Fatalf("the application has followed, to offset %d", next)
	}
	if code == 0 {
		t.Errorf("the command has succeeded, but the application reads on through its backlog:\n%s", out)
	}
}

// A long poll from before the seek delivers the target, so the consumer never asks for it. That depends on timing.
func TestSkipToLatestSucceedsForACooperativeConsumerThatHasCaughtUp(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	a := startApplication(t, "java-cooperative", 1)
	a.stopFlow(t)
	rig.Repeat(t, func() {
		a.Append(t, 0, 1, "record")
		time.Sleep(200 * time.Millisecond) // a long poll then lasts almost as long as it may
	})
	for range 4 {
		time.Sleep(2 * time.Second)
		a.Run(t, "seek", a.SeekFlags(0, "latest")...)
	}

	end := a.End(0)
	a.WaitRead(t, 0, time.Time{}, end, end+8)
}

// Arroyo commits nothing until it is past its old offset, which takes longer here than the command waits.
func TestRewindSucceedsForArroyoBeforeItCommits(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	a := newApplication(t, "arroyo")
	a.stopFlow(t)
	target := a.End(0)
	a.startAfter(t, 3000) // a replay of 150 s
	a.Append(t, 0, 1, "record")
	a.Join(t, a.worker)
	a.WaitCommitted(t)

	began := time.Now()
	t.Log(a.Run(t, "seek", a.SeekFlags(0, target)...))
	a.WaitRead(t, 0, began, target, target+100)
	a.CheckUnread(t, 0, began, 0, target)
}

// @platformatic/kafka without retries ends its stream if its fetch session is broken.
func TestSeekLeavesTheFetchSessionsOfOtherGroupsAlone(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	a := startApplication(t, "java-auto", 1)
	other := rig.NewLiveGroup(t, kafkaFor(t, "platformatic"), a.Addr, a.Name+"-other")
	bystander := other.Start(t, rig.Frameworks(t)["platformatic"])[0]

	a.SeekBack(t, 0, nil)
	if !bystander.Alive() {
		t.Fatalf("the other group's consumer has exited:\n%s", bystander.Tail(20))
	}
	other.Finish(t, bystander)
}
