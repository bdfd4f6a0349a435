//go:build e2e

package frameworks

import (
	"fmt"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

// Quix Streams needs a changelog partition for each input partition, and never commits in it.
func TestQuixKeepsItsChangelogs(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	a := startApplication(t, "quix", 2)
	changelog := "changelog__" + a.Name + "--" + a.Name + "--default"

	a.Run(t, "pause")
	a.Run(t, "resume", "--topic", a.Name)
	a.WaitFlowing(t, 0, 1, 2, 3)
	offsets, err := rig.NewAdmin(t, a.Addr).FetchOffsets(rig.Context(t), a.Name)
	rig.Check(t, err)
	if len(offsets[changelog]) > 0 {
		t.Errorf("the pause has stored offsets in the changelog: %v", offsets[changelog])
	}

	a.Refused(t, "changelog", "seek", "--topic", changelog+":0", "--to", "earliest", "--live")
	a.Refused(t, "changelog", "pause", "--topic", changelog)
	a.Run(t, "seek", "--all-topics", "--to", "-5", "--live")
	a.Finish(t, a.instances...)
}

// A removed Faust member commits without a generation. That must not look like a consumer that uses assign(), nor
// replace the seek.
func TestFaustFollowsSeekInPause(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	a := startApplication(t, "faust", 1)
	first, _ := a.startBacklog(t, 1, backlogRecords)

	a.Run(t, "pause")
	a.Run(t, "seek", a.SeekFlags(1, first-5)...)
	time.Sleep(longestHeartbeat)
	resumed := time.Now()
	a.Run(t, "resume")
	a.CheckReplayed(t, 1, resumed, first-5)
	a.Finish(t, a.instances...)
}

// Pekko commits its old position up to 10 s after it has got its partitions back, and replays them one at a time. So in
// most of them no lower commit follows for minutes.
func TestPekkoReplaysAllOfALongRewindThroughARebalance(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	const records = 2200 // 110 s for each partition
	a := startApplication(t, "pekko", 2)
	a.stopFlow(t)

	// The old positions are near the end of the backlog, and are still advancing when the seek comes.
	first := a.WaitCommitted(t)
	a.Run(t, "pause")
	for p := range first {
		a.Append(t, p, records, "backlog")
	}
	a.Run(t, "seek", "--all-topics", "--to", fmt.Sprint("+", records-200), "--live")
	a.Run(t, "resume")
	for p := range first {
		a.WaitRead(t, p, time.Time{}, first[p]+records-200, first[p]+records-100)
	}

	began := time.Now()
	a.Run(t, "seek", "--all-topics", "--to", "earliest", "--live")
	time.Sleep(70 * time.Second) // longer than 0.8.0 kept a stale commit from being stored
	a.Join(t, rig.Frameworks(t)["pekko"])
	for p := range first {
		for offset := int64(0); offset < a.End(p); offset += 100 {
			a.WaitRead(t, p, began, offset, min(offset+100, a.End(p)))
		}
	}
	a.WaitCommitted(t)
}

// With --release-timeout, a seek does remove Reactor Kafka in the middle of its batch, which ends it.
func TestSeekSaysThatTheApplicationHasEnded(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	a := startApplication(t, "reactor", 1)
	a.startBacklog(t, 0, backlogRecords)

	out, code := a.command(t, "seek", append(a.SeekFlags(0, 1), "--release-timeout=5s", "--wait=45s")...)
	if code == 0 {
		t.Error("the command has succeeded")
	}
	rig.CheckContains(t, out, "left the group during the seek", "no member is left")
	rig.ExpectExit(t, a.instances[0], 1)
}
