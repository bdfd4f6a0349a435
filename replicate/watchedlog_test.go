package replicate

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// A leader whose disk hangs resigns, although raft alone would keep sending heartbeats.
func TestALeaderWhoseDiskHangsIsReplaced(t *testing.T) {
	bubble(t, 3, 1, func(c *cluster) {
		old := c.members[0]
		wait.For(c.T, "all are in sync", func() bool { return old.insync(c.members[1]) && old.insync(c.members[2]) })
		term := old.term()
		start := time.Now()
		old.log.shut()
		stuck := old.raft.Apply([]byte("x"), 0)
		time.Sleep(hungWriteTimeout / 2)
		if err := c.outcome(old.readBarrier()); err != nil { // it is still the leader
			c.Fatal(err)
		}
		leader := c.another(old)
		if took := time.Since(start); took > hungWriteTimeout+300*time.Millisecond {
			c.Errorf("a new leader after %v", took)
		}
		if old.term() != term || !old.leads() {
			c.Error("test setup: the deposed leader must still believe that it leads")
		}
		if err := c.outcome(old.readBarrier()); !errors.Is(err, ErrNotLeader) {
			c.Errorf("read barrier on the old leader: %v", err)
		}
		c.apply(leader)

		old.log.open()
		if stuck.Error() == nil {
			c.Error("the stuck entry was committed")
		}
		index := c.apply(leader)
		wait.For(c.T, "the old leader follows", func() bool { return !old.leads() && old.fsm.index.Load() == index })
	})
}

// A follower whose disk hangs affects only the in-sync set.
func TestAFollowerWhoseDiskHangsChangesNothing(t *testing.T) {
	bubble(t, 3, 0, func(c *cluster) {
		leader, slow := c.members[0], c.members[2]
		term := leader.term()
		slow.log.shut()
		for range 50 {
			c.apply(leader)
			time.Sleep(100 * time.Millisecond)
			if err := c.outcome(leader.readBarrier()); err != nil {
				c.Fatal(err)
			}
		}
		if leader.term() != term || leader.insync(slow) {
			c.Errorf("term %d after %d; in sync: %v", leader.term(), term, leader.insync(slow))
		}
		slow.log.open()
		wait.For(c.T, "it follows", func() bool { return slow.log.last() == leader.log.last() })
	})
}

// If the most up-to-date voter is unreachable, the next one is asked.
func TestHungLeaderTriesNextVoter(t *testing.T) {
	bubble(t, 5, 0, func(c *cluster) {
		old := c.members[0]
		c.net.partition(true, c.members[1], old, c.members[2], c.members[3], c.members[4])
		old.log.shut()
		start := time.Now()
		stuck := old.raft.Apply([]byte("x"), 0)
		leader := c.another(old)
		if took := time.Since(start); took > hungWriteTimeout+time.Second {
			c.Errorf("a new leader after %v", took)
		}
		c.apply(leader)
		old.log.open()
		_ = stuck.Error()
	})
}

// timeoutNowRecorder records TimeoutNow requests.
type timeoutNowRecorder struct {
	*raft.InmemTransport
	to chan raft.ServerID
}

func (h timeoutNowRecorder) TimeoutNow(id raft.ServerID, target raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	h.to <- id
	return h.InmemTransport.TimeoutNow(id, target, args, resp)
}

// A follower that lacks the last entry could not get the vote of the one that has it.
func TestHungLeaderTriesMostUpToDateVoterFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		offered := make(chan raft.ServerID, 2)
		c := startCluster(t, 3, 0, func(c *cluster, m *raftMember) raft.Transport {
			return timeoutNowRecorder{inMemory(c, m).(*raft.InmemTransport), offered}
		})
		defer c.close()
		old, behind, ahead := c.members[0], c.members[1], c.members[2]
		before := c.apply(old)
		wait.For(c.T, "all have it", func() bool { return behind.log.last() == before && ahead.log.last() == before })
		behind.log.shut()
		c.apply(old)
		old.log.shut()
		stuck := old.raft.Apply([]byte("stuck"), 0)
		if first := <-offered; first != ahead.id {
			c.Errorf("%s was asked first", first)
		}
		behind.log.open()
		if leader := c.another(old); leader != ahead {
			c.Errorf("%s leads", leader.id)
		}
		old.log.open()
		_ = stuck.Error()
	})
}

type failingLog struct{ *raft.InmemStore }

func (failingLog) StoreLogs([]*raft.Log) error { return errors.New("no") }

func TestFailedLogWriteIsNotRecorded(t *testing.T) {
	s := newInsyncSet(func() raft.Configuration { return raft.Configuration{} }, nil)
	l := &watchedLog{LogStore: failingLog{raft.NewInmemStore()}, insync: s, clockBase: time.Now()}
	if l.StoreLog(&raft.Log{Index: 1}) == nil || s.lastIndex != 0 {
		t.Fatalf("last is %d", s.lastIndex)
	}
	l.LogStore = raft.NewInmemStore()
	c := raft.Configuration{Servers: []raft.Server{{ID: "a"}}}
	if err := l.StoreLogs([]*raft.Log{{Index: 1}, {Index: 2, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(c)}}); err != nil {
		t.Fatal(err)
	}
	if s.lastIndex != 2 || !s.members["a"] || len(s.members) != 1 || l.hung() || l.IsMonotonic() {
		t.Fatalf("last %d, members %v", s.lastIndex, s.members)
	}
}
