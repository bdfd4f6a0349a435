//go:build e2e

package limits

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// memoryLimit is the sidecar's limit in the example manifests.
const memoryLimit = 256 << 20

// startMemoryLimitedSidecar starts a sidecar in a control group with memoryLimit.
func startMemoryLimitedSidecar(t *testing.T, k *lab.Kafka, args ...string) (*lab.Sidecar, *lab.MemoryLimit) {
	t.Helper()
	return startSidecarWithMemory(t, k, memoryLimit, args...)
}

func startSidecarWithMemory(t *testing.T, k *lab.Kafka, limit int64, args ...string) (*lab.Sidecar, *lab.MemoryLimit) {
	t.Helper()
	cgroup, err := lab.NewMemoryLimit("memory", limit)
	rig.Check(t, err)
	t.Cleanup(cgroup.Remove)
	s := rig.NewSidecar(t, k.Addrs(), args...)
	cgroup.Confine(s)
	rig.Check(t, s.Up())
	return s, cgroup
}

// 100 groups each commit 1,000 partitions every 5s to a sidecar with 256 MiB, for 30s or, in the long form, ten
// minutes, beside 48 slow consumers. No commit fails, the process stays within its limit, and every acknowledged offset
// survives a restart.
func TestManyOffsetsInLittleMemory(t *testing.T) {
	k := rig.SharedKafka(t, lab.Newest)
	name := rig.CreateTopic(t, k, "little-memory", 1000)
	// A group's first commit waits for its import. The broker needs several seconds to create 1,000 logs, and loads its
	// group coordinator only after that.
	upstream := rig.NewAdmin(t, k.Addrs())
	wait.NoError(t, func() error {
		ends, err := upstream.ListEndOffsets(rig.Context(t), name)
		_, fetchErr := upstream.FetchOffsets(rig.Context(t), name)
		return errors.Join(err, ends.Error(), fetchErr)
	})
	s, cgroup := startMemoryLimitedSidecar(t, k)
	openDashboard(t, s)
	slow := stallConsumers(t, s, createBacklog(t, k, "little-memory-backlog"))
	length := 30 * time.Second
	if rig.Long {
		length = 10 * time.Minute
	}
	ctx, cancel := context.WithTimeout(t.Context(), length)
	defer cancel()
	load := lab.CommitLoad{Addr: s.Addr(), Topic: name, Prefix: "little-memory", Groups: 100,
		Partitions: 1000, Interval: 5 * time.Second}
	result := load.Run(ctx, 0)
	checkSurvived(t, s, cgroup, result)
	if result.Failures() > 0 || result.Commits < 100 {
		t.Errorf("%d commits, and %d failed: %v", result.Commits, result.Failures(), result.Failed)
	}
	rig.Check(t, load.Verify(result))
	for _, conn := range slow {
		_ = conn.Close()
	}
	if status, err := s.Terminate(); err != nil || status != 0 {
		t.Fatalf("after SIGTERM: status %d, %v", status, err)
	}
	rig.Check(t, s.Up())
	load.Addr = s.Addr()
	rig.Check(t, load.Verify(result))
}

// Three sidecars with 256 MiB each run a similar load while one of them is paused for 20s and then catches up.
func TestLaggingReplicaInLittleMemory(t *testing.T) {
	rig.LongOnly(t, "it takes a minute")
	k := rig.SharedKafka(t, lab.Newest)
	name := rig.CreateTopic(t, k, "lagging-copy", 1000)
	c := rig.NewCluster(t, k.Addrs(), 3)
	cgroups := make([]*lab.MemoryLimit, len(c.Sidecars))
	for i, s := range c.Sidecars {
		cgroup, err := lab.NewMemoryLimit(fmt.Sprint("lagging-", i), memoryLimit)
		rig.Check(t, err)
		t.Cleanup(func() { s.Kill(); cgroup.Remove() })
		cgroup.Confine(s)
		cgroups[i] = cgroup
	}
	rig.Check(t, c.Up(3))
	leader := rig.ActiveSidecar(t, c)
	load := lab.CommitLoad{Addr: leader.Addr(), Topic: name, Prefix: "lagging-copy", Groups: 60,
		Partitions: 1000, Interval: 5 * time.Second, Rounds: 10}
	done := make(chan *lab.LoadResult)
	go func() { done <- load.Run(context.WithoutCancel(t.Context()), 0) }()
	lagging := rig.RunningExcept(c, leader)[0]
	time.Sleep(10 * time.Second)
	rig.Check(t, lagging.Signal(syscall.SIGSTOP))
	time.Sleep(20 * time.Second)
	rig.Check(t, lagging.Signal(syscall.SIGCONT))
	result := <-done
	for i, s := range c.Sidecars {
		checkSurvived(t, s, cgroups[i], result)
	}
	t.Logf("%d failed: %v", result.Failures(), result.Failed)
	rig.Check(t, load.Verify(result))
}

// The offset's history is requested while commits continue.
func TestMillionCommitsOfOneOffsetInLittleMemory(t *testing.T) {
	rig.LongOnly(t, "it takes minutes")
	k := rig.SharedKafka(t, lab.Newest)
	name := rig.CreateTopic(t, k, "one-offset", 1)
	s, cgroup := startMemoryLimitedSidecar(t, k)
	openDashboard(t, s)
	const connections, perConn = 64, 1_000_000 / 64
	var wg sync.WaitGroup
	var failed atomic.Int64
	for range connections {
		wg.Go(func() {
			conn, err := lab.Dial(s.Addr())
			if err != nil {
				t.Error(err)
				return
			}
			defer conn.Close()
			for n := range int64(perConn) {
				if err := conn.Commit("one-offset", name, 1, n); err != nil {
					failed.Add(1)
				}
			}
		})
	}
	committed := make(chan struct{})
	go func() { wg.Wait(); close(committed) }()
	history := func() int {
		start := time.Now()
		resp, err := http.Get("http://" + s.AdminAddr() + "/history/one-offset")
		rig.Check(t, err)
		defer func() { _ = resp.Body.Close() }()
		text, err := io.ReadAll(resp.Body)
		if rig.Check(t, err); resp.StatusCode != http.StatusOK {
			t.Errorf("GET /history: %s, %.200s", resp.Status, text)
		}
		t.Logf("a history of %d KB in %s", len(text)>>10, time.Since(start))
		return len(text)
	}
	for ticker := time.NewTicker(10 * time.Second); ; {
		select {
		case <-ticker.C:
			history()
			continue
		case <-committed:
		}
		ticker.Stop()
		break
	}
	if history() < 1000 {
		t.Error("the history is nearly empty")
	}
	checkSurvived(t, s, cgroup, &lab.LoadResult{Commits: connections*perConn - int(failed.Load())})
	if n := failed.Load(); n > 0 {
		t.Errorf("%d commits failed", n)
	}
}

// openDashboard reads the dashboard's event stream, as a browser would, until the sidecar or the test ends.
func openDashboard(t *testing.T, s *lab.Sidecar) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+s.AdminAddr()+"/live", nil)
	rig.Check(t, err)
	resp, err := http.DefaultClient.Do(req)
	rig.Check(t, err)
	if resp.StatusCode != http.StatusOK {
		t.Fatalf("GET /live: %s", resp.Status)
	}
	var seen atomic.Int64
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() { _ = resp.Body.Close() }()
		lines := bufio.NewScanner(resp.Body)
		lines.Buffer(nil, 64<<20)
		for lines.Scan() {
			if strings.HasPrefix(lines.Text(), "event: ") {
				seen.Add(1)
			}
		}
	}()
	t.Cleanup(func() {
		<-done
		if t.Logf("the dashboard received %d events", seen.Load()); seen.Load() < 3 {
			t.Error("the dashboard was not updated")
		}
	})
}

// checkSurvived logs a load's latency and peak memory, and fails the test if the sidecar died or exceeded its limit.
func checkSurvived(t *testing.T, s *lab.Sidecar, cgroup *lab.MemoryLimit, result *lab.LoadResult) {
	t.Helper()
	peak, err := cgroup.Peak()
	rig.Check(t, err)
	slowest := time.Duration(0)
	if len(result.Latencies) > 0 {
		slowest = slices.Max(result.Latencies)
	}
	t.Logf("%d commits, slowest %s; peak memory %d MiB including the page cache", result.Commits, slowest, peak>>20)
	pinned, sockets := cgroup.PeakPinned()
	t.Logf("peak memory %d MiB without the page cache; peak of socket buffers %d MiB", pinned>>20, sockets>>20)

	rig.Check(t, cgroup.Check())
	if !s.Alive() {
		t.Fatal("the sidecar died")
	}
}

// 200 clients each request the whole log 64 times from a sidecar with 256 MiB, and never read the responses.
func TestReadersThatNeverReadDoNoHarm(t *testing.T) {
	k := rig.SharedKafka(t, lab.Newest)
	topicName := rig.CreateTopic(t, k, "never-read", 100)
	s, cgroup := startMemoryLimitedSidecar(t, k, "--upstream-offsets", "off", "--upstream-timeout", "4s")
	load := lab.CommitLoad{Addr: s.Addr(), Topic: topicName, Prefix: "watched", Groups: 500,
		GroupsPerConn: 100, Partitions: 100, Rounds: 1}
	load.Run(t.Context(), 0)
	for range 200 {
		conn := rig.DialRaw(t, s.Addr())
		for range 64 {
			rig.Check(t, conn.Send(lab.OffsetsTopicFetch(), time.Minute))
		}
	}
	result := load.Run(t.Context(), 1)
	rig.Check(t, load.Verify(result))
	read := rig.FranzLogReader(t, s.Addr(), 0)
	wait.NoError(t, func() error {
		waiting, err := s.Metric("offset_sidecar_offsets_topic_fetches")
		if got := read(); !slices.Contains(got, 2) || waiting > 1 {
			return fmt.Errorf("a well-behaved reader got %v, and %v fetches are still pending", got, waiting)
		}
		return err
	})
	if checkSurvived(t, s, cgroup, result); result.Failures() > 0 {
		t.Errorf("commits failed: %v", result.Failed)
	}
}
