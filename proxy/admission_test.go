package proxy_test

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/proxy"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func oneCommit() *kmsg.OffsetCommitRequest {
	commit := versioned(kmsg.NewPtrOffsetCommitRequest(), 7)
	topic := kmsg.NewOffsetCommitRequestTopic()
	topic.Partitions = append(topic.Partitions, kmsg.NewOffsetCommitRequestTopicPartition())
	commit.Topics = append(commit.Topics, topic)
	return commit
}

// At the memory limit, the next commit from any client waits undecoded and is then rejected with a retriable error. A
// commit that has timed out still counts while the coordinator has it. Rebalance requests bypass the limit.
func TestDecodedCommitsAreBoundedAcrossClients(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		p := &park{}
		b := newBroker(t, 1, echoBody)
		conf := config(b.addr())
		conf.MaxDecoded, conf.CommitTimeout = 1, 300*time.Millisecond // one at a time
		s := start(t, conf, func(s *testProxy) { s.echo.answer = p.keep })
		first, second, member := dial(t, s.Addr().String()), dial(t, s.Addr().String()), dial(t, s.Addr().String())
		first.send(1, oneCommit())
		wait.For(t, "the first commit reaches the coordinator", func() bool { return p.len() == 1 })
		begin := time.Now()
		refused := second.call(oneCommit()).(*kmsg.OffsetCommitResponse)
		if code := refused.Topics[0].Partitions[0].ErrorCode; code != kerr.CoordinatorNotAvailable.Code || time.Since(begin) < conf.CommitTimeout {
			t.Fatalf("error %d after %v", code, time.Since(begin))
		}
		first.receive() // it has timed out too
		member.send(1, heartbeat("m"))
		wait.For(t, "a heartbeat is admitted", func() bool { return p.len() == 2 })
		second.send(2, oneCommit())
		for _, r := range p.take() {
			r.Done(r.Body.ResponseKind(), nil)
		}
		wait.For(t, "another commit is admitted", func() bool { return p.len() == 1 })
		r := p.take()[0]
		r.Done(r.Body.ResponseKind(), nil)
		second.receive()
		member.receive()
	})
}

// A disconnected client's commits free their memory, whether they are queued or returned by a coordinator.
func TestDisconnectFreesAdmissionForCommits(t *testing.T) {
	p := &park{}
	b := newBroker(t, 1, echoBody)
	conf := config(b.addr())
	conf.MaxDecoded = 1
	s := start(t, conf, func(s *testProxy) { s.echo = newEcho(false); s.echo.answer = p.keep })
	for range 3 {
		gone := dial(t, s.Addr().String())
		gone.send(1, oneCommit())
		wait.For(t, "the commit is queued", func() bool { return s.metrics.Value(tracing.RequestsInFlight) == 1 })
		_ = gone.Close()
		wait.For(t, "the client is disconnected", func() bool { return s.Clients() == 0 })
	}
	s.echo.set(true, 2)
	stays := dial(t, s.Addr().String())
	stays.send(1, oneCommit())
	wait.For(t, "the commit reaches the coordinator", func() bool { return p.len() == 1 })
	s.echo.set(false, 2)
	p.take()[0].Done(nil, coordinator.ErrInactive)
	s.echo.set(true, 3)
	wait.For(t, "the commit reaches the next activation", func() bool { return p.len() == 1 })
	r := p.take()[0]
	r.Done(r.Body.ResponseKind(), nil)
	stays.receive()
	stays.send(2, oneCommit())
	wait.For(t, "the next commit is admitted", func() bool { return p.len() == 1 })
	r = p.take()[0]
	r.Done(r.Body.ResponseKind(), nil)
	stays.receive()
}

// bounded limits one sidecar of a cluster to one commit at a time.
func bounded(node string) func(*proxy.Config) {
	return func(c *proxy.Config) {
		if c.Node == node {
			c.MaxDecoded = 1
		}
	}
}

// A forwarded commit whose client disconnects is never answered, but still frees its memory.
func TestDisconnectFreesAdmissionForForwardedCommits(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 2, bounded("b"))
	client := c.all[1]
	c.lead(c.all[0])
	c.all[0].untilActive() // otherwise the commit may be forwarded twice
	c.locked(func() { c.blocked = true })
	gone := client.client()
	gone.send(1, commitOf(0, 1))
	wait.For(t, "the commit is forwarded", func() bool { return client.metrics.Value(tracing.ForwardedRequests) == 1 })
	_ = gone.Close()
	wait.For(t, "the client is disconnected", func() bool { return client.Clients() == 0 })
	c.locked(func() { c.blocked = false })
	stays := client.client()
	stays.send(1, commitOf(0, 2))
	stays.committedAs(1, 0)
}

// The active sidecar rejects forwarded requests beyond its memory limit with retriable errors. Parked joins do not
// count, because the members they wait for commit before they join.
func TestForwardedCommitsAreBounded(t *testing.T) {
	c := startCluster(t, 2, bounded("a"))
	a, client := c.all[0], c.all[1]
	c.lead(a)
	a.untilActive()
	member, other := client.client(), client.client()
	led := member.call(joinOf("")).(*kmsg.JoinGroupResponse)
	sync := versioned(kmsg.NewPtrSyncGroupRequest(), 2)
	sync.Group, sync.MemberID, sync.Generation = "j", led.MemberID, led.Generation
	member.call(sync)
	received := a.metrics.Value(tracing.PeerRequests)
	other.send(1, joinOf(""))
	wait.For(t, "the join is parked", func() bool { return a.metrics.Value(tracing.PeerRequests) > received })
	member.send(1, commitOf(0, 1))
	member.committedAs(1, 0)

	c.locked(func() { c.blocked = true })
	received = a.metrics.Value(tracing.PeerRequests)
	member.send(2, commitOf(0, 2))
	wait.For(t, "a commit reaches the coordinator", func() bool { return a.metrics.Value(tracing.PeerRequests) > received })
	if r := client.client().call(fetchOf(0)).(*kmsg.OffsetFetchResponse); r.ErrorCode != kerr.CoordinatorLoadInProgress.Code {
		t.Errorf("a fetch over the admission limit: error %d", r.ErrorCode)
	}
	c.locked(func() { c.blocked = false })
	member.committedAs(2, 0)
}
