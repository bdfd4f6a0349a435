//go:build e2e

package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/router"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// waitPhase waits until a seek of partition p that was requested at or after the given time is in one of the phases.
func (g *liveGroup) waitPhase(t *testing.T, p int, after time.Time, phases ...group.SeekPhase) {
	t.Helper()
	cl := newClient(t, g.addr)
	wait.NoError(t, func() error {
		resp, err := router.ControlRequest(g.name, nil, false).RequestWith(t.Context(), cl)
		if err != nil || resp.Resources[0].ErrorCode != 0 {
			return errors.Join(err, errors.New("the group's state is not available"))
		}
		var state struct{ Control group.Control }
		check(t, json.Unmarshal([]byte(*resp.Resources[0].ErrorMessage), &state))
		if !slices.ContainsFunc(state.Control.Seeks, func(s group.Seek) bool {
			return int(s.Partition) == p && s.Since >= after.UnixMilli() && slices.Contains(phases, s.Phase)
		}) {
			return fmt.Errorf("the seeks are %+v", state.Control.Seeks)
		}
		return nil
	})
}

var seekPhases = []group.SeekPhase{group.Releasing, group.Written, group.Fetched, group.Committed}

// A seek and a pause survive the loss of the active sidecar, of all sidecars, and of the command.
func TestSeekAndPauseSurviveFailures(t *testing.T) {
	t.Parallel()
	k := liveKafka(t)
	cases := []string{"franz-go-cooperative-batch"}
	if long {
		cases = append(cases, "franz-go-kip848-batch", "java-eager-auto", "librdkafka-kip848-auto",
			"sarama-eager-batch")
	}
	runEach(t, byName(cases), 5, func(t *testing.T, name, _ string) {
		c := startCluster(t, k, 3, 3, fastMirrorFlags...)
		g, w := newLiveGroup(t, k, bootstrapAddrs(c), "failing-"+name), allWorkers()[name]
		members := g.start(t, w, w)
		failOver := func() {
			check(t, c.WaitSettled(3))
			bounceActive(t, c)
		}
		restartAll := func() {
			c.Kill()
			check(t, c.Up(3))
		}
		for i, fail := range []func(){failOver, failOver, failOver, restartAll} {
			if began := time.Now(); long || i == 0 {
				g.seekBack(t, 1, func() {
					g.waitPhase(t, 1, began, seekPhases[i%3:]...)
					fail()
				})
			}
		}

		began := time.Now()
		command := g.background(t, "seek", g.seekFlags(3, 1)...)
		g.waitPhase(t, 3, began, seekPhases...)
		command.Kill()
		g.checkReplayed(t, 3, began, 1)

		g.pauseAndSeek(t, 2, func() {
			failOver()
			g.waitFlowing(t, 0, 1, 3)
			restartAll()
		})
		g.finish(t, members...)
	})
}

// When two seeks target the same partition, the newer one wins. The older command succeeds only if the group also read
// from its offset. A seek of another partition is unaffected, and the seeks complete even though one member dies and
// another joins.
func TestConcurrentLiveSeeks(t *testing.T) {
	t.Parallel()
	longOnly(t, "it takes half a minute")
	k := liveKafka(t)
	s := startSidecar(t, k)
	g, w := newLiveGroup(t, k, s.Addr(), "live-concurrent"), allWorkers()["sarama-eager-batch"]
	members := g.start(t, w, w)
	began := time.Now()
	older, other := g.background(t, "seek", g.seekFlags(1, 1)...), g.background(t, "seek", g.seekFlags(2, 1)...)
	g.waitPhase(t, 1, began, seekPhases...)
	newer := g.background(t, "seek", g.seekFlags(1, 5)...)
	members[0].Kill()
	members[0] = g.join(t, w)
	checkSucceeds(t, newer)
	checkSucceeds(t, other)
	g.checkReplayed(t, 2, began, 1)
	g.waitRead(t, 1, began, 5, g.end(1))
	out, code := waitCommand(t, older)
	if followed := slices.ContainsFunc(g.reads(1, began), func(r read) bool { return r.offset == 1 }); !followed {
		if checkContains(t, out, "replaced"); code == 0 {
			t.Errorf("the older command succeeded, but its offset was not read:\n%s", out)
		}
	}
	g.finish(t, members...)
}

// A seek or pause that cannot be applied is rejected with the reason, and the group keeps reading from its current
// position.
func TestLiveSeekRefusals(t *testing.T) {
	t.Parallel()
	k := liveKafka(t)
	s := startSidecar(t, k)
	franz := allWorkers()["franz-go-cooperative-batch"]
	refusesBoth := func(t *testing.T, g *liveGroup, reason string) {
		g.refused(t, reason, "seek", g.seekFlags(0, 1)...)
		g.refused(t, reason, "pause")
	}
	runEach(t, map[string]func(*testing.T, *liveGroup){
		"arguments": func(t *testing.T, g *liveGroup) {
			g.start(t, franz)
			began := time.Now()
			g.refused(t, "--live", "seek", g.topic(0), "--to", "1")
			g.refused(t, "end", "seek", g.seekFlags(0, 1_000_000)...)
			g.finish(t)
			g.checkUnread(t, 0, began, 0, 10)
		},
		"assign": func(t *testing.T, g *liveGroup) {
			g.join(t, worker{client{name: "java", mode: "assign", command: javaWorker}, "batch"})
			g.monitors[0].waitWithin(t, 0, time.Time{}, 10, noLimit)
			refusesBoth(t, g, "assign()")
		},
		"transactions": func(t *testing.T, g *liveGroup) {
			copier := copyGroupFor(t, copiers()["franz-go"], s.Addr(), g.name, createTopic(t, k, g.name+"-copied", 1))
			copier.join(t, "10")
			g.waitCommitted(t)
			refusesBoth(t, g, "transactions")
		},
		"upstream": func(t *testing.T, g *liveGroup) {
			g.start(t, franz)
			runCLI(t, []string{"handover", g.name, "--execute", "--bootstrap", s.Addr()})
			refusesBoth(t, g, "upstream cluster owns")
			g.finish(t)
		},
	}, 4, func(t *testing.T, name string, test func(*testing.T, *liveGroup)) {
		test(t, newLiveGroup(t, k, s.Addr(), "refused-"+name))
	})
}

// A topic is deleted while a seek waits for a hung member. The command does not report success.
func TestLiveSeekFailsIfTopicIsDeleted(t *testing.T) {
	t.Parallel()
	k := liveKafka(t)
	s := startSidecar(t, k)
	g, w := newLiveGroup(t, k, s.Addr(), "live-deleted"), allWorkers()["librdkafka-eager-batch"]
	g.start(t, w, w)
	g.poison(t, 3, "hang")
	g.feeding.Lock()
	t.Cleanup(g.feeding.Unlock)
	began := time.Now()
	command := g.background(t, "seek", append(g.seekFlags(3, 1), "--wait", "1m")...)
	g.waitPhase(t, 3, began, group.Releasing)
	deleted, err := newAdmin(t, k.Addrs()).DeleteTopic(t.Context(), g.name)
	check(t, errors.Join(err, deleted.Err))
	out, code := waitCommand(t, command)
	if checkContains(t, out, "topic was deleted"); code == 0 {
		t.Errorf("the command succeeded:\n%s", out)
	}
}

// While any voter runs an older release, seek and pause are rejected, regardless of which sidecar receives the request
// and which one is active.
func TestLiveSeekNeedsUpgradedVoters(t *testing.T) {
	t.Parallel()
	longOnly(t, "it takes a minute")
	k := liveKafka(t)
	c := releasedCluster(t, k, releaseWithKIP848)
	g, w := newLiveGroup(t, k, bootstrapAddrs(c), "live-upgraded"), allWorkers()["franz-go-kip848-batch"]
	members := g.start(t, w)
	began := time.Now()
	for _, s := range c.Sidecars {
		for _, asked := range c.Sidecars {
			g.refused(t, "upgrade", "seek", append(g.seekFlags(1, 1), "--bootstrap", asked.Addr())...)
			g.refused(t, "upgrade", "pause", "--bootstrap", asked.Addr())
		}
		upgrade(t, c, s)
	}
	g.waitFlowing(t, 0, 1, 2, 3)
	g.checkUnread(t, 1, began, 0, 10)
	wait.NoError(t, func() error { // until gossip has spread the last sidecar's version
		if out, code := g.try(t, "seek", g.seekFlags(1, 1)...); code != 0 && strings.Contains(out, "upgrade") {
			return errors.New(out)
		} else if code != 0 {
			t.Fatal(out)
		}
		return nil
	})
	g.checkReplayed(t, 1, began, 1)
	g.finish(t, members...)
}
