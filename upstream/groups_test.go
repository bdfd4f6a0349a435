package upstream_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Concurrent imports would each download the metadata of all the topics that they name.
func TestOffsetFetchRequestsNoMetadata(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1)
		var lookups atomic.Int32
		w.kafka.ControlKey(int16(kmsg.Metadata), func(req kmsg.Request) (kmsg.Response, error, bool) {
			w.kafka.KeepControl()
			lookups.Add(int32(len(req.(*kmsg.MetadataRequest).Topics)))
			return nil, nil, false
		})
		req := kmsg.NewPtrOffsetFetchRequest()
		req.Group, req.Topics = "g", []kmsg.OffsetFetchRequestTopic{{Topic: "orders", Partitions: []int32{0}}}
		var named []kmsg.OffsetFetchRequestTopic
		w.kafka.ControlKey(req.Key(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			named = req.(*kmsg.OffsetFetchRequest).Topics
			return nil, nil, false
		})
		if _, err := w.client.Request(w.t.Context(), req); err != nil {
			w.t.Fatal(err)
		}
		if lookups.Load() != 0 || len(named) != 1 || named[0].Topic != "orders" || len(named[0].Partitions) != 1 {
			w.t.Errorf("%d topics were looked up, and the request named %v", lookups.Load(), named)
		}
	})
}

// The last sidecar to stop can run out of time with thousands of groups left. Looking up all their coordinators would
// exhaust its memory.
func TestRequestWithCanceledContextSendsNothing(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1)
		var searches atomic.Int32
		w.kafka.ControlKey(int16(kmsg.FindCoordinator), func(kmsg.Request) (kmsg.Response, error, bool) {
			w.kafka.KeepControl()
			searches.Add(1)
			return nil, nil, false
		})
		leave := func(ctx context.Context, id int) error {
			req := kmsg.NewPtrLeaveGroupRequest()
			req.Group = fmt.Sprint("group-", id)
			_, err := w.client.Request(ctx, req)
			return err
		}
		ctx, cancel := context.WithCancel(w.t.Context())
		if err := leave(ctx, 0); err != nil {
			w.t.Fatal(err)
		}
		cancel()
		for id := range 100 {
			if err := leave(ctx, 1+id); !errors.Is(err, context.Canceled) {
				w.t.Fatal(err)
			}
		}
		time.Sleep(time.Second)
		if n := searches.Load(); n != 1 {
			w.t.Errorf("%d coordinator lookups were sent", n)
		}
	})
}

func TestGroupRequestsFollowBrokerToNewAddress(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(2)
		w.run()
		fetchAll := func() error {
			for id := range 20 {
				if _, err := w.client.Request(w.t.Context(), &kmsg.OffsetFetchRequest{Group: fmt.Sprint("g", id)}); err != nil {
					return err
				}
			}
			return nil
		}
		time.Sleep(time.Second)
		if err := errors.Join(fetchAll(), w.kafka.RemoveNode(1)); err != nil {
			w.t.Fatal(err)
		}
		if _, _, err := w.kafka.AddNode(1, 9099); err != nil {
			w.t.Fatal(err)
		}
		time.Sleep(2 * time.Minute) // kfake keeps the old connections open, until kgo closes them as idle
		_ = fetchAll()              // a failure prompts a refresh
		time.Sleep(5 * time.Second)
		if err := fetchAll(); err != nil {
			w.t.Error(err)
		}
	})
}

// A standby sends its first group request when it becomes active. The only broker in --upstream may be down by then.
// The same goes for an election.
func TestRequestsNeedNoSeedOnceBrokersAreKnown(t *testing.T) {
	var w *fixture
	var down atomic.Bool
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		if down.Load() && addr == seed {
			return nil, &net.OpError{Op: "dial", Err: errors.New("refused")}
		}
		return w.network.DialContext(ctx, network, addr)
	}
	runFixture(t, dial, []string{seed}, func(started *fixture) {
		w = started
		w.startCluster(3)
		w.run()
		time.Sleep(time.Second)
		down.Store(true)
		if err := w.kafka.RemoveNode(0); err != nil {
			w.t.Fatal(err)
		}
		time.Sleep(2 * time.Minute)
		if _, err := w.client.Request(w.t.Context(), &kmsg.OffsetFetchRequest{Group: "g"}); err != nil {
			w.t.Error(err)
		}
		if winner, err := w.decide("a"); winner != "a" {
			w.t.Errorf("election: winner %q, error %v", winner, err)
		}
	})
}

// A broker that is cut off from its cluster accepts connections and still lists itself, but cannot store a commit.
func TestCommitsLeaveACutOffCoordinator(t *testing.T) {
	t.Run("with a member", func(t *testing.T) { commitToCutOffCoordinator(t, "placeholder") })
	t.Run("without one", func(t *testing.T) { commitToCutOffCoordinator(t, "") })
}

func commitToCutOffCoordinator(t *testing.T, member string) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(2)
		var cutOff atomic.Bool
		var staleLists atomic.Int32 // how many more of the group client's refreshes the cut-off broker answers
		brokers := []kmsg.MetadataResponseBroker{
			{NodeID: 0, Host: "127.0.0.1", Port: 9092}, {NodeID: 1, Host: "127.0.0.1", Port: 9093},
		}
		control := func(key kmsg.Key, respond func(kmsg.Request) kmsg.Response) {
			w.kafka.ControlKey(key.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
				w.kafka.KeepControl()
				return respond(req), nil, true
			})
		}
		control(kmsg.Metadata, func(req kmsg.Request) kmsg.Response {
			response := &kmsg.MetadataResponse{Version: req.GetVersion(), Brokers: brokers}
			isGroupClient := req.GetVersion() <= 11 // only that client is limited to the versions of Kafka 2.8
			if cutOff.Load() && (!isGroupClient || staleLists.Add(-1) < 0) {
				response.Brokers = brokers[:1]
			}
			return response
		})
		control(kmsg.FindCoordinator, func(req kmsg.Request) kmsg.Response {
			b := brokers[1]
			if cutOff.Load() {
				b = brokers[0]
			}
			return &kmsg.FindCoordinatorResponse{Version: req.GetVersion(), NodeID: b.NodeID, Host: b.Host, Port: b.Port}
		})
		control(kmsg.OffsetCommit, func(req kmsg.Request) kmsg.Response {
			if cutOff.Load() && w.kafka.CurrentNode() == 1 {
				return nil
			}
			return api.ErrorResponse(req, 0)
		})
		commit := func() error {
			_, err := w.client.Request(w.t.Context(), &kmsg.OffsetCommitRequest{Group: "g", MemberID: member})
			return err
		}
		w.run()
		time.Sleep(time.Second)
		if err := commit(); err != nil {
			w.t.Fatal(err)
		}
		staleLists.Store(2)
		cutOff.Store(true)
		w.client.RequestRefresh()
		time.Sleep(15 * time.Second) // past refuseDepartedFor, so that only a refresh can help
		if member == "" {
			// A commit without a member bypasses the group client, so it avoids the departed broker at once.
			if err := commit(); err != nil {
				w.t.Error(err)
			}
			return
		}
		if commit() == nil {
			w.t.Fatal("the cut-off broker stored a commit")
		}
		for start := time.Now(); commit() != nil; time.Sleep(time.Second) {
			if time.Since(start) > time.Minute {
				w.t.Fatal("commits still go to the cut-off broker")
			}
		}
		if staleLists.Load() >= 0 {
			w.t.Error("the group client did not refresh past the stale broker lists")
		}
	})
}

// A frozen broker accepts connections but never responds. Its cluster replaces it after broker.session.timeout.ms.
func TestGroupRequestsLeaveAFrozenCoordinator(t *testing.T) {
	const groups, sessionTimeout = 50, 9 * time.Second
	for range 20 { // kgo picks brokers at random
		var w *fixture
		var frozen, replaced atomic.Bool
		dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := w.network.DialContext(ctx, network, addr)
			if err == nil && addr == "127.0.0.1:9093" {
				conn = mutingConn{conn, &frozen}
			}
			return conn, err
		}
		runFixture(t, dial, []string{seed, "127.0.0.1:9093"}, func(started *fixture) {
			w = started
			w.startCluster(3)
			brokers := []kmsg.MetadataResponseBroker{
				{NodeID: 0, Host: "127.0.0.1", Port: 9092}, {NodeID: 2, Host: "127.0.0.1", Port: 9094},
				{NodeID: 1, Host: "127.0.0.1", Port: 9093},
			}
			control := func(key kmsg.Key, respond func(version int16, live []kmsg.MetadataResponseBroker) kmsg.Response) {
				w.kafka.ControlKey(key.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
					w.kafka.KeepControl()
					if replaced.Load() {
						return respond(req.GetVersion(), brokers[:2]), nil, true
					}
					return respond(req.GetVersion(), brokers), nil, true
				})
			}
			control(kmsg.Metadata, func(version int16, live []kmsg.MetadataResponseBroker) kmsg.Response {
				return &kmsg.MetadataResponse{Version: version, Brokers: live}
			})
			control(kmsg.FindCoordinator, func(version int16, live []kmsg.MetadataResponseBroker) kmsg.Response {
				b := live[len(live)-1]
				return &kmsg.FindCoordinatorResponse{Version: version, NodeID: b.NodeID, Host: b.Host, Port: b.Port}
			})
			control(kmsg.DescribeGroups, func(version int16, _ []kmsg.MetadataResponseBroker) kmsg.Response {
				return &kmsg.DescribeGroupsResponse{Version: version}
			})
			describeAll := func() {
				var all sync.WaitGroup
				for id := range groups {
					all.Go(func() {
						ctx, cancel := context.WithTimeout(w.t.Context(), 2*time.Minute)
						defer cancel()
						for ; ctx.Err() == nil; time.Sleep(250 * time.Millisecond) {
							req := &kmsg.DescribeGroupsRequest{Groups: []string{fmt.Sprint("g", id)}}
							if _, err := w.client.Request(ctx, req); err == nil {
								return
							}
						}
					})
				}
				all.Wait()
			}
			w.run()
			time.Sleep(time.Second)
			describeAll()

			frozen.Store(true)
			time.AfterFunc(sessionTimeout, func() { replaced.Store(true) })
			start := time.Now()
			describeAll()
			if took := time.Since(start) - sessionTimeout; took > 10*time.Second {
				w.t.Errorf("the last request succeeded %v after the coordinator was replaced", took)
			}
		})
	}
}

func TestGroupRequestsReachABrokerThatHasReturned(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(2)
		w.run()
		time.Sleep(time.Second)
		if err := w.kafka.RemoveNode(1); err != nil {
			w.t.Fatal(err)
		}
		w.client.RequestRefresh()
		time.Sleep(time.Second)
		if _, _, err := w.kafka.AddNode(1, 9093); err != nil {
			w.t.Fatal(err)
		}
		w.client.RequestRefresh()
		time.Sleep(time.Second)
		for id := range 20 {
			if _, err := w.client.Request(w.t.Context(), &kmsg.OffsetFetchRequest{Group: fmt.Sprint("g", id)}); err != nil {
				w.t.Fatal(err)
			}
		}
	})
}

// Brokers close connections when they restart, and when the connections are idle. That is not an outage.
func TestCoordinatorLookupSurvivesClosedConnections(t *testing.T) {
	const brokers = 3
	for _, req := range []kmsg.Request{
		&kmsg.DescribeGroupsRequest{Groups: []string{"g"}},
		&kmsg.OffsetFetchRequest{Group: "g"},
		&kmsg.DeleteGroupsRequest{Groups: []string{"g"}},
		&kmsg.HeartbeatRequest{Group: "g"},
	} {
		t.Run(kmsg.NameForKey(req.Key()), func(t *testing.T) {
			runFixture(t, nil, []string{seed}, func(w *fixture) {
				w.startCluster(brokers)
				w.run()
				time.Sleep(time.Second)
				describe := func(id string) error {
					_, err := w.client.Request(w.t.Context(), &kmsg.DescribeGroupsRequest{Groups: []string{id}})
					return err
				}
				for i := range 10 * brokers { // opens a connection to each
					if err := describe(fmt.Sprint(i)); err != nil {
						w.t.Fatal(err)
					}
				}
				var toClose atomic.Int32
				w.kafka.ControlKey(int16(kmsg.FindCoordinator), func(kmsg.Request) (kmsg.Response, error, bool) {
					w.kafka.KeepControl()
					return nil, net.ErrClosed, toClose.Add(-1) >= 0
				})
				toClose.Store(2)
				if _, err := w.client.Request(w.t.Context(), req); err != nil || toClose.Load() >= 0 {
					w.t.Errorf("the request returned %v with %d connections left to close", err, toClose.Load())
				}
				toClose.Store(100)
				if describe("other") == nil {
					w.t.Error("a request was repeated 100 times")
				}
			})
		})
	}
}
