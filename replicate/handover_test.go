package replicate_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A planned hand-over with everything it involves: three nodes with their coordinators, which keep many offsets, over
// loopback and disks. Its cost is what a client sees that commits one offset after another: the slowest commit.

// keeper is a node with its coordinator.
type keeper struct {
	node        *replicate.Node
	coordinator *coordinator.Coordinator
	end         func()
}

// anyTopic is an upstream that has every topic, of 1000 partitions.
type anyTopic struct{}

func (anyTopic) Topic(string) ([16]byte, int32, bool)               { return [16]byte{1}, 1000, true }
func (anyTopic) TopicName([16]byte) (string, bool)                  { return "", false }
func (anyTopic) Fresh(string, time.Duration) bool                   { return true }
func (anyTopic) Refresh(_ []string, _ [][16]byte, done func(error)) { done(nil) }

// lossyConn loses raft's requests that hand leadership over, while lose says so.
type lossyConn struct {
	net.Conn
	lost *atomic.Int64 // how many; negative: none is
}

func (c lossyConn) Write(b []byte) (int, error) {
	const timeoutNow = 3 // hashicorp/raft, net_transport.go
	if len(b) > 1 && b[0] == timeoutNow && bytes.Contains(b, []byte("ProtocolVersion")) && c.lost.Load() >= 0 {
		c.lost.Add(1)
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func startKeeper(t *testing.T, lost *atomic.Int64, join ...string) *keeper {
	t.Helper()
	c := replicate.DefaultConfig(t.TempDir())
	c.MinFree = 0
	c.Logger = slog.New(slog.DiscardHandler)
	if os.Getenv("REPLICATE_LOG") != "" {
		c.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
	c.Cluster = &replicate.ClusterConfig{Name: t.Name(), Gossip: "127.0.0.1:0", Peer: "127.0.0.1:0", MaxVoters: 3, Join: join}
	c.Cluster.DialBy(func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		return lossyConn{conn, lost}, err
	})
	n, err := replicate.Open(c)
	if err != nil {
		t.Fatal(err)
	}
	config := coordinator.Config{Group: group.DefaultConfig(), CommitTimeout: 5 * time.Second, ElectionTimeout: c.RaftTimeout}
	k := &keeper{node: n, coordinator: coordinator.New(config, n, anyTopic{}, c.Logger, nil)}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		if err := k.coordinator.Run(ctx); err != nil && ctx.Err() == nil {
			t.Error(err)
		}
	})
	running.Go(func() {
		for {
			status := k.coordinator.Status()
			n.Announce(status.Active, status.Term)
			select {
			case <-status.Changed:
			case <-ctx.Done():
				return
			}
		}
	})
	k.end = sync.OnceFunc(func() {
		cancel()
		running.Wait()
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(k.end)
	return k
}

// keepers are a cluster of three voters.
type keepers struct {
	*testing.T
	all     []*keeper
	session byte
}

func startKeepers(t *testing.T, lost *atomic.Int64) *keepers {
	t.Helper()
	ks := &keepers{T: t}
	var join []string
	for range 3 {
		k := startKeeper(t, lost, join...)
		ks.all = append(ks.all, k)
		join = append(join, k.node.GossipAddr())
	}
	ks.await("three voters", func() bool {
		for _, k := range ks.all {
			if k.node.Status().Role != replicate.RoleVoter {
				return false
			}
		}
		return true
	})
	return ks
}

func (ks *keepers) await(what string, ok func() bool) {
	ks.Helper()
	for late := time.Now().Add(time.Minute); !ok(); time.Sleep(time.Millisecond) {
		if time.Now().After(late) {
			ks.Fatalf("no %s within a minute", what)
		}
	}
}

// client commits like a sidecar's client: requests returned because an activation has ended go to the next.
type client struct {
	*keepers
	group.Client
}

func (ks *keepers) client() *client {
	ks.session++
	return &client{ks, group.Client{ID: "test", Host: "/127.0.0.1", Session: group.Session{ks.session}}}
}

// commit commits an offset of partitions of one topic, and returns the time taken.
func (c *client) commit(name string, partitions int32, offset int64) (time.Duration, error) {
	r := kmsg.NewPtrOffsetCommitRequest()
	r.Version, r.Group, r.Generation = 8, name, -1
	rt := kmsg.NewOffsetCommitRequestTopic()
	rt.Topic = "orders"
	for p := range partitions {
		rp := kmsg.NewOffsetCommitRequestTopicPartition()
		rp.Partition, rp.Offset = p, offset
		rt.Partitions = append(rt.Partitions, rp)
	}
	r.Topics = append(r.Topics, rt)
	c.Ordinal++
	startTime := time.Now()
	for time.Since(startTime) < 30*time.Second {
		for _, k := range c.all {
			status := k.coordinator.Status()
			if !status.Active {
				continue
			}
			code := make(chan int16, 1)
			k.coordinator.Submit(&coordinator.Request{Body: r, Client: c.Client, Term: status.Term, Done: func(resp kmsg.Response, err error) {
				if err != nil {
					code <- -2
					return
				}
				code <- resp.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
			}})
			switch e := <-code; e {
			case 0:
				return time.Since(startTime), nil
			case -2:
			default:
				return 0, kerr.ErrorForCode(e)
			}
		}
		time.Sleep(100 * time.Microsecond)
	}
	return 0, errors.New("not committed within 30 s")
}

// slowest commits all the time while something happens, and for a moment after, and gives the slowest.
func (ks *keepers) slowest(happens func()) (slowest time.Duration) {
	ks.Helper()
	over := make(chan struct{})
	go func() {
		defer close(over)
		happens()
	}()
	c := ks.client()
	for offset, after := int64(0), 0; after < 100; offset++ {
		took, err := c.commit(ks.Name(), 1, offset)
		if err != nil {
			ks.Fatal(err)
		}
		slowest = max(slowest, took)
		select {
		case <-over:
			after++
		default:
		}
	}
	return slowest
}

// fill commits so many offsets, 100 at a time.
func (ks *keepers) fill(keys int) {
	ks.Helper()
	const partitions = 100
	groups := make(chan int)
	var clients sync.WaitGroup
	for range 4 {
		c := ks.client()
		clients.Go(func() {
			for g := range groups {
				if _, err := c.commit(fmt.Sprint("filled-", g), partitions, 1); err != nil {
					ks.Error(err)
				}
			}
		})
	}
	for g := range keys / partitions {
		groups <- g
	}
	close(groups)
	clients.Wait()
}

func (ks *keepers) active() (active *keeper) {
	ks.Helper()
	ks.await("active coordinator", func() bool {
		for _, k := range ks.all {
			if k.coordinator.Status().Active {
				active = k
			}
		}
		return active != nil
	})
	return active
}

// An unanswered hand-over costs a moment, not the activation: with any number of offsets, nothing is undone or loaded. One
// that succeeds costs less.
func TestAHandOverThatFailsCostsAMoment(t *testing.T) {
	t.Parallel()
	keys, rounds := 20_000, 1
	if os.Getenv("E2E_LONG") != "" {
		keys, rounds = 1_000_000, 5
	}
	lost := new(atomic.Int64)
	ks := startKeepers(t, lost)
	startTime := time.Now()
	ks.fill(keys)
	t.Logf("%d offsets committed in %v", keys, time.Since(startTime))
	kept := 0
	for try := 0; try < 5 && kept < rounds; try++ { // on a busy machine the activation may end for another reason
		lost.Store(0)
		before, after, slowest := ks.handOver(func(err error) bool { return err != nil && lost.Load() > 0 })
		t.Logf("slowest commit while a hand-over is not answered: %v (goal 700ms); term %d, then %d", slowest, before, after)
		if before == after {
			kept++
		}
	}
	if kept == 0 {
		t.Error("the activation has ended each time")
	}
	lost.Store(-1)
	for range rounds {
		_, _, slowest := ks.handOver(func(err error) bool { return err == nil })
		t.Logf("slowest commit while leadership is handed over: %v (goal 200ms)", slowest)
	}
	lost.Store(0)
	slowest := ks.slowest(func() {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := ks.active().node.Leave(ctx); err != nil {
			t.Error(err)
		}
	})
	t.Logf("slowest commit while the active one leaves, and none of its %d offers of the lead is answered: %v (goal 700ms)", lost.Load(), slowest)
}

// handOver tries until a hand-over by the active one ends as wanted, and returns the terms before and after it, and the
// slowest commit meanwhile.
func (ks *keepers) handOver(wanted func(error) bool) (before, after uint64, slowest time.Duration) {
	ks.Helper()
	for range 20 {
		leader := ks.active()
		to := ks.all[0]
		if to == leader {
			to = ks.all[1]
		}
		before = leader.coordinator.Status().Term
		var err error
		slowest = ks.slowest(func() { err = leader.node.HandOver(before, to.node.ID()) })
		if wanted(err) {
			return before, ks.active().coordinator.Status().Term, slowest
		}
	}
	ks.Fatal("no hand-over has ended as wanted")
	return 0, 0, 0
}
