//go:build e2e

package e2e

import (
	"bufio"
	"context"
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
)

// limit is what our manifests give a sidecar.
const limit = 256 << 20

// cramped is a sidecar in such a container.
func cramped(t *testing.T, k *lab.Kafka, args ...string) (*lab.Sidecar, *lab.Cramped) {
	t.Helper()
	room, err := lab.NewCramped("memory", limit)
	check(t, err)
	t.Cleanup(room.Remove)
	s := newSidecar(t, k.Addrs(), args...)
	room.Hold(s)
	check(t, s.Up())
	return s, room
}

// TestManyOffsetsInLittleMemory: 100 groups commit 1,000 partitions each every 5 s, in 256 MiB, for half a minute, or ten in the long
// form. No commit fails, the process is not killed for memory, and it keeps every acknowledged offset across a restart.
// The load needs much of a core, so CI runs this test alone.
func TestManyOffsetsInLittleMemory(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	name := topic(t, k, "little-memory", 1000)
	s, room := cramped(t, k)
	pageOpen(t, s)
	length := 30 * time.Second
	if long {
		length = 10 * time.Minute
	}
	ctx, cancel := context.WithTimeout(t.Context(), length)
	defer cancel()
	load := lab.Commits{Addr: s.Addr(), Topic: name, Prefix: "little-memory", Groups: 100, Partitions: 1000, Every: 5 * time.Second}
	o := load.Run(ctx, 0)
	survived(t, s, room, o)
	if o.Failures() > 0 || o.Commits < 100 {
		t.Errorf("%d commits, and %d failed: %v", o.Commits, o.Failures(), o.Failed)
	}
	check(t, load.Verify(o))
	if status, err := s.Terminate(30 * time.Second); err != nil || status != 0 {
		t.Fatalf("after SIGTERM: status %d, %v", status, err)
	}
	check(t, s.Up())
	load.Addr = s.Addr()
	check(t, load.Verify(o))
}

// TestALaggingCopyInLittleMemory: three sidecars of 256 MiB each bear the same while one of them stands still for 20 s, and then
// takes what it has missed. Only in the long form.
func TestALaggingCopyInLittleMemory(t *testing.T) {
	longOnly(t, "it takes a minute")
	k := kafka(t, lab.Newest, 1)
	name := topic(t, k, "lagging-copy", 1000)
	c := newCluster(t, k.Addrs(), 3)
	rooms := make([]*lab.Cramped, len(c.Sidecars))
	for i, s := range c.Sidecars {
		room, err := lab.NewCramped(fmt.Sprint("lagging-", i), limit)
		check(t, err)
		t.Cleanup(func() { s.Kill(); room.Remove() })
		room.Hold(s)
		rooms[i] = room
	}
	check(t, c.Up(3))
	leader := active(t, c)
	load := lab.Commits{Addr: leader.Addr(), Topic: name, Prefix: "lagging-copy", Groups: 60, Partitions: 1000, Every: 5 * time.Second, Rounds: 10}
	done := make(chan *lab.Outcome)
	go func() { done <- load.Run(context.WithoutCancel(t.Context()), 0) }()
	lags := others(c, leader)[0]
	time.Sleep(10 * time.Second)
	check(t, lags.Signal(syscall.SIGSTOP))
	time.Sleep(20 * time.Second)
	check(t, lags.Signal(syscall.SIGCONT))
	o := <-done
	for i, s := range c.Sidecars {
		survived(t, s, rooms[i], o)
	}
	t.Logf("%d failed: %v", o.Failures(), o.Failed)
	check(t, load.Verify(o))
}

// TestAMillionCommitsOfOneOffsetInLittleMemory: its history is asked for while more are committed. Only in the long form.
func TestAMillionCommitsOfOneOffsetInLittleMemory(t *testing.T) {
	longOnly(t, "it takes minutes")
	k := kafka(t, lab.Newest, 1)
	name := topic(t, k, "one-offset", 1)
	s, room := cramped(t, k)
	pageOpen(t, s)
	const connections, each = 64, 1_000_000 / 64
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
			for n := range int64(each) {
				if err := conn.Commit("one-offset", name, 1, n); err != nil {
					failed.Add(1)
				}
			}
		})
	}
	committed := make(chan struct{})
	go func() { wg.Wait(); close(committed) }()
	history := func() int {
		began := time.Now()
		reply, err := http.Get("http://" + s.AdminAddr() + "/history/one-offset")
		check(t, err)
		defer func() { _ = reply.Body.Close() }()
		text, err := io.ReadAll(reply.Body)
		if check(t, err); reply.StatusCode != http.StatusOK {
			t.Errorf("the history: %s, %.200s", reply.Status, text)
		}
		t.Logf("a history of %d KB in %s", len(text)>>10, time.Since(began))
		return len(text)
	}
	for asks := time.NewTicker(10 * time.Second); ; {
		select {
		case <-asks.C:
			history()
			continue
		case <-committed:
		}
		asks.Stop()
		break
	}
	if history() < 1000 {
		t.Error("there is no history")
	}
	survived(t, s, room, &lab.Outcome{Commits: connections*each - int(failed.Load())})
	if n := failed.Load(); n > 0 {
		t.Errorf("%d commits failed", n)
	}
}

// pageOpen has somebody look at a sidecar's page until the sidecar or the test ends, as a browser does.
func pageOpen(t *testing.T, s *lab.Sidecar) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+s.AdminAddr()+"/live", nil)
	check(t, err)
	reply, err := http.DefaultClient.Do(req)
	check(t, err)
	if reply.StatusCode != http.StatusOK {
		t.Fatalf("the page's events: %s", reply.Status)
	}
	var seen atomic.Int64
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer func() { _ = reply.Body.Close() }()
		lines := bufio.NewScanner(reply.Body)
		lines.Buffer(nil, 64<<20)
		for lines.Scan() {
			if strings.HasPrefix(lines.Text(), "event: ") {
				seen.Add(1)
			}
		}
	}()
	t.Cleanup(func() {
		<-ended
		if t.Logf("the open page heard %d events", seen.Load()); seen.Load() < 3 {
			t.Error("the page was not kept up to date")
		}
	})
}

// survived says what a load has cost, and ends the test if that was the sidecar's life.
func survived(t *testing.T, s *lab.Sidecar, room *lab.Cramped, o *lab.Outcome) {
	t.Helper()
	killed, err := room.Killed()
	check(t, err)
	peak, err := room.Peak()
	check(t, err)
	slowest := time.Duration(0)
	if len(o.Took) > 0 {
		slowest = slices.Max(o.Took)
	}
	t.Logf("%d commits, the slowest in %s; %d MiB with the page cache at most", o.Commits, slowest, peak>>20)
	if killed > 0 || !s.Alive() {
		t.Fatalf("the sidecar has died, %d times for want of memory", killed)
	}
}
