//go:build e2e

package seek

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// Kafka Streams is fenced for a seek, and kept out of its group for a pause. It survives both, and waits quietly.
func TestKafkaStreamsFollowsSeekAndWholePause(t *testing.T) {
	t.Parallel()
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k, rig.FastMirrorFlags...)
	streams := rig.Worker{Client: rig.Client{Name: "streams", Mode: "streams", Command: rig.JavaWorker}, Commits: "auto"}
	g := rig.NewLiveGroup(t, k, s.Addr(), "live-streams")
	members := g.Start(t, streams, streams)
	began := time.Now()
	rig.CheckContains(t, g.Run(t, "seek", g.SeekFlags(1, 1)...), "state stores")
	g.CheckReplayed(t, 1, began, 1)
	g.SkipBacklog(t, 0, nil)
	g.Refused(t, "as a whole", "pause", g.Topic(2))

	g.Run(t, "pause")
	pause := 10 * time.Second
	if rig.Long {
		pause = 6 * time.Minute // longer than max.poll.interval.ms and task.timeout.ms
	}
	time.Sleep(pause / 2) // a fenced member keeps reading until its next heartbeat
	paused, requests := time.Now(), requestCount(t, s)
	time.Sleep(pause / 2)
	for p := range rig.Partitions {
		g.CheckUnread(t, p, paused, 0, rig.NoLimit)
	}
	if rate := (requestCount(t, s) - requests) / time.Since(paused).Seconds(); rate > 100 {
		t.Errorf("the sidecar got %.0f requests a second during the pause", rate)
	} else {
		t.Logf("%.0f requests a second during the pause", rate)
	}
	g.Run(t, "resume")
	g.Finish(t, members...)
}

func requestCount(t *testing.T, s *lab.Sidecar) float64 {
	t.Helper()
	n, err := s.Metric("offset_sidecar_requests_total")
	rig.Check(t, err)
	return n
}

// One command skips a record on which a consumer retries, crashes, or has hung for a minute.
func TestLiveSeekSkipsPoisonRecord(t *testing.T) {
	t.Parallel()
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k, "--lag-every", "1s")
	cases := []string{"retry-kafkajs-eager-auto", "crash-franz-go-cooperative-batch", "hang-librdkafka-eager-batch"}
	if rig.Long {
		cases = append(cases, "retry-java-eager-batch", "retry-java-kip848-auto", "crash-librdkafka-eager-batch",
			"crash-sarama-eager-auto", "crash-franz-go-kip848-batch", "hang-java-eager-auto",
			"hang-java-cooperative-batch", "hang-librdkafka-kip848-batch", "hang-sarama-eager-auto",
			"hang-kafkajs-eager-auto", "hang-kafka-python-eager-batch")
	}
	rig.RunEach(t, byName(cases), 8, func(t *testing.T, name, _ string) {
		failure, variant, _ := strings.Cut(name, "-")
		g, w := rig.NewLiveGroup(t, k, s.Addr(), "poison-"+name), rig.AllWorkers()[variant]
		members := g.Start(t, w, w)
		poison := g.Poison(t, 3, failure)
		if failure == "crash" {
			rig.Repeat(t, func() {
				for i, m := range members {
					if !m.Alive() {
						time.Sleep(time.Second)
						members[i] = g.Join(t, w)
					}
				}
			})
		}
		wait.NoError(t, func() error {
			if n := len(g.Reads(3, poison.At)); failure != "hang" && n < 3 {
				return fmt.Errorf("the poison record was read %d times", n)
			}
			return nil
		})
		if failure == "crash" {
			rig.WaitExplained(t, s, g.Name, "without making progress", fmt.Sprintf("%d of %s-3", poison.Offset, g.Name))
		}
		if failure == "hang" { // sooner, the member could be finishing a slow batch
			time.Sleep(time.Until(poison.At.Add(time.Minute)))
		}
		g.Run(t, "seek", g.SeekFlags(3, "+1")...)
		done := time.Now()
		g.Finish(t)
		g.CheckUnread(t, 3, done, 0, poison.Offset+1)
	})
}

// These clients rejoin in the background while the application hangs, so they may get the partition back. The command
// succeeds only if it is read again. The seek takes effect once the application is restarted.
func TestLiveSeekReportsHungMemberThatRejoins(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "the command waits for a member that never reads")
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k)
	cases := []string{"franz-go-cooperative-batch", "franz-go-kip848-auto", "kafka-go-eager-batch",
		"aiokafka-eager-auto", "java-kip848-batch"}
	rig.RunEach(t, byName(cases), 5, func(t *testing.T, name, _ string) {
		g, w := rig.NewLiveGroup(t, k, s.Addr(), "hung-"+name), rig.AllWorkers()[name]
		members := g.Start(t, w, w)
		poison := g.Poison(t, 3, "hang")
		out, code := g.Try(t, "seek", append(g.SeekFlags(3, poison.Offset+1), "--release-timeout=15s", "--wait=1m")...)
		if followed := len(g.Reads(3, poison.At)) > 1; followed != (code == 0) {
			t.Errorf("exit status %d, but followed is %v:\n%s", code, followed, out)
		} else if !followed {
			rig.CheckContains(t, strings.ToLower(out), "restart", "127.0.0.1")
		}
		members[poison.Worker].Kill()
		g.Finish(t, g.Join(t, w))
		g.CheckUnread(t, 3, poison.At.Add(time.Microsecond), 0, poison.Offset+1)
	})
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
	rig.LongOnly(t, "it takes a minute")
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k)
	g, w := rig.NewLiveGroup(t, k, s.Addr(), "live-timed"), rig.AllWorkers()["franz-go-kip848-batch"]
	members := g.Start(t, w, w)
	until := time.Now().Add(20 * time.Second)
	g.Run(t, "pause", "--until", "20s")
	pausedAt := g.Append(t, 0, 1, "record")
	g.WaitFlowing(t, 0, 1, 2, 3)
	for _, r := range g.Reads(0, time.Time{}) {
		if r.Offset >= pausedAt && r.At.Before(until) {
			t.Fatalf("offset %d was read at %s, before the pause ended at %s", r.Offset, rig.Clock(r.At), rig.Clock(until))
		}
	}

	file, began := filepath.Join(t.TempDir(), "offsets.csv"), time.Now()
	rig.Check(t, os.WriteFile(file, fmt.Appendf(nil, "%[1]s,%[1]s,0,3\n%[1]s,%[1]s,3,4\n", g.Name), 0o600))
	rig.RunCLI(t, []string{"groups", "import", file, "--bootstrap", s.Addr(), "--live", "--execute"})
	g.CheckReplayed(t, 0, began, 3)
	g.CheckReplayed(t, 3, began, 4)
	g.Finish(t, members...)
}

// A group at the end of its topic replays five records, and its old offset is stored again without a new record.
// A seek to the end succeeds without a commit.
func TestLiveSeekInIdleTopic(t *testing.T) {
	t.Parallel()
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k, rig.FastMirrorFlags...)
	cases := []string{"sarama-eager-auto"}
	if rig.Long {
		cases = append(cases, "java-eager-auto", "kafka-python-eager-batch", "franz-go-cooperative-auto", "franz-go-kip848-batch", "java-kip848-batch",
			"librdkafka-eager-auto", "kafkajs-eager-auto", "kafka-go-eager-auto", "aiokafka-eager-batch")
	}
	rig.RunEach(t, byName(cases), 8, func(t *testing.T, name, _ string) {
		g, w := rig.NewLiveGroup(t, k, s.Addr(), "idle-"+name), rig.AllWorkers()[name]
		g.Start(t, w, w)
		g.Feeding.Lock()
		t.Cleanup(g.Feeding.Unlock)
		ends, began := g.WaitCommitted(t), time.Now()
		rig.CheckContains(t, g.Run(t, "seek", g.SeekFlags(1, -5)...), "1 of 1 partition followed")
		g.CheckReplayed(t, 1, began, ends[1]-5)
		for _, m := range g.Monitors {
			m.WaitWithin(t, 1, time.Now(), ends[1], ends[1])
		}
		g.Run(t, "seek", g.SeekFlags(2, "latest")...)
	})
}

// In a fetch session, Java names a partition only when its offset changes. It has last asked for the seek's target here,
// and has no other partition whose requests could drop this one from the session.
func TestLiveSeekIsSeenInAFetchSession(t *testing.T) {
	t.Parallel()
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k)
	g := rig.NewLiveGroup(t, k, s.Addr(), "live-session")
	g.Start(t, rig.AllWorkers()["java-eager-auto"])
	g.Feeding.Lock()
	t.Cleanup(g.Feeding.Unlock)
	ends := g.WaitCommitted(t)

	g.Run(t, "pause")
	for p := range ends {
		g.Append(t, p, 5, "record")
	}
	g.Run(t, "seek", "--all-topics", "--to", "+0", "--live")
	began := time.Now()
	g.Run(t, "resume")
	for p, end := range ends {
		g.CheckReplayed(t, p, began, end)
	}
	g.WaitStart(t, group.AtTarget)
}

// A hung application's client may rejoin, fetch the new offset and commit in the background. None of that is following.
func TestLiveSeekDoesNotCallHungConsumerFollowed(t *testing.T) {
	t.Parallel()
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k)
	cases := []string{"end-franz-go-cooperative-batch"}
	if rig.Long {
		for _, variant := range []string{"franz-go-kip848-auto", "aiokafka-eager-auto", "kafka-go-eager-auto",
			"librdkafka-eager-auto", "librdkafka-eager-batch", "java-kip848-auto", "sarama-eager-auto"} {
			cases = append(cases, "end-"+variant, "middle-"+variant)
		}
	}
	rig.RunEach(t, byName(cases), 8, func(t *testing.T, name, _ string) {
		where, variant, _ := strings.Cut(name, "-")
		g := rig.NewLiveGroup(t, k, s.Addr(), "unfollowed-"+name)
		g.Start(t, rig.AllWorkers()[variant])
		g.Feeding.Lock()
		t.Cleanup(g.Feeding.Unlock)
		poison := g.WaitCommitted(t)[3]
		g.Append(t, 3, map[string]int{"end": 1, "middle": 5}[where], "hang")
		g.WaitRead(t, 3, time.Time{}, poison, poison+1)
		out, _ := g.Try(t, "seek", append(g.SeekFlags(3, poison+1), "--release-timeout=5s", "--wait=15s")...)
		if strings.Contains(out, "1 of 1 partition followed") || !strings.Contains(out, "restart") {
			t.Errorf("the consumer still hangs, and needs a restart:\n%s", out)
		}
	})
}
