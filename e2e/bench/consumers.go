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
	few, fewPartitions     = 10, 30
	crowd, crowdPartitions = 1000, 1000
	wide, widePartitions   = 100, 5000

	settleLimit = 2 * time.Minute
)

// consumers: how long groups of the consumer protocol (KIP-848) take until each partition has its owner, and how long a consumer's
// restart takes. Kafka and the sidecar have their default times.
func (b *bench) consumers() error {
	if err := errors.Join(b.topic("few", fewPartitions), b.topic("crowd", crowdPartitions)); err != nil {
		return err
	}
	for i, c := range []struct {
		what     []string
		promised string
		measure  func(addr, group string) ([]time.Duration, error)
	}{
		{nil, "", comeAndGo}, // warms up: Kafka has to create its topic of offsets
		{[]string{"10 members start", "  one joins", "  one leaves"}, "≤ 2 heartbeat intervals", comeAndGo},
		{[]string{"1,000 members form a group"}, "≤ 10 s", form},
		{[]string{"killed and back after 1 s, consumer protocol"}, "≤ 3 s", comeBack(kgo.ServerSideBalancer())},
		{[]string{"killed and back after 1 s, classic protocol"}, "≤ 3 s", comeBack()},
	} {
		var took [2][]time.Duration
		for side, addr := range []string{b.kafka.Addrs(), b.sidecar.Addr()} {
			var err error
			if took[side], err = c.measure(addr, fmt.Sprintf("consumers-%d-%d", i, side)); err != nil {
				return fmt.Errorf("%v at %s: %w", c.what, addr, err)
			}
		}
		for j, what := range c.what {
			row(what, fmt.Sprintf("%.2f s", took[0][j].Seconds()), fmt.Sprintf("%.2f s", took[1][j].Seconds()), "", c.promised)
		}
	}
	return b.beside()
}

// beside: the commits of another group, while a wide group rests, and while one member after another joins it.
func (b *bench) beside() error {
	if err := b.topic("wide", widePartitions); err != nil {
		return err
	}
	var took [2][2][]time.Duration
	for side, addr := range []string{b.kafka.Addrs(), b.sidecar.Addr()} {
		var err error
		if took[side], err = commitBeside(addr, fmt.Sprint("wide-", side)); err != nil {
			return fmt.Errorf("a wide group at %s: %w", addr, err)
		}
	}
	for i, what := range []string{"commit beside 5,000 partitions, p99 / worst", "  while ten more join their 100 members"} {
		show := func(all []time.Duration) string {
			slices.Sort(all)
			return fmt.Sprintf("%.1f / %.0f ms", all[len(all)*99/100].Seconds()*1000, all[len(all)-1].Seconds()*1000)
		}
		row(what, show(took[0][i]), show(took[1][i]), "", "≤ 50 ms")
	}
	return nil
}

func commitBeside(addr, group string) (took [2][]time.Duration, err error) {
	c := newChorus(addr, group, "wide", widePartitions)
	defer func() { err = errors.Join(err, c.end()) }()
	if _, err = c.grow(wide); err != nil {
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
		o := (&lab.Commits{Addr: addr, Topic: "few", Prefix: group + "-beside", Groups: 1, Partitions: 1, Every: 2 * time.Millisecond}).Run(ctx, 0)
		if err != nil || o.Failures() > 0 {
			return took, errors.Join(err, fmt.Errorf("commits that failed: %v", o.Failed))
		}
		took[i] = o.Took[1:] // a group's first commit waits until its offsets at Kafka are taken over
	}
	return took, nil
}

// shares are how many partitions each live member owns.
type shares struct {
	mu sync.Mutex
	of map[any]int
}

func (s *shares) set(member any, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.of == nil {
		s.of = map[any]int{}
	}
	s.of[member] = n
}

func (s *shares) add(member any, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, lives := s.of[member]; lives {
		s.of[member] += n
	}
}

func (s *shares) drop(member any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.of, member)
}

// settled gives the time from the beginning of a change until so many members share the partitions evenly.
func (s *shares) settled(members, partitions int, change func() error) (time.Duration, error) {
	began := time.Now()
	if err := change(); err != nil {
		return 0, err
	}
	err := lab.Eventually(settleLimit, func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		even, all := 0, 0
		for _, n := range s.of {
			if all += n; n >= partitions/members && n <= (partitions+members-1)/members {
				even++
			}
		}
		if even != members || all != partitions {
			return fmt.Errorf("%d of %d members have their share, %d partitions have an owner", even, members, all)
		}
		return nil
	})
	return time.Since(began), err
}

// consumer is a franz-go client that can die as a process does: all its connections close, and it says no more.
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

// team is a group of such clients, all with one client id.
type team struct {
	shares
	opts    []kgo.Opt
	members []*consumer
}

func newTeam(addr, group string, opts ...kgo.Opt) *team {
	return &team{opts: append([]kgo.Opt{kgo.SeedBrokers(addr), kgo.ConsumerGroup(group), kgo.ConsumeTopics("few")}, opts...)}
}

func (t *team) start(n int) (err error) {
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

// steps measures changes one after the other, and then ends all members. Each leaves so many members.
func (t *team) steps(members []int, changes ...func() error) (took []time.Duration, err error) {
	defer func() {
		for _, c := range t.members {
			c.kill()
			go c.Close() // which tries to leave for some time
		}
	}()
	for i, change := range changes {
		d, err := t.settled(members[i], fewPartitions, change)
		if err != nil {
			return nil, err
		}
		took = append(took, d)
		time.Sleep(2 * time.Second) // the next change meets a group at rest
	}
	return took, nil
}

func comeAndGo(addr, group string) ([]time.Duration, error) {
	t := newTeam(addr, group, kgo.ServerSideBalancer())
	return t.steps([]int{few, few + 1, few},
		func() error { return t.start(few) },
		func() error { return t.start(1) },
		func() error {
			t.drop(t.members[0])
			t.members[0].Close()
			return nil
		})
}

// comeBack measures from the kill on, so the second until the restart is included.
func comeBack(opts ...kgo.Opt) func(addr, group string) ([]time.Duration, error) {
	return func(addr, group string) ([]time.Duration, error) {
		t := newTeam(addr, group, opts...)
		took, err := t.steps([]int{few - 1, few, few},
			func() error { return t.start(few - 1) },
			func() error { return t.start(1) }, // it does not lead
			func() error {
				t.drop(t.members[few-1])
				t.members[few-1].kill()
				time.Sleep(time.Second)
				return t.start(1)
			})
		if err != nil {
			return nil, err
		}
		return took[2:], nil
	}
}

// form has a crowd join at once.
func form(addr, group string) ([]time.Duration, error) {
	c := newChorus(addr, group, "crowd", crowdPartitions)
	took, err := c.grow(crowd)
	return []time.Duration{took}, errors.Join(err, c.end())
}

// chorus is a group whose members only send heartbeats: a thousand whole clients would measure this machine.
type chorus struct {
	shares
	addr, group, topic string
	partitions, size   int

	ctx     context.Context
	cancel  context.CancelCauseFunc
	members sync.WaitGroup
}

func newChorus(addr, group, topic string, partitions int) *chorus {
	c := &chorus{addr: addr, group: group, topic: topic, partitions: partitions}
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	return c
}

// grow gives the time until so many more members have their shares.
func (c *chorus) grow(more int) (time.Duration, error) {
	return c.settled(c.size+more, c.partitions, func() error {
		for range more {
			c.size++
			id := fmt.Sprint("member-", c.size)
			c.members.Go(func() { c.cancel(c.beat(id)) })
		}
		return nil
	})
}

// end gives the error of the first member that has failed.
func (c *chorus) end() error {
	err := context.Cause(c.ctx)
	c.cancel(nil)
	c.members.Wait()
	return err
}

// beat is one member. As clients do, it acknowledges an assignment at once, and otherwise comes when it is told to.
func (c *chorus) beat(id string) error {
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
				req.Topics, owned = append(req.Topics, kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: t.TopicID, Partitions: t.Partitions}), owned+len(t.Partitions)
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
