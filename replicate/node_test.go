package replicate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// harness drives a Node as the coordinator's loop does: one goroutine receives events and proposes entries.
type harness struct {
	*testing.T
	n      *Node
	term   uint64
	seq    uint64
	queue  []Event // received while proposing an entry
	events []Event // all events consumed
}

func testConfig(dir string) Config {
	c := DefaultConfig(dir)
	c.MinFree = 0
	if os.Getenv("REPLICATE_LOG") != "" {
		c.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
	return c
}

func openHarness(t *testing.T, c Config) *harness {
	t.Helper()
	n, err := Open(c)
	if err != nil {
		t.Fatal(err)
	}
	h := &harness{T: t, n: n}
	t.Cleanup(func() { h.n.Close() })
	return h
}

// next returns the next event.
func (h *harness) next() Event {
	h.Helper()
	if len(h.queue) > 0 {
		e := h.queue[0]
		h.queue = h.queue[1:]
		h.events = append(h.events, e)
		return e
	}
	select {
	case e, ok := <-h.n.Events():
		if !ok {
			h.Fatalf("events ended: %v", h.n.Err())
		}
		h.events = append(h.events, e)
		return e
	case <-time.After(wait.Timeout):
		h.Fatal("no event for 20 s")
	}
	panic("unreachable")
}

// until consumes events up to the first of the given kind.
func (h *harness) until(kind EventKind) Event {
	h.Helper()
	for {
		if e := h.next(); e.Kind == kind {
			return e
		}
	}
}

func (h *harness) active() {
	h.Helper()
	e := h.until(Active)
	h.term, h.seq = e.Term, 0
}

// offer proposes an entry, queueing any events that arrive in the meantime.
func (h *harness) offer(e Entry) {
	h.Helper()
	for {
		select {
		case h.n.Entries() <- e:
			return
		case ev, ok := <-h.n.Events():
			if !ok {
				h.Fatalf("events ended: %v", h.n.Err())
			}
			h.queue = append(h.queue, ev)
		case <-time.After(wait.Timeout):
			h.Fatal("entry not taken for 20 s")
		}
	}
}

// commit appends records as the next entry and waits for it.
func (h *harness) commit(records ...Record) Event {
	h.Helper()
	h.seq++
	h.offer(Entry{Term: h.term, Sequence: h.seq, Records: records})
	for {
		e := h.next()
		if e.Kind == Applied && e.Term == h.term && e.Sequence == h.seq {
			return e
		}
		if e.Kind == Failed {
			h.Fatalf("failed: %v", e.Err)
		}
	}
}

func (h *harness) latest() map[string]string {
	h.Helper()
	m := map[string]string{}
	err := h.n.Latest(func(r Record) error {
		key := fmt.Sprintf("%d/%s", r.Partition, r.Key)
		if _, twice := m[key]; twice {
			return fmt.Errorf("%s came twice", key)
		}
		m[key] = string(r.Value)
		return nil
	})
	if err != nil {
		h.Fatal(err)
	}
	return m
}

func (h *harness) close() {
	h.Helper()
	if err := h.n.Close(); err != nil {
		h.Fatal(err)
	}
}

func record(partition int32, key, value string) Record {
	return Record{Partition: partition, Key: []byte(key), Value: []byte(value)}
}

func TestRecordsSurviveAStop(t *testing.T) {
	dir := t.TempDir()
	h := openHarness(t, testConfig(dir))
	if e := h.next(); e.Kind != Reset {
		t.Fatalf("first event is %v, not Reset", e)
	}
	h.active()
	h.commit(record(3, "a", "1"), record(3, "b", "2"), record(-1, "s", "x"))
	h.commit(record(3, "a", "3"), Record{Partition: 3, Key: []byte("b")}, record(4, "c", ""))
	want := "map[-1/s:x 3/a:3 4/c:]"
	if got := fmt.Sprint(h.latest()); got != want {
		t.Fatalf("latest: %s, want %s", got, want)
	}
	id := h.n.ID()
	h.close()
	if e, ok := <-h.n.Events(); ok {
		t.Fatalf("event after Close: %v", e)
	}

	h = openHarness(t, testConfig(dir))
	if e := h.next(); e.Kind != Reset {
		t.Fatalf("first event is %v, not Reset", e)
	}
	if got := fmt.Sprint(h.latest()); got != want {
		t.Fatalf("latest after reopening: %s, want %s", got, want)
	}
	if h.n.ID() != id {
		t.Fatal("the node id has changed")
	}
	if e := h.next(); e.Kind != Active {
		t.Fatalf("%v came before Active, though everything had been flushed", e)
	}
}

// The clock is fake, so only timers count: a first start must not wait for an election timeout. The benchmark
// (e2e/bench -only start) measures the real time.
func TestReadyWithin300Milliseconds(t *testing.T) {
	for range tier.Size(3, 10, 20) {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			h := openHarness(t, testConfig(t.TempDir()))
			h.active()
			if took := time.Since(start); took > 300*time.Millisecond {
				t.Errorf("a start with an empty store took %v", took)
			}
			h.close()
		})
	}
}

func TestNodeIsLoadingUntilLatestHasSucceeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := openHarness(t, testConfig(""))
		h.active()
		h.commit(record(0, "a", "1"))
		for _, err := range []error{nil, errClosing, nil} {
			if _ = h.n.Latest(func(Record) error { return err }); h.n.loading() != (err != nil) {
				t.Errorf("loading is %t after the result %v", h.n.loading(), err)
			}
		}
	})
}

func TestResignForcesANewTerm(t *testing.T) { synctest.Test(t, testResignForcesANewTerm) }

func testResignForcesANewTerm(t *testing.T) {
	h := openHarness(t, testConfig(""))
	h.active()
	first := h.term
	h.commit(record(0, "a", "1"))
	for range 20 {
		old := h.term
		start := time.Now()
		h.n.Resign(old)
		if e := h.until(Inactive); e.Term != old {
			t.Fatalf("inactive in %d, want %d", e.Term, old)
		}
		h.active()
		if h.term <= old {
			t.Fatalf("term %d after %d", h.term, old)
		}
		if took := time.Since(start); took > 400*time.Millisecond {
			t.Errorf("a new term took %v: as long as an election", took)
		}
		h.n.Resign(old) // no effect: the term has ended
		h.commit(record(0, "a", fmt.Sprint(h.term)))
	}
	for _, e := range h.events {
		if e.Kind == Failed {
			t.Errorf("%v", e)
		}
	}
	if h.term == first {
		t.Fatal("the term never changed")
	}
}

func TestFailedEntryFailsRestOfTerm(t *testing.T) {
	h := openHarness(t, testConfig(""))
	h.active()
	h.commit(record(0, "a", "1"))
	old := h.term
	h.n.Resign(old)
	h.active()
	h.offer(Entry{Term: old, Sequence: 2, Records: []Record{record(0, "a", "zombie")}})
	if e := h.until(Failed); e.Term != old || e.Sequence != 2 || !errors.Is(e.Err, ErrNotLeader) {
		t.Fatalf("%+v", e)
	}
	h.commit(record(0, "b", "1"))

	// An entry that is too large fails, and so do all later ones of its term.
	h.offer(Entry{Term: h.term, Sequence: 2, Records: []Record{record(0, "a", string(make([]byte, MaxRecordBytes+1)))}})
	h.offer(Entry{Term: h.term, Sequence: 3, Records: []Record{record(0, "a", "after")}})
	if e := h.until(Failed); e.Sequence != 2 || !errors.Is(e.Err, ErrEntryTooLarge) {
		t.Fatalf("%+v", e)
	}
	if e := h.until(Failed); e.Sequence != 3 || !errors.Is(e.Err, ErrNotLeader) {
		t.Fatalf("%+v", e)
	}
	if got := fmt.Sprint(h.latest()); got != "map[0/a:1 0/b:1]" {
		t.Fatal(got)
	}
}

func TestEntriesOutOfSequenceAreIgnored(t *testing.T) {
	h := openHarness(t, testConfig(""))
	h.active()
	for _, c := range []struct {
		sequence uint64
		want     EventKind
	}{{2, Ignored}, {1, Applied}, {1, Ignored}, {3, Ignored}, {2, Applied}, {3, Applied}} {
		h.offer(Entry{Term: h.term, Sequence: c.sequence, Records: []Record{record(0, "k", fmt.Sprint(c.sequence))}})
		e := h.next()
		if e.Kind != c.want || e.Sequence != c.sequence || (e.Kind == Ignored) != (e.Records == nil) {
			t.Fatalf("sequence %d: %+v, want kind %d", c.sequence, e, c.want)
		}
	}
}

func TestReadBarrierSucceedsOnlyInLeadersTerm(t *testing.T) {
	h := openHarness(t, testConfig(""))
	h.active()
	check := func(term uint64, want error) {
		t.Helper()
		called := 0
		h.n.ReadBarrier(term, func(err error) {
			called++
			if !errors.Is(err, want) {
				t.Errorf("read barrier of term %d: %v, want %v", term, err, want)
			}
		})
		if called != 1 {
			t.Errorf("done was called %d times before ReadBarrier returned", called)
		}
	}
	check(h.term, nil)
	check(h.term+1, ErrNotLeader)
	old := h.term
	h.n.Resign(old)
	h.active()
	check(old, ErrNotLeader)
	check(h.term, nil)
}

func TestASlowReceiverLosesNothing(t *testing.T) {
	h := openHarness(t, testConfig(""))
	h.active()
	const entries = 200
	go func() {
		for i := uint64(1); i <= entries; i++ {
			h.n.Entries() <- Entry{Term: h.term, Sequence: i, Records: []Record{record(0, "k", fmt.Sprint(i))}}
		}
	}()
	for want := uint64(1); want <= entries; want++ {
		if e := h.next(); e.Kind != Applied || e.Sequence != want {
			t.Fatalf("%+v, want %d", e, want)
		}
		if want%50 == 0 {
			time.Sleep(time.Millisecond)
		}
	}
}

func TestCloseWhileEntriesAreInFlight(t *testing.T) {
	for range 10 {
		h := openHarness(t, testConfig(t.TempDir()))
		h.active()
		done := make(chan struct{})
		go func() {
			defer close(done)
			for i := uint64(1); ; i++ {
				select {
				case h.n.Entries() <- Entry{Term: h.term, Sequence: i, Records: []Record{record(0, "k", "v")}}:
				case <-h.n.ended:
					return
				}
			}
		}()
		for range 30 {
			h.next()
		}
		h.close()
		<-done
	}
}

// expectCloseToTimeOut closes a node, lets its deadline pass once it has reached a step, and checks the error.
func expectCloseToTimeOut(t *testing.T, n *Node, step string) {
	t.Helper()
	closed := make(chan error, 1)
	go func() { closed <- n.Close() }()
	expire := sync.OnceFunc(func() { close(n.config.Cluster.hooks.closeDeadline) })
	defer expire() // A failed test must not hang in its cleanup.

	wait.For(t, step, func() bool {
		current := n.closeStep.Load()
		return current != nil && strings.Contains(*current, step)
	})
	expire()
	if err := <-closed; !errors.Is(err, ErrCloseHangs) || !strings.Contains(err.Error(), step) {
		t.Fatalf("closed with %v", err)
	}
}

// The disk recovers later, so that its data can be checked.
func TestCloseReturnsWhenDiskHangs(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		disk := new(chaosDisk)
		f := newFleet(t, 1, func(_ int, c *Config) {
			c.Cluster.hooks.closeDeadline = make(chan time.Time)
			c.Cluster.hooks.wrapLogStore = func(inner raft.LogStore) raft.LogStore { return chaosLog{inner, disk} }
		})
		f.put("key", "value")
		s := f.active()
		disk.set(0, true)
		outcome := make(chan error, 1)
		go func() { outcome <- s.append(context.Background(), "another", "value") }()
		wait.For(t, "write that hangs", func() bool { return s.n.runningReplica.Load().transport.log.writeStart.Load() != 0 })
		expectCloseToTimeOut(t, s.n, "pending raft log writes")
		if !s.n.Abandoned() {
			t.Error("a stuck node is reported as closed")
		}
		if err := <-outcome; !errors.Is(err, errUnknown) {
			t.Fatalf("an entry that was not written has the outcome %v", err)
		}
		disk.set(0, false)
		c := testConfig(s.dir)
		wait.For(t, "directory that is free again", func() bool {
			n, err := Open(c)
			if err != nil {
				return false
			}
			return n.Close() == nil
		})
		f.all = nil
		f.add(s.dir, nil)
		if got := f.active().value("key"); got != "value" {
			t.Fatalf("key is %q", got)
		}
	})
}

// Raft never reports the result of a change that is still on its way to the fsm when raft shuts down. Close must not wait
// for that result. Raft drops the change only in some runs, so the test has several rounds.
func TestCloseDuringRoleChange(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		for range 4 {
			f := newFleet(t, 1, nil)
			leader := f.active()
			r, resume := leader.n.runningReplica.Load(), make(chan struct{})
			r.fsm.sendEvent = func(Event) bool { <-resume; return true }
			r.raft.Apply(new(Entry).encode(), 0) // blocks the fsm; no worker of the replica waits for this entry
			f.add(t.TempDir(), nil)
			wait.For(t, "standby's addition to be committed", func() bool {
				return len(r.transport.configuration().Servers) == 2 && r.raft.AppliedIndex() == r.raft.LastIndex()
			})
			time.AfterFunc(200*time.Millisecond, func() { close(resume) })
			leader.stop() // fails the test if Close times out
		}
	})
}

// The error names the step that actually hangs. Here the disk is fine.
func TestCloseErrorNamesStuckStep(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		var log syncbuf.Buffer
		f := newFleet(t, 1, func(_ int, c *Config) {
			c.Cluster.hooks.closeDeadline = make(chan time.Time)
			c.Logger = logTo(&log)
		})
		n := f.active().n
		over := make(chan struct{})
		n.membership.workers.Go(func() { <-over })
		const step = "gossip and raft configuration watchers"
		expectCloseToTimeOut(t, n, step)
		if strings.Count(log.String(), step) != 1 {
			t.Errorf("logged:\n%s", log.String())
		}
		close(over)
		wait.For(t, "directory that is free again", func() bool {
			n, err := Open(testConfig(f.all[0].dir))
			if err != nil {
				return false
			}
			return n.Close() == nil
		})
	})
}
