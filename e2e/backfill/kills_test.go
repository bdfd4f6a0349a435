//go:build e2e

package backfill

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// killScene is a stopped group with a backlog, whose applications all append to one file.
type killScene struct {
	*scene
	random   *rand.Rand
	habit    string
	store    string
	tempDir  string
	launcher *lab.Process
	seen     []int // the pids of workers and copies
	midWork  int   // the strikes that met running copies, and records that were still to do
}

// TEST_SEED selects another sequence. Production is much faster than a copy, so that one that lingers leaves keys stale.
func TestBacklogByKeySurvivesKillsAtAnyInstant(t *testing.T) {
	seed := testseed.One(t, 1)
	for stream, name := range []string{"plain/repeat", "plain/production", "queues/repeat", "queues/production"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			habit, ending, _ := strings.Cut(name, "/")
			s := newKillScene(t, habit, rand.New(rand.NewPCG(seed, uint64(stream))))
			s.launch()
			for _, victim := range s.shuffled("copy", "worker", "launcher", "launcher and workers", "Ctrl-C") {
				s.strike(victim)
				if !s.launcher.Alive() {
					s.launch()
				}
			}
			if s.midWork == 0 {
				t.Error("no strike has met a copy at work")
			}

			if ending == "repeat" {
				s.expect(s.launcher, 0)
				s.checkStore()
			} else {
				s.strike(s.shuffled("launcher", "launcher and workers", "Ctrl-C")[0])
			}
			s.runProduction()
			s.checkStore()
		})
	}
}

func newKillScene(t *testing.T, habit string, random *rand.Rand) *killScene {
	s := &killScene{
		scene: newScene(t, rig.SharedLiveKafka(t), 3), random: random, habit: habit,
		store: filepath.Join(t.TempDir(), "store"), tempDir: rig.TempDir(t, "backfill"),
	}
	for partition, count := range []int{1500, 300, 200} {
		s.produce(int32(partition), keyed(count))
		s.addRange(int32(partition), random.Int64N(100), int64(count))
	}
	s.moveGroupToStart()
	return s
}

func (s *killScene) shuffled(names ...string) []string {
	s.random.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	return names
}

func (s *killScene) application(perRecord string) *exec.Cmd {
	return rig.PythonScript("backfill_store.py")(s.T, s.habit, s.name, s.name, s.store, perRecord)
}

// launch adds to the backlog, and starts the guide's command with a random number of workers.
func (s *killScene) launch() {
	const more = 200
	for i, r := range s.ranges {
		s.produce(r.Partition, keyed(more))
		s.ranges[i].Stop += more
	}

	binary, err := lab.Binary()
	rig.Check(s.T, err)
	app := s.application("0.02")
	cmd := exec.Command(binary, slices.Concat([]string{
		"backfill", "--group", s.name, "--by-key", "--workers", fmt.Sprint(2 + s.random.IntN(3)),
		"--allow-listener", "--final-wait", "3s", "--execute",
	}, s.upstream, []string{"--"}, app.Args)...)
	cmd.Env = slices.Concat(app.Environ(), noLocalSidecar, []string{"TMPDIR=" + s.tempDir})
	s.launcher = rig.StartBackground(s.T, "backfill", cmd)
}

// strike kills a victim at a random time, which may be in any phase of a running backfill. After a miss, it tries sooner.
func (s *killScene) strike(victim string) {
	within := 20_000
	for range 20 {
		time.Sleep(time.Duration(s.random.IntN(within)) * time.Millisecond)
		if s.tryStrike(victim) {
			return
		}
		if !s.launcher.Alive() {
			s.launch()
		}
		within = 8_000
	}
	s.Fatalf("%s: every strike has missed", victim)
}

// tryStrike kills a victim, and reports whether there was one.
func (s *killScene) tryStrike(victim string) bool {
	choice := s.random.Int()
	stored := map[record]bool{}
	for _, r := range s.stored() {
		stored[r] = true
	}
	hasWork := slices.ContainsFunc(s.records, func(r record) bool { return s.isInFile(r) && !stored[r] })
	workers := childrenOf(s.launcher.Cmd.Process.Pid)
	copies := childrenOf(workers...)
	s.seen = slices.Concat(s.seen, workers, copies)

	pids, isChild := map[string][]int{"copy": copies, "worker": workers}[victim]
	if !s.launcher.Alive() || (isChild && len(pids) == 0) {
		return false
	}
	if isChild && syscall.Kill(pids[choice%len(pids)], syscall.SIGKILL) != nil {
		return false
	}
	s.Logf("%s, with %d copies running and %d records stored", victim, len(copies), len(stored))
	if hasWork && len(copies) > 0 {
		s.midWork++
	}

	switch victim {
	case "copy", "worker":
		return true
	case "Ctrl-C":
		_ = s.launcher.Signal(syscall.SIGINT)
	case "launcher":
		_ = s.launcher.Cmd.Process.Kill()
	case "launcher and workers":
		_ = s.launcher.Cmd.Process.Kill()
		for _, pid := range workers {
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
	}
	_, err := s.launcher.Wait()
	rig.Check(s.T, err)
	s.Log(s.launcher.Tail(3))
	return true
}

// runProduction starts the consumer at once. It returns when that has reached new records, and all copies are gone.
func (s *killScene) runProduction() {
	rig.StartBackground(s.T, "production", withEnv(s.application("0"), "KAFKA_BOOTSTRAP_SERVERS="+s.kafka.Addrs()))
	for i, r := range s.ranges {
		s.produce(r.Partition, []string{"last"})
		s.ranges[i].Stop++
		wait.For(s, "production has caught up", func() bool { return slices.Contains(s.stored(), record{r.Partition, r.Stop}) })
	}
	for _, pid := range s.seen {
		wait.For(s, fmt.Sprintf("process %d to exit", pid), func() bool {
			_, isRunning := parentOf(pid)
			return !isRunning
		})
	}
}

// stored returns the records that were processed, in that order.
func (s *killScene) stored() (records []record) {
	content, _ := os.ReadFile(s.store)
	for line := range strings.Lines(string(content)) {
		var r record
		if _, err := fmt.Sscanf(line, "%d %d\n", &r.partition, &r.offset); err == nil {
			records = append(records, r)
		}
	}
	return records
}

// checkStore checks that every record was processed, and that each key has ended with its newest one.
func (s *killScene) checkStore() {
	s.Helper()
	keyOf := func(r record) string { return fmt.Sprint(r.partition, "/", s.keys[r]) }
	isStored := map[record]bool{}
	values := map[string]int64{}
	for _, r := range s.stored() {
		isStored[r] = true
		values[keyOf(r)] = r.offset
	}

	for _, r := range s.records {
		switch {
		case !s.isInFile(r):
		case !isStored[r]:
			s.Fatalf("record %+v was not processed", r)
		case values[keyOf(r)] < r.offset:
			s.Fatalf("key %s has ended with offset %d, which is older than %d", keyOf(r), values[keyOf(r)], r.offset)
		}
	}
}
