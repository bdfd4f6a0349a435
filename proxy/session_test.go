package proxy_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/proxy"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// park collects requests until the test responds to or returns them.
type park struct {
	mu   sync.Mutex
	kept []*coordinator.Request
}

func (p *park) keep(r *coordinator.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.kept = append(p.kept, r)
}

func (p *park) len() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.kept)
}

func (p *park) take() []*coordinator.Request {
	p.mu.Lock()
	defer p.mu.Unlock()
	kept := p.kept
	p.kept = nil
	return kept
}

func ordinals(all []*coordinator.Request) (n []uint64) {
	for _, r := range all {
		n = append(n, r.Client.Ordinal)
	}
	return n
}

func alone(t *testing.T, change ...func(*testProxy)) *testProxy {
	b := newBroker(t, 1, echoBody)
	change = append(change, func(s *testProxy) { s.brokers.set(b.broker()) })
	return start(t, config(b.addr()), change...)
}

// They are sent in order once a coordinator is active.
func TestRequestsAreQueuedWhileNoSidecarIsActive(t *testing.T) {
	s := alone(t, func(s *testProxy) { s.echo = newEcho(false) })
	c := dial(t, s.Addrs()[1])
	for id := range int32(5) {
		c.send(id, heartbeat("m"))
	}
	find := versioned(kmsg.NewPtrFindCoordinatorRequest(), 2)
	find.CoordinatorKey = "g"
	if f := dial(t, s.Addr().String()).call(find).(*kmsg.FindCoordinatorResponse); f.ErrorCode != 0 || f.NodeID != 1 {
		t.Fatalf("FindCoordinator needs no coordinator: %+v", f)
	}
	s.echo.set(true, 2)
	for want := range int32(5) {
		if id, _ := c.receive(); id != want {
			t.Fatalf("correlation id %d, want %d", id, want)
		}
	}
	if got := ordinals(s.echo.requests()); !slices.Equal(got, []uint64{1, 2, 3, 4, 5}) {
		t.Fatal(got)
	}
}

// Requests returned by a coordinator that is no longer active are resent in order, ahead of newer ones, and only after
// all of them have been returned.
func TestUnansweredRequestsAreResentInOrder(t *testing.T) {
	p := &park{}
	s := alone(t, func(s *testProxy) { s.echo.answer = p.keep })
	c := dial(t, s.Addrs()[1])
	for id := range int32(4) {
		c.send(id, heartbeat("m"))
	}
	wait.For(t, "all requests reach the coordinator", func() bool { return p.len() == 4 })
	first := p.take()
	first[1].Done(first[1].Body.ResponseKind(), nil) // one was answered in time
	s.echo.set(false, 1)
	first[3].Done(nil, coordinator.ErrInactive)
	s.echo.set(true, 2)
	c.send(4, heartbeat("m")) // newer
	first[0].Done(nil, coordinator.ErrInactive)
	if n := p.len(); n != 0 {
		t.Fatalf("%d requests were resent while one is still pending in the old activation", n)
	}
	first[2].Done(nil, coordinator.ErrInactive)
	wait.For(t, "the requests are resent", func() bool { return p.len() == 4 })
	second := p.take()
	if got := ordinals(second); !slices.Equal(got, []uint64{1, 3, 4, 5}) {
		t.Fatal(got)
	}
	for _, r := range slices.Backward(second) {
		if r.Term != 2 || r.Client.Session != first[0].Client.Session {
			t.Fatalf("%+v", r)
		}
		r.Done(r.Body.ResponseKind(), nil)
	}
	for want := range int32(5) {
		if id, _ := c.receive(); id != want {
			t.Fatalf("correlation id %d, want %d", id, want)
		}
	}
}

// Each gets an error that clients retry.
func TestQueuedRequestsAreAnsweredByTheirDeadline(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		b := newBroker(t, 1, echoBody)
		conf := config(b.addr())
		conf.CommitTimeout = 200 * time.Millisecond
		s := start(t, conf, func(s *testProxy) { s.echo = newEcho(false) })
		commit := versioned(kmsg.NewPtrOffsetCommitRequest(), 7)
		topic := kmsg.NewOffsetCommitRequestTopic()
		topic.Topic = "t"
		topic.Partitions = append(topic.Partitions, kmsg.NewOffsetCommitRequestTopicPartition())
		commit.Topics = append(commit.Topics, topic)
		begin := time.Now()
		resp := dial(t, s.Addr().String()).call(commit).(*kmsg.OffsetCommitResponse)
		if code := resp.Topics[0].Partitions[0].ErrorCode; code != kerr.CoordinatorNotAvailable.Code || time.Since(begin) < 200*time.Millisecond {
			t.Fatalf("error %d after %v", code, time.Since(begin))
		}
		join := versioned(kmsg.NewPtrJoinGroupRequest(), 5)
		join.RebalanceTimeoutMillis = 1000
		if resp := dial(t, s.Addr().String()).call(join).(*kmsg.JoinGroupResponse); resp.ErrorCode != kerr.CoordinatorNotAvailable.Code {
			t.Fatalf("error %d", resp.ErrorCode)
		}
		s.echo.set(true, 2)
		time.Sleep(20 * time.Millisecond) // give a bug time to show
		if n := len(s.echo.requests()); n != 0 {
			t.Fatalf("%d requests were executed after they had been answered", n)
		}
	})
}

func TestQueuedRequestsOfAClosedClientAreDropped(t *testing.T) {
	s := alone(t, func(s *testProxy) { s.echo = newEcho(false) })
	gone, stays := dial(t, s.Addrs()[1]), dial(t, s.Addrs()[1])
	gone.send(1, heartbeat("gone"))
	stays.send(1, heartbeat("stays"))
	wait.For(t, "both requests are queued", func() bool { return s.metrics.Value(tracing.RequestsInFlight) == 2 })
	_ = gone.Close()
	wait.For(t, "the client is disconnected", func() bool { return s.Clients() == 1 })
	s.echo.set(true, 2)
	stays.receive()
	if got := s.echo.requests(); len(got) != 1 || got[0].Body.(*kmsg.HeartbeatRequest).MemberID != "stays" {
		t.Fatalf("%d requests were executed", len(got))
	}
}

// Each session has a unique id and carries the client's identity.
func TestSessionIdentifiesTheClient(t *testing.T) {
	s := alone(t)
	a, b := dial(t, s.Addrs()[1]), dial(t, s.Addr().String())
	a.call(heartbeat("m"))
	b.call(heartbeat("m"))
	b.call(heartbeat("m"))
	got := s.echo.requests()
	if got[0].Client.Session == got[1].Client.Session || got[1].Client.Session != got[2].Client.Session {
		t.Fatal("sessions do not match connections")
	}
	if c := got[2].Client; c.Ordinal != 2 || c.ID != "raw" || c.Host != "/127.0.0.1" {
		t.Fatalf("%+v", c)
	}
}

// A broker listener lists the groups that FindCoordinator places on its node. The bootstrap listener lists all groups.
func TestListGroupsShowsEachGroupOnItsNode(t *testing.T) {
	var all []upstream.Broker
	for id := range int32(3) {
		all = append(all, upstream.Broker{ID: id, Host: "127.0.0.1", Port: 1})
	}
	s := start(t, config("127.0.0.1:1"), func(s *testProxy) {
		s.brokers.set(all...)
		s.echo.answer = func(r *coordinator.Request) {
			resp := r.Body.ResponseKind().(*kmsg.ListGroupsResponse)
			for i := range 30 {
				g := kmsg.NewListGroupsResponseGroup()
				g.Group = fmt.Sprintf("group %d", i)
				resp.Groups = append(resp.Groups, g)
			}
			r.Done(resp, nil)
		}
	})
	list := func(addr string) *kmsg.ListGroupsResponse {
		return dial(t, addr).call(versioned(kmsg.NewPtrListGroupsRequest(), 2)).(*kmsg.ListGroupsResponse)
	}
	if n := len(list(s.Addr().String()).Groups); n != 30 {
		t.Fatalf("the bootstrap listener lists %d groups", n)
	}
	total := 0
	for node, addr := range s.Addrs() {
		groups := list(addr).Groups
		total += len(groups)
		if len(groups) == 0 {
			t.Errorf("node %d has none of 30 groups", node)
		}
		for _, g := range groups {
			find := versioned(kmsg.NewPtrFindCoordinatorRequest(), 2)
			find.CoordinatorKey = g.Group
			f := dial(t, s.Addr().String()).call(find).(*kmsg.FindCoordinatorResponse)
			if f.NodeID != node || int(f.Port) != portOf(addr) {
				t.Fatalf("%q is listed on node %d and found on %d", g.Group, node, f.NodeID)
			}
		}
	}
	if total != 30 {
		t.Fatalf("the broker listeners list %d groups", total)
	}
}

// A join that is returned unanswered is queued for at most the rebalance timeout, however long it was parked before.
func TestJoinWhoseActivationEndsIsAnsweredByItsDeadline(t *testing.T) {
	inBubble(t, func(t *testing.T, network *memnet.Host, c proxy.Config) {
		p := &park{}
		s := start(t, c, func(s *testProxy) { s.echo.answer = p.keep })
		cl := dialPatiently(t, c.Listen)
		join := versioned(kmsg.NewPtrJoinGroupRequest(), 5)
		join.RebalanceTimeoutMillis = 300_000
		cl.send(1, join)
		synctest.Wait()
		time.Sleep(time.Hour) // a parked join has no deadline
		s.echo.set(false, 1)
		begin := time.Now()
		p.take()[0].Done(nil, coordinator.ErrInactive)
		if id, _ := cl.receive(); id != 1 || time.Since(begin) != 5*time.Minute {
			t.Fatalf("correlation id %d after %v", id, time.Since(begin))
		}
		s.stop()
	})
}

// The upstream cluster may have executed it, and would not send the new assignment twice.
func TestUnansweredShareOrStreamsHeartbeatIsNotResent(t *testing.T) {
	for _, beat := range []kmsg.Request{
		&kmsg.ShareGroupHeartbeatRequest{Version: 1, GroupID: "g", MemberID: "m", MemberEpoch: 3},
		&kmsg.StreamsGroupHeartbeatRequest{Group: "g", MemberID: "m", MemberEpoch: 3},
	} {
		p := &park{}
		s := alone(t, func(s *testProxy) { s.echo.answer = p.keep })
		c := dial(t, s.Addrs()[1])
		go func() {
			for p.len() == 0 && t.Context().Err() == nil {
				time.Sleep(time.Millisecond)
			}
			s.echo.set(true, 2)
			p.take()[0].Done(nil, coordinator.ErrInactive)
		}()
		if code := api.FirstError(c.call(beat)); code != api.TimeoutCode(beat) || p.len() > 0 {
			t.Errorf("%T got error %d, and was resent %d times", beat, code, p.len())
		}
	}
}
