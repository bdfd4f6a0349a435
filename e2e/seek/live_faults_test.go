//go:build e2e

package seek

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

var seekPhases = []group.SeekPhase{group.Withheld, group.Written, group.Fetched, group.Committed}

// A seek and a pause survive the loss of the active sidecar, of all sidecars, and of the command.
func TestSeekAndPauseSurviveFailures(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	k := rig.SharedLiveKafka(t)
	cases := []string{"franz-go-cooperative-batch"}
	if rig.Long {
		cases = append(cases, "franz-go-kip848-batch", "java-eager-auto", "librdkafka-kip848-auto",
			"sarama-eager-batch")
	}
	rig.RunEach(t, byName(cases), 5, func(t *testing.T, name, _ string) {
		c := rig.StartCluster(t, k, 3, 3)
		g, w := rig.NewLiveGroup(t, k, rig.BootstrapAddrs(c), "failing-"+name), rig.AllWorkers()[name]
		members := g.Start(t, w, w)
		failOver := func() {
			rig.Check(t, c.WaitSettled(3))
			rig.BounceActive(t, c)
		}
		restartAll := func() {
			c.Kill()
			rig.Check(t, c.Up(3))
		}
		for i, fail := range []func(){failOver, failOver, failOver, restartAll} {
			if began := time.Now(); rig.Long || i == 0 {
				g.SeekBack(t, 1, func() {
					g.WaitPhase(t, 1, began, seekPhases[i%3:]...)
					fail()
				})
			}
		}

		began := time.Now()
		command := g.Background(t, "seek", g.SeekFlags(3, 1)...)
		g.WaitPhase(t, 3, began, seekPhases...)
		command.Kill()
		g.CheckReplayed(t, 3, began, 1)

		g.PauseAndSeek(t, 2, func() {
			failOver()
			g.WaitFlowing(t, 0, 1, 3)
			restartAll()
		})
		g.Finish(t, members...)
	})
}

// When two seeks target the same partition, the newer one wins. The older command succeeds only if the group also read
// from its offset. A seek of another partition is unaffected, and the seeks complete even though one member dies and
// another joins.
func TestConcurrentLiveSeeks(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "it takes half a minute")
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k)
	g, w := rig.NewLiveGroup(t, k, s.Addr(), "live-concurrent"), rig.AllWorkers()["sarama-eager-batch"]
	members := g.Start(t, w, w)
	began := time.Now()
	older, other := g.Background(t, "seek", g.SeekFlags(1, 1)...), g.Background(t, "seek", g.SeekFlags(2, 1)...)
	g.WaitPhase(t, 1, began, seekPhases...)
	newer := g.Background(t, "seek", g.SeekFlags(1, 5)...)
	members[0].Kill()
	members[0] = g.Join(t, w)
	rig.CheckSucceeds(t, newer)
	rig.CheckSucceeds(t, other)
	g.CheckReplayed(t, 2, began, 1)
	g.WaitRead(t, 1, began, 5, g.End(1))
	out, code := rig.WaitCommand(t, older)
	if followed := slices.ContainsFunc(g.Reads(1, began), func(r rig.Read) bool { return r.Offset == 1 }); !followed {
		if rig.CheckContains(t, out, "replaced"); code == 0 {
			t.Errorf("the older command succeeded, but its offset was not read:\n%s", out)
		}
	}
	g.Finish(t, members...)
}

// A seek or pause that cannot be applied is rejected with the reason, and the group keeps reading from its current
// position.
func TestLiveSeekRefusals(t *testing.T) {
	t.Parallel()
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k)
	franz := rig.AllWorkers()["franz-go-cooperative-batch"]
	refusesBoth := func(t *testing.T, g *rig.LiveGroup, reason string) {
		g.Refused(t, reason, "seek", g.SeekFlags(0, 1)...)
		g.Refused(t, reason, "pause")
	}
	rig.RunEach(t, map[string]func(*testing.T, *rig.LiveGroup){
		"arguments": func(t *testing.T, g *rig.LiveGroup) {
			g.Start(t, franz)
			began := time.Now()
			g.Refused(t, "--live", "seek", g.Topic(0), "--to", "1")
			g.Refused(t, "end", "seek", g.SeekFlags(0, 1_000_000)...)
			g.Finish(t)
			g.CheckUnread(t, 0, began, 0, 10)
		},
		"assign": func(t *testing.T, g *rig.LiveGroup) {
			g.Join(t, rig.Worker{Client: rig.Client{Name: "java", Mode: "assign", Command: rig.JavaWorker},
				Commits: "batch"})
			g.Monitors[0].WaitWithin(t, 0, time.Time{}, 10, rig.NoLimit)
			refusesBoth(t, g, "assign()")
		},
		"transactions": func(t *testing.T, g *rig.LiveGroup) {
			copier := rig.CopyGroupFor(t, rig.Copiers()["franz-go"], s.Addr(), g.Name,
				rig.CreateTopic(t, k, g.Name+"-copied", 1))
			copier.Join(t, "10")
			g.WaitCommitted(t)
			refusesBoth(t, g, "transactions")
		},
		"upstream": func(t *testing.T, g *rig.LiveGroup) {
			g.Start(t, franz)
			rig.RunCLI(t, []string{"handover", g.Name, "--execute", "--bootstrap", s.Addr()})
			refusesBoth(t, g, "upstream cluster owns")
			g.Finish(t)
		},
	}, 4, func(t *testing.T, name string, test func(*testing.T, *rig.LiveGroup)) {
		test(t, rig.NewLiveGroup(t, k, s.Addr(), "refused-"+name))
	})
}

// A topic is deleted while a seek waits for a hung member. The command does not report success.
func TestLiveSeekFailsIfTopicIsDeleted(t *testing.T) {
	t.Parallel()
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k)
	g, w := rig.NewLiveGroup(t, k, s.Addr(), "live-deleted"), rig.AllWorkers()["librdkafka-eager-batch"]
	g.Start(t, w, w)
	g.Poison(t, 3, "hang")
	g.Feeding.Lock()
	t.Cleanup(g.Feeding.Unlock)
	began := time.Now()
	command := g.Background(t, "seek", append(g.SeekFlags(3, 1), "--wait", "1m")...)
	g.WaitPhase(t, 3, began, group.Withheld)
	deleted, err := rig.NewAdmin(t, k.Addrs()).DeleteTopic(t.Context(), g.Name)
	rig.Check(t, errors.Join(err, deleted.Err))
	out, code := rig.WaitCommand(t, command)
	if rig.CheckContains(t, out, "topic was deleted"); code == 0 {
		t.Errorf("the command succeeded:\n%s", out)
	}
}
