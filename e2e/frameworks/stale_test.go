//go:build e2e

package frameworks

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// After a live rewind, a stale commit must not be stored, and a true one must.

// franz-go commits its old batch after the seek. Its next poll has the whole replay, so no lower commit follows.
func TestPlainLoopThatIsRestartedDuringAReplaySkipsNothing(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	a := newApplication(t, "franz-go")
	a.stopFlow(t)
	target := a.End(0)
	a.startAfter(t, 2400) // a replay of two minutes
	oldBatch := a.Append(t, 0, 300, "backlog")
	instance := a.Join(t, a.worker)
	a.WaitRead(t, 0, time.Time{}, oldBatch-299, oldBatch-290)

	seek := a.Background(t, "seek", a.SeekFlags(0, target)...)
	a.WaitRead(t, 0, time.Time{}, target, target+1)
	time.Sleep(75 * time.Second)
	rig.Check(t, instance.Signal(syscall.SIGTERM))
	rig.ExpectExit(t, instance, 0)
	reads := a.Reads(0, time.Time{})
	reached := reads[len(reads)-1].Offset

	restarted := time.Now()
	a.Append(t, 0, 1, "record")
	a.Join(t, a.worker)
	if first := a.firstRead(t, 0, restarted); first > reached+1 {
		t.Errorf("the replay had reached offset %d, and continues at %d", reached, first)
	}
	rig.CheckSucceeds(t, seek)
}

// Each run commits once and leaves, which is too soon for any commit that waits for a later one.
func TestJobMakesProgressAfterALiveRewind(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	a := newApplication(t, "franz-go-job")
	a.stopFlow(t)
	a.startAfter(t, 1)
	next := a.End(0)
	a.Append(t, 0, 1000, "record")

	run := func() {
		t.Helper()
		began := time.Now()
		rig.ExpectExit(t, a.Join(t, a.worker), 0)
		if first := a.firstRead(t, 0, began); first != next {
			t.Fatalf("a run starts at offset %d, want %d", first, next)
		}
		next += 100
	}
	run()
	a.Run(t, "seek", a.SeekFlags(0, -5)...)
	next -= 5
	for range 3 {
		run()
	}
}

// trueLagWithin is how long after a rewind has ended the lag of an ordinary consumer may be overstated.
const trueLagWithin = time.Minute

// With a backlog, Java fetches again only once it has processed all that it has.
func TestTrueLagShowsSoonAfterARewind(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	type consumer struct {
		framework string
		backlog   int
	}
	cases := map[string]consumer{
		"java-backlog": {"java-auto", 30_000}, "java-quiet": {"java-auto", 0},
		"librdkafka-backlog": {"librdkafka", 30_000}, "librdkafka-quiet": {"librdkafka", 0},
	}

	rig.RunEach(t, cases, len(cases), func(t *testing.T, _ string, c consumer) {
		a := newApplication(t, c.framework)
		a.stopFlow(t)
		a.startAfter(t, 1)
		first := a.End(0)
		a.Append(t, 0, 10+c.backlog, "quick")
		a.Join(t, a.worker)
		a.Monitors[0].WaitWithin(t, 0, time.Now(), first+10, rig.NoLimit)

		began := time.Now()
		a.Run(t, "seek", a.SeekFlags(0, -5)...)
		ended := time.Now()
		a.waitTrueLag(t)
		t.Logf("the command took %v", ended.Sub(began).Round(time.Second))
		rig.CheckTime(t, "from its end until the lag is true", time.Since(ended), trueLagWithin)

		if c.backlog > 0 {
			a.waitProgressShown(t)
		}
	})
}

// kcat has librdkafka's client id, and its last fetch stays below the consumer's offset for good.
func TestLagClearsAfterALookWithKcat(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	a := startApplication(t, "librdkafka", 1)
	a.stopFlow(t)
	target := a.End(0)
	a.Append(t, 0, 1500, "quick")
	a.WaitCommitted(t)

	began := time.Now()
	a.Run(t, "seek", a.SeekFlags(0, target)...)

	// The limits keep kcat from fetching to the end, as a large log would.
	_, err := lab.Run(nil, "kcat", "-C", "-b", a.Addr, "-t", a.Name, "-p", "0", "-o", fmt.Sprint(target), "-c", "1",
		"-X", "fetch.message.max.bytes=2048", "-X", "queued.min.messages=1")
	rig.Check(t, err)
	a.CheckReplayed(t, 0, began, target)
	a.waitTrueLag(t)
}

// waitTrueLag waits until 'groups describe' shows an offset in partition 0 that is past all that has been read so far, and
// no further behind the application than an automatic commit is.
func (a *application) waitTrueLag(t *testing.T) {
	t.Helper()
	const commitDelay = 15 * time.Second // the interval, one batch, and time to spare
	readBefore := func(at time.Time) (next int64) {
		for _, r := range a.Reads(0, time.Time{}) {
			if r.At.Before(at) {
				next = max(next, r.Offset+1)
			}
		}
		return next
	}

	floor := readBefore(time.Now())
	wait.NoError(t, func() error {
		time.Sleep(time.Second)
		want := max(floor, readBefore(time.Now().Add(-commitDelay)))
		r := a.describe(t)
		if r.Status == "stalled" {
			t.Fatalf("the group is called stalled: %s", r.Summary)
		}
		if shown := r.Offsets[0].Offset; shown < want {
			return fmt.Errorf("the offset is shown as %d, want at least %d", shown, want)
		}
		return nil
	})
}

// waitProgressShown waits until 'groups explain' says that the group is working off its backlog.
func (a *application) waitProgressShown(t *testing.T) {
	t.Helper()
	wait.NoError(t, func() error {
		time.Sleep(time.Second)
		r := a.describe(t)
		out, err := rig.TryCLI(t, "groups", "explain", a.Name, "--bootstrap", a.Addr)
		rig.Check(t, err)
		if r.Status == "stalled" || strings.Contains(strings.Join(strings.Fields(out), " "), " 0 records a second, while") {
			t.Fatalf("the consumer is working, but:\n%s", out)
		}
		if r.Activity == nil || r.Activity.CatchUpSeconds == 0 {
			return fmt.Errorf("it does not say when the group will catch up:\n%s", out)
		}
		t.Log(out)
		return nil
	})
}
