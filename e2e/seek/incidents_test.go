//go:build e2e

package seek

import (
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// A person and a script pause the same group, while its sidecar goes back to 0.9.0 and forward again.
func TestOverlappingPausesAcrossVersions(t *testing.T) {
	t.Parallel()
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k)
	g := rig.NewLiveGroup(t, k, s.Addr(), "overlapping-pauses")
	worker := g.Start(t, rig.AllWorkers()["java-eager-auto"])[0]
	g.WaitCommitted(t)

	old := rig.BuildVersion(t, "0.9.0")
	runOld := func(args ...string) string {
		args = append(append([]string{"groups"}, args...), "--bootstrap", s.Addr(), g.Name)
		out, err := exec.Command(old, args...).CombinedOutput()
		t.Logf("%s:\n%s", args, out)
		rig.Check(t, err)
		return string(out)
	}
	restart := func(command func(*exec.Cmd)) {
		rig.TerminateCleanly(t, s)
		s.Command = command
		rig.Check(t, s.Up())
	}

	g.Run(t, "pause", g.Topic(3), "--user", "ann", "--reason", "do not resume")
	pausedAt := g.Append(t, 3, 1, "record")
	checkOnlyAnnsPauseIsLeft := func() {
		t.Helper()
		g.WaitFlowing(t, 0, 1, 2)
		g.CheckUnread(t, 3, time.Time{}, pausedAt, rig.NoLimit)
	}

	g.Run(t, "pause", "--id", "script")
	rig.CheckContains(t, g.Run(t, "resume", "--id", "script"), "stay in force", "by ann: do not resume")
	checkOnlyAnnsPauseIsLeft()

	runOld("pause", g.Topic(3), "--until", "10s", "--execute")
	g.Run(t, "pause", "--until", "15s")
	restart(func(cmd *exec.Cmd) { cmd.Path = old })
	g.Refused(t, "could end other people's pauses", "resume", "--id", "script")
	g.Refused(t, "could end other people's pauses", "pause", "--until", "1s")
	wait.For(t, "the timed pauses end", func() bool { return !strings.Contains(runOld("describe"), "all topics") })
	checkOnlyAnnsPauseIsLeft()

	// A command that means the same in both versions works during an upgrade.
	rig.CheckContains(t, g.Run(t, "pause", g.Topic(0)), "To undo: offset-sidecar groups resume --topic")
	g.Run(t, "resume", g.Topic(0))
	checkOnlyAnnsPauseIsLeft()

	restart(nil)
	rig.CheckContains(t, g.Run(t, "pause", g.Topic(3)), "by ann: do not resume")
	checkOnlyAnnsPauseIsLeft()
	runOld("resume", "--execute")
	g.Finish(t, worker)
}

func TestRangesHaveLateRecordsAndTheWorkOfAPool(t *testing.T) {
	t.Parallel()
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k)
	h := history{t, k, rig.NewAdmin(t, s.Addr()), rig.CreateTopic(t, k, "late-and-pool", 1)}

	// Ten records a second, of which the last was written over four minutes late.
	epoch := time.Now().Add(-time.Hour).Truncate(time.Second)
	records := numbered(h.name, epoch, 0, 2500)
	for n, r := range records[:2499] {
		r.Timestamp = epoch.Add(time.Duration(n) * 100 * time.Millisecond)
	}
	records[2499].Timestamp = epoch.Add(time.Second)
	produce(t, rig.NewClient(t, k.Addrs()), records...)

	// The pool has processed everything, but its commits wait for the oldest records.
	from := h.commit(0)
	to := h.commit(19)
	h.commit(20)
	h.commit(2400)
	h.succeeds(s.Addr(), "range --processed --from "+from+" --to "+to, `"start": 0, "stop": 2400`)
	h.succeeds(s.Addr(), "range --written --from 2h --to "+epoch.Add(2*time.Second).Format(time.RFC3339), `"stop": 2500`)

	h.succeeds(s.Addr(), "seek --all-topics --to latest --user ann --reason poison --execute")
	h.succeeds(s.Addr(), "undo --to "+to, "from 2400 to 2499", "by ann: poison")
}
