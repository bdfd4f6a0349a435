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
	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// These tests run a leadership transfer end to end: three nodes with coordinators and many offsets, over loopback and
// real disks. The cost of a transfer is the slowest commit seen by a client that commits continuously.

// coordinatorNode is a node with its coordinator.
type coordinatorNode struct {
	node        *replicate.Node
	coordinator *coordinator.Coordinator
	end         func()
}

// anyTopic is a fake upstream cluster in which every topic exists and has 1000 partitions.
type anyTopic struct{}

func (anyTopic) Topic(string) ([16]byte, int32, bool)               { return [16]byte{1}, 1000, true }
func (anyTopic) TopicName([16]byte) (string, bool)                  { return "", false }
func (anyTopic) Fresh(string, time.Duration) bool                   { return true }
func (anyTopic) IsHidden(string, [16]byte) bool                     { return false }
func (anyTopic) Refresh(_ []string, _ [][16]byte, done func(error)) { done(nil) }

// lossyStack is this machine's network, with a lossyConn for each dial.
type lossyStack struct {
	hostnet.Host
	lost *atomic.Int64
}

func (s lossyStack) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := s.Connect(ctx, network, addr)
	return lossyConn{conn, s.lost}, err
}

// lossyConn drops TimeoutNow requests on demand.
type lossyConn struct {
	net.Conn
	lost *atomic.Int64 // number dropped; negative disables dropping
}

func (c lossyConn) Write(b []byte) (int, error) {
	const timeoutNow = 3 // hashicorp/raft, net_transport.go
	if len(b) > 1 && b[0] == timeoutNow && bytes.Contains(b, []byte("ProtocolVersion")) && c.lost.Load() >= 0 {
		c.lost.Add(1)
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func startCoordinatorNode(t *testing.T, lost *atomic.Int64, join ...string) *coordinatorNode {
	t.Helper()
	c := replicate.DefaultConfig(t.TempDir())
	c.MinFree = 0
	c.Fsync = os.Getenv("E2E_LONG") != "" // an election takes six syncs in a row, too many while other tests fill the disk
	c.Logger = slog.New(slog.DiscardHandler)
	if os.Getenv("REPLICATE_LOG") != "" {
		c.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
	name := fmt.Sprint(t.Name(), "-", os.Getpid()) // another process may reuse these ports
	c.Cluster = &replicate.ClusterConfig{Name: name, Gossip: "127.0.0.1:0", Peer: "127.0.0.1:0", MaxVoters: 3, Join: join}
	c.Cluster.Net = hostnet.On(lossyStack{lost: lost})
	n, err := replicate.Open(c)
	if err != nil {
		t.Fatal(err)
	}
	config := coordinator.Config{Group: group.DefaultConfig(), CommitTimeout: 5 * time.Second, ElectionTimeout: c.RaftTimeout}
	k := &coordinatorNode{node: n, coordinator: coordinator.New(config, n, anyTopic{}, c.Logger, nil)}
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

// coordinatorCluster is a cluster of three voters.
type coordinatorCluster struct {
	*testing.T
	all     []*coordinatorNode
	session byte
}

func startCoordinatorCluster(t *testing.T, lost *atomic.Int64) *coordinatorCluster {
	t.Helper()
	ks := &coordinatorCluster{T: t}
	var join []string
	for range 3 {
		k := startCoordinatorNode(t, lost, join...)
		ks.all = append(ks.all, k)
		join = append(join, k.node.GossipAddr())
	}
	wait.For(ks.T, "three voters", func() bool {
		for _, k := range ks.all {
			if k.node.Status().Role != replicate.RoleVoter {
				return false
			}
		}
		return true
	})
	return ks
}

// client commits like a client of a sidecar: a request requeued at the end of an activation goes to the next one.
type client struct {
	*coordinatorCluster
	group.Client
}

func (ks *coordinatorCluster) client() *client {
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
	for time.Since(startTime) < wait.Timeout {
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
	return 0, errors.New("no coordinator has accepted the commit")
}

// slowest calls happens and commits continuously until shortly after it returns. It returns the longest latency.
func (ks *coordinatorCluster) slowest(happens func()) (slowest time.Duration) {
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

// fill commits the given number of offsets, 100 at a time.
func (ks *coordinatorCluster) fill(keys int) {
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

func (ks *coordinatorCluster) active() (active *coordinatorNode) {
	ks.Helper()
	wait.For(ks.T, "active coordinator", func() bool {
		for _, k := range ks.all {
			if k.coordinator.Status().Active {
				active = k
			}
		}
		return active != nil
	})
	return active
}

// A transfer that gets no response delays commits briefly but keeps the activation, so nothing is rolled back or
// reloaded however many offsets there are. A successful transfer costs less.
func TestFailedLeadershipTransferOnlyDelaysCommits(t *testing.T) {
	t.Parallel()
	keys, rounds := tier.Size(1000, 1000, 20_000), 1
	if os.Getenv("E2E_LONG") != "" {
		keys, rounds = 1_000_000, 5
	}
	lost := new(atomic.Int64)
	ks := startCoordinatorCluster(t, lost)
	startTime := time.Now()
	ks.fill(keys)
	t.Logf("%d offsets committed in %v", keys, time.Since(startTime))
	kept := 0
	for try := 0; try < 5 && kept < rounds; try++ { // on a busy machine the activation may end for another reason
		lost.Store(0)
		before, after, slowest := ks.transferUntil(func(err error) bool { return err != nil && lost.Load() > 0 })
		t.Logf("slowest commit while a transfer is not answered: %v (goal 700ms); term %d, then %d", slowest, before, after)
		if before == after {
			kept++
		}
	}
	if kept == 0 {
		t.Error("every attempt ended the activation")
	}
	lost.Store(-1)
	for range rounds {
		_, _, slowest := ks.transferUntil(func(err error) bool { return err == nil })
		t.Logf("slowest commit while leadership is transferred: %v (goal 200ms)", slowest)
	}
	lost.Store(0)
	slowest := ks.slowest(func() {
		ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
		defer cancel()
		if err := ks.active().node.Leave(ctx); err != nil {
			t.Error(err)
		}
	})
	t.Logf("slowest commit while the active one leaves, and none of its %d offers of the lead is answered: %v (goal 700ms)", lost.Load(), slowest)
}

// transferUntil repeats a transfer until its result satisfies wanted. It returns the terms before and after, and the
// longest commit latency during it.
func (ks *coordinatorCluster) transferUntil(wanted func(error) bool) (before, after uint64, slowest time.Duration) {
	ks.Helper()
	for range 20 {
		leader := ks.active()
		to := ks.all[0]
		if to == leader {
			to = ks.all[1]
		}
		before = leader.coordinator.Status().Term
		var err error
		slowest = ks.slowest(func() { err = leader.node.TransferLeadership(before, to.node.ID()) })
		if wanted(err) {
			return before, ks.active().coordinator.Status().Term, slowest
		}
	}
	ks.Fatal("no transfer has ended as wanted")
	return 0, 0, 0
}
