package coordinator

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const floodBytes = 4 << 20

// limitBacklog lowers the memory limit so that one flood commit fills the backlog.
func limitBacklog(c *Coordinator) {
	c.onLoop(func() { c.config.Memory = floodBytes * backlogMemoryDivisor })
}

// flood returns a commit of enough partitions to fill the backlog.
func flood(offset int64) kmsg.Request {
	r := commit("t", offset).(*kmsg.OffsetCommitRequest)
	r.Group = "many"
	for i := range int32(floodBytes / recordOverhead) {
		r.Topics[0].Partitions = append(r.Topics[0].Partitions, kmsg.OffsetCommitRequestTopicPartition{Partition: 1 + i, Offset: offset})
	}
	return r
}

// flush replicates all offered entries.
func flush(h *manualLog) (entries int) {
	for e, more := h.Take(); more; e, more = h.Take() {
		h.Applied(e)
		entries++
	}
	return entries
}

// unreachableTopics returns topic metadata whose lookups fail, so that commits for any topic are accepted.
func unreachableTopics() *onlyOrders {
	return &onlyOrders{OnRefresh: func(done func(error)) { done(errors.New("connection refused")) }}
}

// While the backlog is full, writes wait in session order but heartbeats do not. Afterwards all are executed.
func TestCommitsWaitWhileBacklogIsFull(t *testing.T) {
	bubble(t, unreachableTopics(), func(c *Coordinator, h *manualLog) {
		limitBacklog(c)
		s, other := newSession(c, 1), newSession(c, 2)
		heartbeat := joined(t, s, h)
		flooded := newSession(c, 3).Submit(flood(1))
		synctest.Wait()
		records := len(c.activationOf(t).inflight)
		own := commit("orders", 7).(*kmsg.OffsetCommitRequest)
		own.Generation, own.MemberID = heartbeat.Generation, heartbeat.MemberID
		first, then, beat := other.Submit(flood(2)), other.Submit(flood(3)), s.Submit(heartbeat)
		mine, after := s.Submit(own), s.Submit(heartbeat)
		for _, a := range []*answer{flooded, first, then, mine, after} {
			a.Expect(t, "parked")
		}
		if now := len(c.activationOf(t).inflight); now != records {
			t.Errorf("%d entries are kept, after %d", now, records)
		}
		flush(h)
		for _, a := range []*answer{flooded, first, then, beat, mine, after} {
			a.Expect(t, "NONE")
		}
		if n := len(c.activationOf(t).inflight) + c.activationOf(t).bytes + c.postponed.Len() + c.sessions.Len(); n != 0 {
			t.Errorf("%d are left", n)
		}
	})
}

// Requests that have waited for the commit timeout get a retriable error. Deactivation requeues all waiting requests.
func TestPostponedCommitsTimeOut(t *testing.T) {
	bubble(t, unreachableTopics(), func(c *Coordinator, h *manualLog) {
		limitBacklog(c)
		newSession(c, 1).Submit(flood(1))
		s := newSession(c, 2)
		waits, fetched := s.Submit(commit("orders", 5)), newSession(c, 4).Submit(fetch())
		time.Sleep(5*time.Second - time.Millisecond)
		waits.Expect(t, "parked")
		late := s.Submit(commit("orders", 6))
		time.Sleep(time.Millisecond)
		waits.Expect(t, "COORDINATOR_NOT_AVAILABLE")
		fetched.Expect(t, "COORDINATOR_LOAD_IN_PROGRESS")
		late.Expect(t, "parked")
		c.endNow(t)
		late.Expect(t, ErrInactive.Error())
	})
}

// Time spent behind a rejected request counts as waiting: a client may have many commits in flight, with its heartbeats
// behind them.
func TestTimeoutsDoNotAddUpWithinSession(t *testing.T) {
	bubble(t, unreachableTopics(), func(c *Coordinator, h *manualLog) {
		limitBacklog(c)
		newSession(c, 1).Submit(flood(1))
		synctest.Wait()
		s, other := newSession(c, 2), newSession(c, 3)
		var commits []*answer
		for offset := range int64(10) {
			commits = append(commits, s.Submit(commit("orders", offset)))
		}
		asked, last := s.Submit(fetch()), other.Submit(commit("orders", 5))
		time.Sleep(5 * time.Second)
		for _, a := range append(commits, last) {
			a.Expect(t, "COORDINATOR_NOT_AVAILABLE")
		}
		time.Sleep(5 * time.Second) // it waits for the entries already in the log
		asked.Expect(t, "COORDINATOR_LOAD_IN_PROGRESS")
	})
}

// When memory is used up, new groups and partitions are rejected, and existing ones are still served.
func TestNewOffsetsAreRejectedWhenMemoryIsFull(t *testing.T) {
	bubble(t, unreachableTopics(), func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		answer := s.Submit(flood(1))
		flush(h)
		answer.Expect(t, "NONE")
		c.onLoop(func() { c.config.Memory = stateMemoryDivisor * c.state.Size().Bytes })
		s.Submit(commit("orders", 1)).Expect(t, "COORDINATOR_NOT_AVAILABLE")
		s.Submit(join()).Expect(t, "COORDINATOR_NOT_AVAILABLE generation -1")
		further := commit("orders", 1).(*kmsg.OffsetCommitRequest)
		further.Group = "many"
		s.Submit(further).Expect(t, "COORDINATOR_NOT_AVAILABLE")
		again := s.Submit(flood(2))
		flush(h)
		again.Expect(t, "NONE")
		remove := kmsg.NewPtrDeleteGroupsRequest()
		remove.Version, remove.Groups = 2, []string{"many"}
		removed := s.Submit(remove)
		flush(h)
		removed.Expect(t, "NONE")
		taken := s.Submit(commit("orders", 1))
		flush(h)
		taken.Expect(t, "NONE")
	})
}

// activationOf returns the current activation. The loop must be idle.
func (c *Coordinator) activationOf(t *testing.T) (a *activation) {
	t.Helper()
	c.readState(func(*group.State) { a = c.activation })
	return a
}

// endNow ends the activation.
func (c *Coordinator) endNow(t *testing.T) {
	t.Helper()
	c.onLoop(func() { c.deactivate("the test ends it") })
}
