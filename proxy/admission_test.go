package proxy_test

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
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

// With as many commits in progress as fit in memory the next one waits as a frame, from any client, then is refused with an
// error that is retried. One answered at its deadline still counts while the coordinator has it. Rebalances do not wait.
func TestDecodedCommitsAreBoundedAcrossClients(t *testing.T) {
	p := &park{}
	b := newBroker(t, 1, echoBody)
	conf := config(b.addr())
	conf.MaxDecoded, conf.CommitTimeout = 1, 300*time.Millisecond // one at a time
	s := start(t, conf, func(s *side) { s.echo.answer = p.keep })
	first, second, member := dial(t, s.Addr().String()), dial(t, s.Addr().String()), dial(t, s.Addr().String())
	first.send(1, oneCommit())
	until(t, "the first is with the coordinator", func() bool { return p.len() == 1 })
	begin := time.Now()
	refused := second.call(oneCommit()).(*kmsg.OffsetCommitResponse)
	if code := refused.Topics[0].Partitions[0].ErrorCode; code != kerr.CoordinatorNotAvailable.Code || time.Since(begin) < conf.CommitTimeout {
		t.Fatalf("error %d after %v", code, time.Since(begin))
	}
	first.receive() // its time is over, too
	member.send(1, heartbeat("m"))
	until(t, "a heartbeat is let in", func() bool { return p.len() == 2 })
	second.send(2, oneCommit())
	for _, r := range p.take() {
		r.Done(r.Body.ResponseKind(), nil)
	}
	until(t, "there is room again", func() bool { return p.len() == 1 })
	r := p.take()[0]
	r.Done(r.Body.ResponseKind(), nil)
	second.receive()
	member.receive()
}

// What is held for a client that has gone, or comes back from a coordinator, makes room.
func TestDisconnectReleasesAdmissionForCommits(t *testing.T) {
	p := &park{}
	b := newBroker(t, 1, echoBody)
	conf := config(b.addr())
	conf.MaxDecoded = 1
	s := start(t, conf, func(s *side) { s.echo = newEcho(false); s.echo.answer = p.keep })
	for range 3 {
		gone := dial(t, s.Addr().String())
		gone.send(1, oneCommit())
		until(t, "it is held", func() bool { return s.metrics.Value(tracing.RequestsInFlight) == 1 })
		_ = gone.Close()
		until(t, "it has gone", func() bool { return s.Clients() == 0 })
	}
	s.echo.set(true, 2)
	stays := dial(t, s.Addr().String())
	stays.send(1, oneCommit())
	until(t, "it is with the coordinator", func() bool { return p.len() == 1 })
	s.echo.set(false, 2)
	p.take()[0].Done(nil, coordinator.ErrInactive)
	s.echo.set(true, 3)
	until(t, "it is with the next one", func() bool { return p.len() == 1 })
	r := p.take()[0]
	r.Done(r.Body.ResponseKind(), nil)
	stays.receive()
	stays.send(2, oneCommit())
	until(t, "the next is let in", func() bool { return p.len() == 1 })
	r = p.take()[0]
	r.Done(r.Body.ResponseKind(), nil)
	stays.receive()
}

// bounded has one sidecar of a cluster take one commit at a time.
func bounded(node string) func(*proxy.Config) {
	return func(c *proxy.Config) {
		if c.Node == node {
			c.MaxDecoded = 1
		}
	}
}

// If a client goes while its commit is with the active sidecar, that is never answered, but still makes room.
func TestDisconnectReleasesAdmissionForForwardedCommits(t *testing.T) {
	c := startCluster(t, 2, bounded("b"))
	client := c.all[1]
	c.lead(c.all[0])
	c.all[0].untilActive() // otherwise the commit may be forwarded twice
	c.locked(func() { c.blocked = true })
	gone := client.client()
	gone.send(1, commitOf(0, 1))
	until(t, "it is on its way", func() bool { return client.metrics.Value(tracing.ForwardedRequests) == 1 })
	_ = gone.Close()
	until(t, "it has gone", func() bool { return client.Clients() == 0 })
	c.locked(func() { c.blocked = false })
	stays := client.client()
	stays.send(1, commitOf(0, 2))
	stays.committedAs(1, 0)
}

// The active sidecar refuses requests forwarded beyond its memory, with the errors that clients retry. Joins that wait for
// other members do not count: those commit before they join.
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
	taken := a.metrics.Value(tracing.PeerRequests)
	other.send(1, joinOf(""))
	until(t, "the join is parked", func() bool { return a.metrics.Value(tracing.PeerRequests) > taken })
	member.send(1, commitOf(0, 1))
	member.committedAs(1, 0)

	c.locked(func() { c.blocked = true })
	taken = a.metrics.Value(tracing.PeerRequests)
	member.send(2, commitOf(0, 2))
	until(t, "a commit is with the coordinator", func() bool { return a.metrics.Value(tracing.PeerRequests) > taken })
	if r := client.client().call(fetchOf(0)).(*kmsg.OffsetFetchResponse); r.ErrorCode != kerr.NotCoordinator.Code {
		t.Errorf("a fetch beyond the memory: error %d", r.ErrorCode)
	}
	c.locked(func() { c.blocked = false })
	member.committedAs(2, 0)
}
