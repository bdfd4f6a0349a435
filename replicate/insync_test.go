package replicate

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// script drives an insyncSet step by step, with a clock set by the test.
type script struct {
	*testing.T
	*insyncSet
	now  time.Time
	prev map[raft.ServerID]uint64 // result of sending for the latest request
}

func newScript(t *testing.T, members ...raft.ServerID) *script {
	c := raft.Configuration{Servers: []raft.Server{{ID: "leader"}}}
	for _, id := range members {
		c.Servers = append(c.Servers, raft.Server{ID: id})
	}
	s := &script{T: t, insyncSet: newInsyncSet(func() raft.Configuration { return c }, nil), now: time.Unix(1e9, 0), prev: map[raft.ServerID]uint64{}}
	s.stop() // the test calls evictLagging itself
	s.beginTerm(1)
	return s
}

func (s *script) sleep(d time.Duration) { s.now = s.now.Add(d) }

// write appends entries up to an index.
func (s *script) write(to uint64) {
	for i := s.lastIndex + 1; i <= to; i++ {
		s.recordAppend(i, i, s.now)
	}
}

func (s *script) send(id raft.ServerID) { s.prev[id] = s.recordSend(id, s.term, s.lastIndex) }

func (s *script) ack(id raft.ServerID, index uint64) {
	s.recordAck(id, s.term, index, s.prev[id], s.now)
}

// enter brings in a replica that has stored everything.
func (s *script) enter(id raft.ServerID) {
	s.Helper()
	for range 2 {
		s.send(id)
		s.ack(id, s.lastIndex)
	}
	s.in(id, true)
}

func (s *script) in(id raft.ServerID, want bool) {
	s.Helper()
	if r := s.replicas[id]; want != (r != nil && r.inSync) {
		s.Fatalf("%s in sync: %v", id, !want)
	}
}

func (s *script) is(want uint64) {
	s.Helper()
	if _, got := s.storedIndex(); got != want {
		s.Fatalf("stored up to %d, want %d", got, want)
	}
}

// wantSignaled checks whether advanced was signaled since the last call.
func (s *script) wantSignaled(want bool) {
	s.Helper()
	select {
	case <-s.advanced:
		if !want {
			s.Fatal("an advance was reported")
		}
	default:
		if want {
			s.Fatal("no advance was reported")
		}
	}
}

func TestTermStartsWithOnlyLeaderInSync(t *testing.T) {
	s := newScript(t, "b", "c")
	s.write(10)
	s.is(10)
	s.enter("b")
	s.enter("c")
	s.write(12)
	s.is(10)
	s.send("b")
	s.ack("b", 12)
	s.is(10)
	s.wantSignaled(false)
	s.ack("c", 12)
	s.is(12)
	s.wantSignaled(true)

	s.beginTerm(2)
	s.in("b", false)
	s.write(13)
	s.is(13)
	s.recordAck("b", 1, 13, 0, s.now) // a response from the previous term
	s.in("b", false)
	s.beginTerm(1)
	if term, _ := s.storedIndex(); term != 2 {
		t.Fatalf("back in term %d", term)
	}
	s.recordSend("b", 3, 13) // raft sends in a new term before it reports the term
	if term, _ := s.storedIndex(); term != 3 {
		t.Fatalf("still in term %d", term)
	}
}

func TestReplicaIsInSyncWithinOneRoundTrip(t *testing.T) {
	s := newScript(t, "b")
	s.write(1000)
	s.send("b") // the first request has no predecessor
	s.ack("b", 1000)
	s.in("b", false)
	s.write(1100)
	s.send("b")
	s.ack("b", 900) // a stale response
	s.in("b", true) // it has 1000, our last index when the previous request was sent
	s.is(1000)

	// A replica that is far behind catches up a little with each request, and joins only when it has everything.
	s = newScript(t, "b")
	s.write(1000)
	have := uint64(0)
	for have+64 < s.lastIndex-20 {
		s.send("b")
		have += 64
		s.write(s.lastIndex + 10) // meanwhile the log grows
		s.ack("b", have)
		s.in("b", false)
	}
	s.send("b")
	s.ack("b", s.lastIndex-10)
	s.in("b", true)
}

func TestHeartbeatDoesNotAdvanceMatchIndex(t *testing.T) {
	s := newScript(t, "b")
	s.write(5)
	s.enter("b")
	s.write(6)
	for range 5 {
		s.recordAck("b", 1, 0, noIndex, s.now)
	}
	s.is(5)
	if _, infos := s.replicaInfos(); len(infos) != 1 || infos[0].Contact != s.now || infos[0].Match != 5 || !infos[0].InSync {
		t.Fatalf("%+v", infos)
	}
}

func TestResponseLaterThanLeaderTimeoutResetsSteadyTime(t *testing.T) {
	s := newScript(t, "b")
	s.leaderTimeout = 250 * time.Millisecond
	s.write(5)
	s.send("b")
	steady := func(want time.Duration) {
		t.Helper()
		s.recordAck("b", 1, 0, noIndex, s.now)
		if _, infos := s.replicaInfos(); infos[0].Steady != want {
			t.Fatalf("steady for %v, not %v", infos[0].Steady, want)
		}
	}
	steady(0)
	for i := range time.Duration(10) {
		s.sleep(s.leaderTimeout)
		steady((i + 1) * s.leaderTimeout)
	}
	s.sleep(s.leaderTimeout + 1)
	steady(0)
	s.sleep(s.leaderTimeout)
	steady(s.leaderTimeout)
}

func TestClosedConnectionRemovesReplicaImmediately(t *testing.T) {
	s := newScript(t, "b", "c")
	s.write(10)
	s.enter("b")
	s.enter("c")
	s.write(11)
	s.send("c")
	s.ack("c", 11)
	s.is(10)
	s.connClosed("b", 0, s.now) // from another term
	s.in("b", true)
	s.connClosed("b", 1, s.now)
	s.in("b", false)
	s.is(11)
	s.wantSignaled(true)
	s.removeLeaving("c", s.now)
	s.in("c", false)
	s.write(12)
	s.is(12)
}

func TestRejoinDelayDoubles(t *testing.T) {
	s := newScript(t, "b")
	s.write(10)
	for _, bar := range []time.Duration{
		10 * time.Second,
		20 * time.Second,
		40 * time.Second,
		80 * time.Second,
		160 * time.Second,
		5 * time.Minute,
		5 * time.Minute,
	} {
		s.enter("b")
		s.connClosed("b", s.term, s.now)
		s.connClosed("b", s.term, s.now) // its other connections
		s.sleep(bar - time.Millisecond)
		s.beginTerm(s.term + 1) // a new term does not reset the delay
		s.send("b")
		s.ack("b", s.lastIndex)
		s.send("b")
		s.ack("b", s.lastIndex)
		s.in("b", false)
		s.sleep(time.Millisecond)
	}
	s.enter("b")
	s.sleep(maxRejoinDelay) // staying in sync for this long resets the delay
	s.connClosed("b", s.term, s.now)
	s.sleep(minRejoinDelay)
	s.enter("b")
}

func TestReplicaLaggingByOneSecondIsRemoved(t *testing.T) {
	s := newScript(t, "b", "c")
	s.write(10)
	s.enter("b")
	s.enter("c")
	s.sleep(time.Hour) // nothing to store
	if next := s.evictLagging(s.now); !next.IsZero() {
		t.Fatalf("next check is scheduled at %v", next)
	}
	s.in("b", true)
	s.write(11)
	startTime := s.now
	for i := range 200 { // the log keeps growing; c keeps up and b stores nothing
		s.sleep(10 * time.Millisecond)
		s.write(s.lastIndex + 5)
		s.send("c")
		s.ack("c", s.lastIndex)
		next := s.evictLagging(s.now)
		if age := s.now.Sub(startTime); age < maxReplicaLag {
			s.in("b", true)
			if next.Before(s.now) || next.Sub(startTime) > maxReplicaLag+2*appendTimeResolution {
				t.Fatalf("step %d: next check at %v", i, next.Sub(startTime))
			}
		} else if age > maxReplicaLag+2*appendTimeResolution {
			s.in("b", false)
		}
	}
	s.in("c", true)
	s.is(s.lastIndex)

	// A replica that always lags by less than a second stays in sync.
	s = newScript(t, "b")
	s.write(10)
	s.enter("b")
	for range 300 {
		s.sleep(10 * time.Millisecond)
		s.write(s.lastIndex + 1)
		if s.lastIndex > 100 {
			s.send("b")
			s.ack("b", s.lastIndex-90) // 900 ms behind
		}
		s.evictLagging(s.now)
		s.in("b", true)
	}
}

func TestNonMemberIsNeverInSync(t *testing.T) {
	s := newScript(t, "b", "c")
	s.write(10)
	s.enter("b")
	s.enter("c")
	s.write(11)
	s.setConfiguration(raft.Configuration{Servers: []raft.Server{{ID: "leader"}, {ID: "c"}, {ID: "d"}}}, s.now)
	s.in("b", false)
	s.send("c")
	s.ack("c", 11)
	s.is(11)
	for range 3 { // raft replicates its removal to it
		s.send("b")
		s.ack("b", 11)
	}
	s.in("b", false)
	s.enter("d")
}

func TestEndedTermDoesNotAdvance(t *testing.T) {
	s := newScript(t, "b")
	s.write(10)
	s.enter("b")
	s.write(11)
	s.endTerm(0)
	s.endTerm(1)
	s.send("b")
	s.ack("b", 11)
	s.wantSignaled(false)
	s.sleep(time.Minute)
	if next := s.evictLagging(s.now); !next.IsZero() {
		t.Fatal("the periodic check is still running")
	}
}

// Under random events, every in-sync replica has the index that stored returns, and every waiter is notified.
func TestStoredIndexIsOnEveryInSyncReplica(t *testing.T) {
	for seed := range testseed.Each(t, 0, 300) {
		rnd := rand.New(rand.NewPCG(seed, 5))
		ids := []raft.ServerID{"b", "c", "d"}
		s := newScript(t, ids...)
		has := map[raft.ServerID]uint64{}            // what it really has on disk
		type flight struct{ upTo, prev uint64 }      // a request in flight
		flights := map[raft.ServerID][]flight{}      // in order
		answers := map[raft.ServerID][]flight{}      // stored, with the response in flight
		var waiting []uint64                         // indexes waiting to be reported as stored
		trace := []string{fmt.Sprint("seed ", seed)} // the steps so far
		for range 400 {
			id := ids[rnd.IntN(len(ids))]
			op := rnd.IntN(12)
			trace = append(trace, fmt.Sprint(op, id))
			_, before := s.storedIndex()
			switch op {
			case 0, 1, 2:
				s.write(s.lastIndex + 1 + rnd.Uint64N(3))
				if _, stored := s.storedIndex(); stored < s.lastIndex {
					waiting = append(waiting, s.lastIndex)
				}
			case 3, 4, 5:
				s.send(id)
				flights[id] = append(flights[id], flight{min(s.lastIndex, has[id]+4), s.prev[id]})
			case 6, 7:
				if f := flights[id]; len(f) > 0 {
					has[id] = max(has[id], f[0].upTo)
					flights[id], answers[id] = f[1:], append(answers[id], f[0])
				}
			case 8, 9:
				if a := answers[id]; len(a) > 0 {
					s.recordAck(id, s.term, a[0].upTo, a[0].prev, s.now)
					answers[id] = a[1:]
				}
			case 10:
				s.sleep(time.Duration(rnd.IntN(3000)) * time.Millisecond)
				s.evictLagging(s.now)
			case 11:
				if rnd.IntN(5) == 0 {
					s.connClosed(id, s.term, s.now)
					flights[id], answers[id] = nil, nil
				}
			}
			_, stored := s.storedIndex()
			for _, id := range ids {
				if r := s.replicas[id]; r != nil && r.inSync && stored > has[id] {
					t.Fatalf("%v: stored up to %d, but %s has %d", trace, stored, id, has[id])
				}
			}
			told := false
			select {
			case <-s.advanced:
				told = true
			default:
			}
			for len(waiting) > 0 && waiting[0] <= stored {
				if !told && waiting[0] > before {
					t.Fatalf("%v: stored went from %d to %d, and %d was not reported", trace, before, stored, waiting[0])
				}
				waiting = waiting[1:]
			}
		}
	}
}

func TestAKilledLeaderDoesNotBlockTheNextTerm(t *testing.T) {
	bubble(t, 3, 0, func(c *cluster) {
		old, b := c.members[0], c.members[1]
		wait.For(c.T, "both are in sync", func() bool { return old.insync(b) && old.insync(c.members[2]) })
		c.net.partition(true, old, b, c.members[2])
		b.t.campaign(b.id)
		leader := c.another(old)
		index := c.apply(leader)
		if _, stored := leader.t.insync.storedIndex(); stored < index {
			c.Fatalf("stored up to %d only, %d is asked for", stored, index)
		}
		rest := c.members[3-map[*raftMember]int{b: 1, c.members[2]: 2}[leader]]
		wait.For(c.T, "the other is in sync", func() bool { return leader.insync(rest) })
		if leader.insync(old) {
			c.Fatal("the killed one is in sync")
		}
	})
}

// A replica that stops storing entries delays responses by at most a second, under any load.
func TestSlowReplicaDelaysCommitsByAtMostOneSecond(t *testing.T) {
	bubble(t, 3, 1, func(c *cluster) {
		leader, slow := c.members[0], c.members[3]
		wait.For(c.T, "it is in sync", func() bool { return leader.insync(slow) })
		slow.log.shut()
		start := time.Now()
		index := c.apply(leader)
		if _, stored := leader.t.insync.storedIndex(); stored >= index {
			c.Fatal("it was not waited for")
		}
		select {
		case <-leader.t.insync.advanced:
		default:
		}
		for _, stored := leader.t.insync.storedIndex(); stored < index; _, stored = leader.t.insync.storedIndex() {
			select {
			case <-leader.t.insync.advanced: // signaled without any further write
			case <-time.After(time.Minute):
				c.Fatal("commits are blocked forever")
			}
		}
		if took := time.Since(start); took > maxReplicaLag+2*appendTimeResolution {
			c.Errorf("it blocked commits for %v", took)
		}
		if leader.insync(slow) {
			c.Error("it is still in sync")
		}
		slow.log.open()
		wait.For(c.T, "it is back", func() bool { return leader.insync(slow) })
		if took := time.Since(start); took < minRejoinDelay {
			c.Errorf("it was back after %v", took)
		}
	})
}
