package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	smallMembers, smallPartitions = 10, 30
	largeMembers, largePartitions = 1000, 1000
	wideMembers, widePartitions   = 100, 5000
)

// consumers measures how long KIP-848 groups take to assign every partition, and how long a consumer's restart takes.
// Kafka and the sidecar use their default timeouts and intervals.
func (b *bench) consumers() error {
	if err := errors.Join(b.createTopic("few", smallPartitions), b.createTopic("crowd", largePartitions)); err != nil {
		return err
	}
	for i, c := range []struct {
		what    []string
		measure func(addr, group string) ([]time.Duration, error)
	}{
		{nil, joinAndLeave}, // warm-up: Kafka creates __consumer_offsets
		{[]string{"10 members start", "  one joins", "  one leaves"}, joinAndLeave},
		{[]string{"1,000 members form a group"}, formLargeGroup},
		{[]string{"kill, restart after 1 s, KIP-848"}, killAndRestart(kgo.ServerSideBalancer())},
		{[]string{"kill, restart after 1 s, classic"}, killAndRestart()},
	} {
		var took [2][]time.Duration
		for side, addr := range []string{b.kafka.Addrs(), b.sidecar.Addr()} {
			var err error
			if took[side], err = c.measure(addr, fmt.Sprintf("consumers-%d-%d", i, side)); err != nil {
				return fmt.Errorf("%v at %s: %w", c.what, addr, err)
			}
		}
		for j, what := range c.what {
			row(what, fmt.Sprintf("%.2f s", took[0][j].Seconds()), fmt.Sprintf("%.2f s", took[1][j].Seconds()), "")
		}
	}
	return b.commitsNextToWideGroup()
}

// commitsNextToWideGroup measures another group's commit latency while a group with many partitions is stable, and
// while members join it one by one.
func (b *bench) commitsNextToWideGroup() error {
	if err := b.createTopic("widest", widePartitions); err != nil {
		return err
	}
	var took [2][2][]time.Duration
	for side, addr := range []string{b.kafka.Addrs(), b.sidecar.Addr()} {
		var err error
		if took[side], err = measureNextToWideGroup(addr, fmt.Sprint("wide-", side)); err != nil {
			return fmt.Errorf("a wide group at %s: %w", addr, err)
		}
	}
	for i, what := range []string{"commit next to 5,000 partitions, p99 / max", "  while 10 members join the existing 100"} {
		show := func(all []time.Duration) string {
			slices.Sort(all)
			return fmt.Sprintf("%.1f / %.0f ms", all[len(all)*99/100].Seconds()*1000, all[len(all)-1].Seconds()*1000)
		}
		row(what, show(took[0][i]), show(took[1][i]), "")
	}
	return nil
}

func measureNextToWideGroup(addr, group string) (took [2][]time.Duration, err error) {
	c := newHeartbeatGroup(addr, group, "widest", widePartitions)
	defer func() { err = errors.Join(err, c.stop()) }()
	if _, err = c.grow(wideMembers); err != nil {
		return took, err
	}
	for i, meanwhile := range []func() error{
		func() error { time.Sleep(10 * time.Second); return nil },
		func() (err error) {
			for n := 0; n < 10 && err == nil; n++ {
				_, err = c.grow(1)
			}
			return err
		},
	} {
		ctx, cancel := context.WithCancel(context.Background())
		go func() { defer cancel(); err = meanwhile() }()
		result := (&lab.CommitLoad{Addr: addr, Topic: "few", Prefix: group + "-beside", Groups: 1,
			Partitions: 1, Interval: 2 * time.Millisecond}).Run(ctx, 0)
		if err != nil || result.Failures() > 0 {
			return took, errors.Join(err, fmt.Errorf("commits failed: %v", result.Failed))
		}
		took[i] = result.Latencies[1:] // a group's first commit waits for the import
	}
	return took, nil
}

// ownership counts the partitions that each live member owns.
type ownership struct {
	mu     sync.Mutex
	counts map[any]int
}

func (s *ownership) set(member any, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.counts == nil {
		s.counts = map[any]int{}
	}
	s.counts[member] = n
}

func (s *ownership) add(member any, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, alive := s.counts[member]; alive {
		s.counts[member] += n
	}
}

func (s *ownership) drop(member any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.counts, member)
}

// timeRebalance runs change and returns the time until the given number of members share the partitions evenly.
func (s *ownership) timeRebalance(members, partitions int, change func() error) (time.Duration, error) {
	start := time.Now()
	if err := change(); err != nil {
		return 0, err
	}
	return timeUntil(start, func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		even, all := 0, 0
		for _, n := range s.counts {
			if all += n; n >= partitions/members && n <= (partitions+members-1)/members {
				even++
			}
		}
		if even != members || all != partitions {
			return fmt.Errorf("%d of %d members have their share, %d partitions have an owner", even, members, all)
		}
		return nil
	})
}

// consumer is a franz-go client that can simulate a crash: its connections close and it sends nothing more.
type consumer struct {
	*kgo.Client
	mu    sync.Mutex
	conns []net.Conn
	dead  bool
}

func (c *consumer) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.dead {
		return nil, net.ErrClosed
	}
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err == nil {
		c.conns = append(c.conns, conn)
	}
	return conn, err
}

func (c *consumer) kill() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dead = true
	for _, conn := range c.conns {
		_ = conn.Close()
	}
}

// clientGroup is a group of consumers that share one client id.
type clientGroup struct {
	ownership
	opts    []kgo.Opt
	members []*consumer
}

func newClientGroup(addr, group string, opts ...kgo.Opt) *clientGroup {
	return &clientGroup{opts: append([]kgo.Opt{kgo.SeedBrokers(addr), kgo.ConsumerGroup(group),
		kgo.ConsumeTopics("few")}, opts...)}
}

func (t *clientGroup) start(n int) (err error) {
	for range n {
		c := new(consumer)
		count := func(sign int) func(context.Context, *kgo.Client, map[string][]int32) {
			return func(_ context.Context, _ *kgo.Client, ps map[string][]int32) { t.add(c, sign*len(ps["few"])) }
		}
		t.set(c, 0)
		if c.Client, err = kgo.NewClient(slices.Concat(t.opts, []kgo.Opt{kgo.Dialer(c.dial),
			kgo.OnPartitionsAssigned(count(1)), kgo.OnPartitionsRevoked(count(-1)), kgo.OnPartitionsLost(count(-1))})...); err != nil {
			return err
		}
		t.members = append(t.members, c)
	}
	return nil
}

// timeChanges times each change in turn and then kills all members. members[i] is the group's size after change i.
func (t *clientGroup) timeChanges(members []int, changes ...func() error) (took []time.Duration, err error) {
	defer func() {
		for _, c := range t.members {
			c.kill()
			go c.Close() // blocks for a while, trying to leave
		}
	}()
	for i, change := range changes {
		d, err := t.timeRebalance(members[i], smallPartitions, change)
		if err != nil {
			return nil, err
		}
		took = append(took, d)
		time.Sleep(2 * time.Second) // let the group become idle
	}
	return took, nil
}

func joinAndLeave(addr, group string) ([]time.Duration, error) {
	t := newClientGroup(addr, group, kgo.ServerSideBalancer())
	return t.timeChanges([]int{smallMembers, smallMembers + 1, smallMembers},
		func() error { return t.start(smallMembers) },
		func() error { return t.start(1) },
		func() error {
			t.drop(t.members[0])
			t.members[0].Close()
			return nil
		})
}

// killAndRestart measures from the kill, so the result includes the second before the restart.
func killAndRestart(opts ...kgo.Opt) func(addr, group string) ([]time.Duration, error) {
	return func(addr, group string) ([]time.Duration, error) {
		t := newClientGroup(addr, group, opts...)
		took, err := t.timeChanges([]int{smallMembers - 1, smallMembers, smallMembers},
			func() error { return t.start(smallMembers - 1) },
			func() error { return t.start(1) }, // not the group's leader
			func() error {
				t.drop(t.members[smallMembers-1])
				t.members[smallMembers-1].kill()
				time.Sleep(time.Second)
				return t.start(1)
			})
		if err != nil {
			return nil, err
		}
		return took[2:], nil
	}
}

// formLargeGroup measures largeMembers members joining at once.
func formLargeGroup(addr, group string) ([]time.Duration, error) {
	c := newHeartbeatGroup(addr, group, "crowd", largePartitions)
	took, err := c.grow(largeMembers)
	return []time.Duration{took}, errors.Join(err, c.stop())
}

// heartbeatGroup is a group whose members only send heartbeats. A thousand full clients would overload the machine.
type heartbeatGroup struct {
	ownership
	addr, group, topic string
	partitions, size   int

	ctx     context.Context
	cancel  context.CancelCauseFunc
	members sync.WaitGroup
}

func newHeartbeatGroup(addr, group, topic string, partitions int) *heartbeatGroup {
	c := &heartbeatGroup{addr: addr, group: group, topic: topic, partitions: partitions}
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	return c
}

// grow adds members and returns the time until the group is balanced.
func (c *heartbeatGroup) grow(more int) (time.Duration, error) {
	return c.timeRebalance(c.size+more, c.partitions, func() error {
		for range more {
			c.size++
			id := fmt.Sprint("member-", c.size)
			c.members.Go(func() { c.cancel(c.runMember(id)) })
		}
		return nil
	})
}

// stop stops all members and returns the first member's error, if any.
func (c *heartbeatGroup) stop() error {
	err := context.Cause(c.ctx)
	c.cancel(nil)
	c.members.Wait()
	return err
}

// runMember runs one member. Like a real client, it acknowledges an assignment at once and otherwise keeps to the
// heartbeat interval.
func (c *heartbeatGroup) runMember(id string) error {
	cl, err := kgo.NewClient(kgo.SeedBrokers(c.addr))
	if err != nil {
		return err
	}
	defer cl.Close()
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Group, req.MemberID, req.RebalanceTimeoutMillis = c.group, id, 300_000
	req.SubscribedTopicNames, req.Topics = []string{c.topic}, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	for {
		resp, err := req.RequestWith(c.ctx, cl.SeedBrokers()[0]) // the only broker
		if err == nil {
			err = kerr.ErrorForCode(resp.ErrorCode)
		}
		wait := 100 * time.Millisecond
		if err != nil && !kerr.IsRetriable(err) {
			return err
		}
		if err == nil {
			req = kmsg.NewPtrConsumerGroupHeartbeatRequest()
			req.Group, req.MemberID, req.MemberEpoch = c.group, id, resp.MemberEpoch
			wait = time.Duration(resp.HeartbeatIntervalMillis) * time.Millisecond
		}
		if err == nil && resp.Assignment != nil {
			owned := 0
			req.Topics, wait = []kmsg.ConsumerGroupHeartbeatRequestTopic{}, 0
			for _, t := range resp.Assignment.Topics {
				req.Topics, owned = append(req.Topics,
					kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: t.TopicID,
						Partitions: t.Partitions}), owned+len(t.Partitions)
			}
			c.set(id, owned)
		}
		select {
		case <-time.After(wait):
		case <-c.ctx.Done():
			return nil
		}
	}
}
