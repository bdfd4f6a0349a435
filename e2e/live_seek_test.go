//go:build e2e

package e2e

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// shortLiveMatrix has a client for each way to lose a seek: keeping the position (cooperative, kafka-python), stale
// commits (franz-go, kafka-go), and revoking a single partition (KIP-848).
var shortLiveMatrix = []string{"franz-go-cooperative-batch", "java-kip848-auto", "kafka-go-eager-batch",
	"kafka-python-eager-batch", "librdkafka-cooperative-batch", "mixed"}

// Two running members follow an undo, seeks in both directions, the undo of a seek, a pause, a seek during the pause
// and a resume. They neither exit nor skip any other record.
func TestRunningConsumersFollowSeeksAndPauses(t *testing.T) {
	t.Parallel()
	k := liveKafka(t)
	s := startSidecar(t, k, fastMirrorFlags...)
	workers, cases := allWorkers(), map[string][2]worker{}
	for name, w := range workers {
		cases[name] = [2]worker{w, w}
	}
	cases["mixed"] = [2]worker{workers["franz-go-kip848-batch"], workers["librdkafka-cooperative-auto"]}
	cases["mixed-java"] = [2]worker{workers["java-kip848-auto"], workers["java-eager-batch"]}
	maps.DeleteFunc(cases, func(name string, _ [2]worker) bool {
		return !long && !slices.Contains(shortLiveMatrix, name)
	})
	runEach(t, cases, 10, func(t *testing.T, name string, pair [2]worker) {
		g := newLiveGroup(t, k, s.Addr(), "live-"+name)
		members := g.start(t, pair[:]...)
		g.undo(t, s)
		g.seekBack(t, 1, nil)
		g.skipBacklog(t, 0, s)
		g.pauseAndSeek(t, 2, func() {
			members = append(members, g.join(t, pair[1]))
			waitMembers(t, g, len(members))
		})
		g.finish(t, members...)
	})
}

// undo rewinds all partitions to a recent time.
func (g *liveGroup) undo(t *testing.T, s *lab.Sidecar) {
	t.Helper()
	low, then := g.waitCommitted(t), time.Now()
	var high [partitions]int64
	for p := range high {
		high[p] = g.monitors[0].waitWithin(t, p, then, low[p], noLimit)
	}
	g.waitFlowing(t, 0, 1, 2, 3)
	ends, began := g.waitCommitted(t), time.Now()
	g.run(t, "undo", "--to", fmt.Sprint(then.UnixMilli()), "--live", "--admin", s.AdminAddr())
	for p := range ends {
		g.waitRead(t, p, began, high[p], ends[p])
		g.checkUnread(t, p, began, 0, low[p])
	}
}

// seekBack replays a partition from offset 1. It calls meanwhile, if any, while the command runs.
func (g *liveGroup) seekBack(t *testing.T, p int, meanwhile func()) {
	t.Helper()
	began := time.Now()
	command := g.background(t, "seek", g.seekFlags(p, 1)...)
	if meanwhile != nil {
		meanwhile()
	}
	checkSucceeds(t, command)
	g.checkReplayed(t, p, began, 1)
}

// checkReplayed waits until a partition has been read again from exactly the given offset to its end.
func (g *liveGroup) checkReplayed(t *testing.T, p int, since time.Time, from int64) {
	t.Helper()
	g.waitRead(t, p, since, from, g.end(p))
	g.checkUnread(t, p, since, 0, from)
}

// skipBacklog seeks past a backlog. If s is not nil, it undoes that and repeats it. A stale commit would move the
// offset back to the other side of the backlog.
func (g *liveGroup) skipBacklog(t *testing.T, p int, s *lab.Sidecar) {
	t.Helper()
	first := g.end(p)
	target := g.append(t, p, liveBacklog, "record")
	g.waitRead(t, p, time.Time{}, first, first+20)
	skip := func() (began time.Time) {
		began = time.Now()
		g.run(t, "seek", g.seekFlags(p, target)...)
		done := time.Now()
		g.waitRead(t, p, began, target, g.end(p))
		for _, m := range g.monitors {
			m.waitWithin(t, p, began, target, noLimit)
		}
		g.checkUnread(t, p, time.Time{}, target-1, target)
		g.checkUnread(t, p, done, 0, target)
		return began
	}
	if before := skip(); s != nil {
		began := time.Now()
		g.run(t, "undo", g.topic(p), "--to", fmt.Sprint(before.UnixMilli()), "--live", "--admin", s.AdminAddr())
		reached := g.monitors[0].waitWithin(t, p, began, 0, target-1)
		g.waitRead(t, p, began, reached, reached+20)
		g.waitRead(t, p, time.Time{}, 0, reached)
		g.monitors[1].waitWithin(t, p, began, 0, target-1)
		skip()
	}
	for offset := first; offset < target; offset++ {
		g.skipped[position{p, offset}] = true
	}
}

// pauseAndSeek pauses a partition, calls meanwhile, seeks the partition back to offset 2 and resumes it.
func (g *liveGroup) pauseAndSeek(t *testing.T, p int, meanwhile func()) {
	t.Helper()
	others := slices.Delete([]int{0, 1, 2, 3}, p, p+1)
	g.run(t, "pause", g.topic(p))
	pausedAt := g.append(t, p, 1, "record")
	g.waitFlowing(t, others...)
	meanwhile()
	g.waitFlowing(t, others...)
	began := time.Now()
	g.run(t, "seek", g.seekFlags(p, 2)...)
	g.waitFlowing(t, others...)
	for _, m := range g.monitors {
		m.waitWithin(t, p, began, 2, 2)
	}
	g.checkUnread(t, p, time.Time{}, pausedAt, noLimit)
	g.checkUnread(t, p, began, 0, noLimit)
	g.run(t, "resume", g.topic(p))
	g.checkReplayed(t, p, began, 2)
}

// waitMembers waits until the group is stable with n members.
func waitMembers(t *testing.T, g *liveGroup, n int) {
	t.Helper()
	adm := newAdmin(t, g.addr)
	wait.NoError(t, func() error {
		classic, err := adm.DescribeGroups(t.Context(), g.name)
		state, members := classic[g.name].State, len(classic[g.name].Members)
		if modern, _ := adm.DescribeConsumerGroups(t.Context(), g.name); len(modern[g.name].Members) > 0 {
			state, members = modern[g.name].State, len(modern[g.name].Members)
		}
		if state != "Stable" || members != n {
			return fmt.Errorf("the group is %s with %d members, want %d (%v)", state, members, n, err)
		}
		return nil
	})
}

// Kafka Streams is fenced for a seek, and kept out of its group for a pause. It survives both, and waits quietly.
func TestKafkaStreamsFollowsSeekAndWholePause(t *testing.T) {
	t.Parallel()
	k := liveKafka(t)
	s := startSidecar(t, k, fastMirrorFlags...)
	streams := worker{client{name: "streams", mode: "streams", command: javaWorker}, "auto"}
	g := newLiveGroup(t, k, s.Addr(), "live-streams")
	members := g.start(t, streams, streams)
	began := time.Now()
	checkContains(t, g.run(t, "seek", g.seekFlags(1, 1)...), "state stores")
	g.checkReplayed(t, 1, began, 1)
	g.skipBacklog(t, 0, nil)
	g.refused(t, "as a whole", "pause", g.topic(2))

	g.run(t, "pause")
	pause := 10 * time.Second
	if long {
		pause = 6 * time.Minute // longer than max.poll.interval.ms and task.timeout.ms
	}
	time.Sleep(pause / 2) // a fenced member keeps reading until its next heartbeat
	paused, requests := time.Now(), requestCount(t, s)
	time.Sleep(pause / 2)
	for p := range partitions {
		g.checkUnread(t, p, paused, 0, noLimit)
	}
	if rate := (requestCount(t, s) - requests) / time.Since(paused).Seconds(); rate > 100 {
		t.Errorf("the sidecar got %.0f requests a second during the pause", rate)
	} else {
		t.Logf("%.0f requests a second during the pause", rate)
	}
	g.run(t, "resume")
	g.finish(t, members...)
}

func requestCount(t *testing.T, s *lab.Sidecar) float64 {
	t.Helper()
	n, err := s.Metric("offset_sidecar_requests_total")
	check(t, err)
	return n
}

// One command skips a record on which a consumer retries, crashes or hangs.
func TestLiveSeekSkipsPoisonRecord(t *testing.T) {
	t.Parallel()
	k := liveKafka(t)
	s := startSidecar(t, k, "--lag-every", "1s")
	cases := []string{"retry-kafkajs-eager-auto", "crash-franz-go-cooperative-batch", "hang-librdkafka-eager-batch"}
	if long {
		cases = append(cases, "retry-java-eager-batch", "retry-java-kip848-auto", "crash-librdkafka-eager-batch",
			"crash-sarama-eager-auto", "crash-franz-go-kip848-batch", "hang-java-eager-auto",
			"hang-java-cooperative-batch", "hang-librdkafka-kip848-batch", "hang-sarama-eager-auto",
			"hang-kafkajs-eager-auto", "hang-kafka-python-eager-batch")
	}
	runEach(t, byName(cases), 8, func(t *testing.T, name, _ string) {
		failure, variant, _ := strings.Cut(name, "-")
		g, w := newLiveGroup(t, k, s.Addr(), "poison-"+name), allWorkers()[variant]
		members := g.start(t, w, w)
		poison := g.poison(t, 3, failure)
		if failure == "crash" {
			repeat(t, func() {
				for i, m := range members {
					if !m.Alive() {
						time.Sleep(time.Second)
						members[i] = g.join(t, w)
					}
				}
			})
		}
		wait.NoError(t, func() error {
			if n := len(g.reads(3, poison.at)); failure != "hang" && n < 3 {
				return fmt.Errorf("the poison record was read %d times", n)
			}
			return nil
		})
		if failure == "crash" {
			waitExplained(t, s, g.name, g.name+":3 --to +1 --live")
		}
		g.run(t, "seek", g.seekFlags(3, "+1")...)
		done := time.Now()
		g.finish(t)
		g.checkUnread(t, 3, done, 0, poison.offset+1)
	})
}

// These clients rejoin in the background while the application hangs, so they may get the partition back. The command
// succeeds only if it is read again. The seek takes effect once the application is restarted.
func TestLiveSeekReportsHungMemberThatRejoins(t *testing.T) {
	t.Parallel()
	longOnly(t, "the command waits for a member that never reads")
	k := liveKafka(t)
	s := startSidecar(t, k)
	cases := []string{"franz-go-cooperative-batch", "franz-go-kip848-auto", "kafka-go-eager-batch",
		"aiokafka-eager-auto", "java-kip848-batch"}
	runEach(t, byName(cases), 5, func(t *testing.T, name, _ string) {
		g, w := newLiveGroup(t, k, s.Addr(), "hung-"+name), allWorkers()[name]
		members := g.start(t, w, w)
		poison := g.poison(t, 3, "hang")
		out, code := g.try(t, "seek", append(g.seekFlags(3, poison.offset+1), "--wait", "1m")...)
		if followed := len(g.reads(3, poison.at)) > 1; followed != (code == 0) {
			t.Errorf("exit status %d, but followed is %v:\n%s", code, followed, out)
		} else if !followed {
			checkContains(t, strings.ToLower(out), "restart", "127.0.0.1")
		}
		members[poison.worker].Kill()
		g.finish(t, g.join(t, w))
		g.checkUnread(t, 3, poison.at.Add(time.Microsecond), 0, poison.offset+1)
	})
}

// poison writes a record with the given value at the committed offset of a partition, and waits until it is read.
func (g *liveGroup) poison(t *testing.T, p int, value string) read {
	t.Helper()
	g.feeding.Lock()
	defer g.feeding.Unlock()
	g.waitCommitted(t)
	began := time.Now()
	offset := g.append(t, p, 1, value)
	g.waitRead(t, p, began, offset, offset+1)
	return g.reads(p, began)[0]
}

func byName(names []string) map[string]string {
	all := map[string]string{}
	for _, name := range names {
		all[name] = name
	}
	return all
}

// A pause with --until ends automatically, and a file of offsets can be imported into a running group.
func TestTimedPauseAndLiveImport(t *testing.T) {
	t.Parallel()
	longOnly(t, "it takes a minute")
	k := liveKafka(t)
	s := startSidecar(t, k)
	g, w := newLiveGroup(t, k, s.Addr(), "live-timed"), allWorkers()["franz-go-kip848-batch"]
	members := g.start(t, w, w)
	until := time.Now().Add(20 * time.Second)
	g.run(t, "pause", "--until", "20s")
	pausedAt := g.append(t, 0, 1, "record")
	g.waitFlowing(t, 0, 1, 2, 3)
	for _, r := range g.reads(0, time.Time{}) {
		if r.offset >= pausedAt && r.at.Before(until) {
			t.Fatalf("offset %d was read at %s, before the pause ended at %s", r.offset, clock(r.at), clock(until))
		}
	}

	file, began := filepath.Join(t.TempDir(), "offsets.csv"), time.Now()
	check(t, os.WriteFile(file, fmt.Appendf(nil, "%[1]s,%[1]s,0,3\n%[1]s,%[1]s,3,4\n", g.name), 0o600))
	runCLI(t, []string{"groups", "import", file, "--bootstrap", s.Addr(), "--live", "--execute"})
	g.checkReplayed(t, 0, began, 3)
	g.checkReplayed(t, 3, began, 4)
	g.finish(t, members...)
}

// A group at the end of its topic replays five records, and commits its old offset once. That looks like a stale
// commit, but must be stored eventually. A seek to the end succeeds without a commit.
func TestLiveSeekInIdleTopic(t *testing.T) {
	t.Parallel()
	k := liveKafka(t)
	s := startSidecar(t, k, fastMirrorFlags...)
	cases := []string{"sarama-eager-auto"}
	if long {
		cases = append(cases, "franz-go-cooperative-auto", "franz-go-kip848-batch", "java-kip848-batch",
			"librdkafka-eager-auto", "kafkajs-eager-auto", "kafka-go-eager-auto", "aiokafka-eager-batch")
	}
	runEach(t, byName(cases), 8, func(t *testing.T, name, _ string) {
		g, w := newLiveGroup(t, k, s.Addr(), "idle-"+name), allWorkers()[name]
		g.start(t, w, w)
		g.feeding.Lock()
		t.Cleanup(g.feeding.Unlock)
		ends, began := g.waitCommitted(t), time.Now()
		g.run(t, "seek", g.seekFlags(1, -5)...)
		g.checkReplayed(t, 1, began, ends[1]-5)
		done := time.Now()
		g.run(t, "seek", g.seekFlags(2, "latest")...)
		g.monitors[0].waitWithin(t, 1, done, ends[1], ends[1])
		g.monitors[1].waitWithin(t, 1, time.Now(), ends[1], ends[1])
	})
}
