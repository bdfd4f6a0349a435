package upstream_test

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// relay relays req in the given version.
func (w *fixture) relay(req kmsg.Request, version int16) kmsg.Response {
	w.t.Helper()
	req.SetVersion(version)
	response, err := w.client.Relay(w.t.Context(), "client", "g", req, time.Time{})
	if err != nil {
		w.t.Fatalf("%s version %d: %v", kmsg.NameForKey(req.Key()), version, err)
	}
	if req.GetVersion() != version || response.GetVersion() != version {
		w.t.Errorf("a request of version %d became %d, the response has %d", version, req.GetVersion(), response.GetVersion())
	}
	return response
}

// runUntilReady starts the client and waits for its first list of brokers. That list replaces the connections to the
// seeds, which fails a request in flight.
func (w *fixture) runUntilReady() {
	w.t.Helper()
	w.run()
	if _, err := w.refresh([]string{"orders"}); err != nil {
		w.t.Fatal(err)
	}
	synctest.Wait() // for the connections that it is still opening
}

// Clients use the versions that the sidecar advertises, even if the upstream is older.
// The response has only names, and the client expects only ids.
func TestRelayLooksUpTheTopicsOfADowngradedFetch(t *testing.T) {
	for _, versions := range []*kversion.Versions{kversion.V2_8_0(), kversion.V3_7_0()} {
		runFixture(t, nil, []string{seed}, func(w *fixture) {
			w.startCluster(1, kfake.SeedTopics(1, "orders"), kfake.MaxVersions(versions))
			w.run()
			commit := kmsg.NewPtrOffsetCommitRequest()
			commit.Group, commit.Generation = "g", -1
			commit.Topics = []kmsg.OffsetCommitRequestTopic{{
				Topic: "orders", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 7, LeaderEpoch: -1}},
			}}
			w.relay(commit, 8)

			fetch := &kmsg.OffsetFetchRequest{Groups: []kmsg.OffsetFetchRequestGroup{{Group: "g", MemberEpoch: -1}}}
			got := w.relay(fetch, 10).(*kmsg.OffsetFetchResponse).Groups[0].Topics
			if len(got) != 1 || got[0].TopicID == [16]byte{} {
				t.Errorf("got %+v, want the topic with its id", got)
			}
		})
	}
}

func TestRelayDowngradesForOlderUpstream(t *testing.T) {
	for name, versions := range map[string]*kversion.Versions{"2.8": kversion.V2_8_0(), "newest": kversion.Stable()} {
		runFixture(t, nil, []string{seed}, func(w *fixture) {
			w.startCluster(3, kfake.SeedTopics(3, "orders"), kfake.MaxVersions(versions))
			w.run()
			if _, err := w.refresh([]string{"orders"}); err != nil {
				t.Fatal(err)
			}
			id, _, _ := w.client.Topic("orders")

			commit := kmsg.NewPtrOffsetCommitRequest()
			commit.Group, commit.Generation = "g", -1
			commit.Topics = []kmsg.OffsetCommitRequestTopic{{
				Topic:      "orders",
				TopicID:    id,
				Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: 1, Offset: 7, LeaderEpoch: -1}},
			}}
			committed := w.relay(commit, 10).(*kmsg.OffsetCommitResponse)
			if len(committed.Topics) != 1 || committed.Topics[0].TopicID != id || committed.Topics[0].Partitions[0].ErrorCode != 0 {
				t.Errorf("%s: the commit returned %+v", name, committed)
			}
			for _, version := range []int16{5, 8, 10} {
				fetch := kmsg.NewPtrOffsetFetchRequest()
				fetch.Group, fetch.Topics = "g", []kmsg.OffsetFetchRequestTopic{{Topic: "orders", Partitions: []int32{1}}}
				fetch.Groups = []kmsg.OffsetFetchRequestGroup{{
					Group:       "g",
					MemberEpoch: -1,
					Topics:      []kmsg.OffsetFetchRequestGroupTopic{{Topic: "orders", TopicID: id, Partitions: []int32{1}}},
				}}
				got := w.relay(fetch, version).(*kmsg.OffsetFetchResponse)
				offset := int64(-2)
				if version < 8 {
					offset = got.Topics[0].Partitions[0].Offset
				} else {
					offset = got.Groups[0].Topics[0].Partitions[0].Offset
				}
				if offset != 7 {
					t.Errorf("%s: a fetch of version %d returned %d", name, version, offset)
				}
			}
		})
	}
}

// A broker handles a connection's requests in order, and a JoinGroup blocks until all members have joined.
func TestPendingJoinDoesNotBlockOtherRequests(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(3)
		w.runUntilReady()
		join := func(member string) *kmsg.JoinGroupResponse {
			req := kmsg.NewPtrJoinGroupRequest()
			req.Group, req.ProtocolType, req.MemberID = "g", "consumer", member
			req.SessionTimeoutMillis, req.RebalanceTimeoutMillis = 30000, 30000
			req.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
			return w.relay(req, 5).(*kmsg.JoinGroupResponse)
		}
		first := join(join("").MemberID)
		began, second := time.Now(), make(chan int32)
		go func() { second <- join(join("").MemberID).Generation }()
		time.Sleep(100 * time.Millisecond) // the second member waits for the first to rejoin
		beat := kmsg.NewPtrHeartbeatRequest()
		beat.Group, beat.MemberID, beat.Generation = "g", first.MemberID, first.Generation
		if code := w.relay(beat, 4).(*kmsg.HeartbeatResponse).ErrorCode; code != kerr.RebalanceInProgress.Code {
			t.Errorf("a concurrent heartbeat returned %v", kerr.ErrorForCode(code))
		}
		if hedgeTicker := join(first.MemberID).Generation; hedgeTicker != first.Generation+1 || <-second != hedgeTicker {
			t.Errorf("generation %d after %d", hedgeTicker, first.Generation)
		}
		if took := time.Since(began); took > time.Second {
			t.Errorf("took %v", took)
		}
	})
}

// countedConn keeps a count of open connections.
type countedConn struct {
	net.Conn
	once sync.Once
	open *atomic.Int32
}

func (c *countedConn) Close() error {
	c.once.Do(func() { c.open.Add(-1) })
	return c.Conn.Close()
}

func TestRelayDoesNotLeakConnectionAfterClose(t *testing.T) {
	var all *fixture
	var open atomic.Int32
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := all.network.DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		open.Add(1)
		return &countedConn{Conn: conn, open: &open}, nil
	}
	runFixture(t, dial, []string{seed}, func(w *fixture) {
		all = w
		w.startCluster(1)
		w.kafka.ControlKey(int16(kmsg.Heartbeat), func(kmsg.Request) (kmsg.Response, error, bool) {
			time.Sleep(time.Second)
			return nil, nil, false
		})
		closed := make(chan struct{})
		time.AfterFunc(500*time.Millisecond, func() { w.client.Close(); close(closed) })
		beat := kmsg.NewPtrHeartbeatRequest()
		beat.Group = "g"
		w.relay(beat, 4)
		<-closed
		time.Sleep(time.Minute)
		if now := open.Load(); now != 0 {
			t.Errorf("%d connections are open", now)
		}
	})
}

// A broker that was cut off still names itself as the coordinator and serves old offsets, but cannot store a commit.
// So the relay stays with a coordinator that stores commits, and looks up any other again.
func TestRelayKeepsACoordinatorThatStoresCommits(t *testing.T) {
	commit := &kmsg.OffsetCommitRequest{Version: 8, Group: "g", Topics: []kmsg.OffsetCommitRequestTopic{
		{Topic: "orders", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: 0}, {Partition: 1}}},
	}}
	fetch := func(version int16) kmsg.Request {
		topics := []kmsg.OffsetFetchRequestTopic{{Topic: "orders", Partitions: []int32{0}}}
		return &kmsg.OffsetFetchRequest{Version: version, Group: "g", Topics: topics}
	}
	rebalance := &kmsg.SyncGroupRequest{Group: "g"} // gets a new generation each time
	rejoin := &kmsg.SyncGroupRequest{Group: "g", Generation: 4}
	moved := kerr.NotCoordinator.Code
	movedSecond := api.ErrorResponse(commit, moved).(*kmsg.OffsetCommitResponse)
	movedSecond.Topics[0].Partitions[0].ErrorCode = kerr.UnknownTopicOrPartition.Code
	for _, tc := range []struct {
		name     string
		req      kmsg.Request
		response kmsg.Response
		lookups  int32 // for nine requests, 6 s apart
	}{
		{"commits", commit, api.ErrorResponse(commit, 0), 1},
		{"rebalances", rebalance, api.ErrorResponse(rebalance, 0), 1},
		{"repeats a SyncGroup from memory", rejoin, api.ErrorResponse(rejoin, 0), 3},
		{"only fetches", fetch(7), api.ErrorResponse(fetch(7), 0), 3},
		{"commits time out", commit, api.ErrorResponse(commit, kerr.CoordinatorNotAvailable.Code), 9},
		{"request times out", commit, api.ErrorResponse(commit, kerr.RequestTimedOut.Code), 9},
		{"moved", fetch(7), api.ErrorResponse(fetch(7), moved), 9},
		{"moved, in OffsetFetch v1", fetch(1), api.ErrorResponse(fetch(1), moved), 9},
		{"moved, after another error", commit, movedSecond, 9},
	} {
		t.Run(tc.name, func(t *testing.T) {
			runFixture(t, nil, []string{seed}, func(w *fixture) {
				w.startCluster(1, kfake.SeedTopics(2, "orders"))
				var lookups atomic.Int32
				w.kafka.ControlKey(int16(kmsg.FindCoordinator), func(kmsg.Request) (kmsg.Response, error, bool) {
					w.kafka.KeepControl()
					lookups.Add(1)
					return nil, nil, false
				})
				w.kafka.ControlKey(tc.req.Key(), func(req kmsg.Request) (kmsg.Response, error, bool) {
					w.kafka.KeepControl()
					tc.response.SetVersion(req.GetVersion())
					return tc.response, nil, true
				})
				for range 9 {
					rebalance.Generation++
					if _, err := w.client.Relay(w.t.Context(), "app", "g", tc.req, time.Time{}); err != nil {
						w.t.Fatal(err)
					}
					time.Sleep(6 * time.Second)
				}
				if n := lookups.Load(); n != tc.lookups {
					w.t.Errorf("%d coordinator lookups, want %d", n, tc.lookups)
				}
			})
		})
	}
}

// A SyncGroup can wait for longer than its coordinator is cached. The offset fetch that follows must go to the same
// broker, even if a lookup for another group has evicted the entry meanwhile.
func TestRelayKeepsTheCoordinatorOfASlowRebalance(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1)
		var lookups atomic.Int32
		w.kafka.ControlKey(int16(kmsg.FindCoordinator), func(kmsg.Request) (kmsg.Response, error, bool) {
			w.kafka.KeepControl()
			lookups.Add(1)
			return nil, nil, false
		})
		relay := func(group string, req kmsg.Request) {
			if _, err := w.client.Relay(w.t.Context(), "app", group, req, time.Time{}); err != nil {
				w.t.Error(err)
			}
		}
		w.kafka.ControlKey(int16(kmsg.SyncGroup), func(req kmsg.Request) (kmsg.Response, error, bool) {
			w.kafka.SleepControl(func() {
				time.Sleep(20 * time.Second)
				relay("other", &kmsg.OffsetFetchRequest{Version: 7, Group: "other"})
			})
			return api.ErrorResponse(req, 0), nil, true
		})
		relay("g", &kmsg.SyncGroupRequest{Group: "g", Generation: 1})
		relay("g", &kmsg.OffsetFetchRequest{Version: 7, Group: "g"})
		if n := lookups.Load(); n != 2 {
			w.t.Errorf("%d coordinator lookups, want one for each of the two groups", n)
		}
	})
}

// The broker may have executed it, and would not send the new assignment twice.
func TestRelayDoesNotResendAnIncrementalHeartbeat(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1)
		w.runUntilReady()
		for epoch, want := range map[int32]int{0: 2, 1: 1} { // a join may be resent
			w.relay(&kmsg.HeartbeatRequest{Group: "g"}, 4) // leaves a connection in the pool
			var received atomic.Int32
			w.kafka.ControlKey(kmsg.ConsumerGroupHeartbeat.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
				if w.kafka.KeepControl(); received.Add(1) == 1 {
					return nil, net.ErrClosed, true
				}
				w.kafka.DropControl()
				return req.ResponseKind(), nil, true
			})
			beat := &kmsg.ConsumerGroupHeartbeatRequest{Group: "g", MemberID: "m", MemberEpoch: epoch}
			_, err := w.client.Relay(w.t.Context(), "client", "g", beat, time.Time{})
			if got := int(received.Load()); got != want || (err == nil) != (want == 2) {
				t.Errorf("epoch %d: sent %d times, with the error %v", epoch, got, err)
			}
			if want == 1 {
				w.relay(beat, 0) // ends the control
			}
		}
	})
}

// Each join waits 3 s, as in an empty group. Confluent Cloud's smallest clusters allow five new connections a second.
func TestManyClaimsOpenFewConnectionsPerSecond(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1, kfake.SeedTopics(1, "orders"), kfake.SleepOutOfOrder())
		cluster := w.kafka
		w.runUntilReady()
		connections := map[int64]int{} // by second; each begins with this request
		cluster.ControlKey(int16(kmsg.ApiVersions), func(kmsg.Request) (kmsg.Response, error, bool) {
			second := time.Now().Unix()
			if connections[second]++; connections[second] == 6 {
				t.Error("more than five connections in one second")
			}
			return nil, nil, false
		})
		cluster.ControlKey(int16(kmsg.JoinGroup), func(req kmsg.Request) (kmsg.Response, error, bool) {
			cluster.KeepControl()
			cluster.SleepControl(func() { time.Sleep(3 * time.Second) })
			return req.ResponseKind(), nil, true
		})
		var claims sync.WaitGroup
		for range 128 {
			claims.Go(func() {
				join := &kmsg.JoinGroupRequest{Group: "g", SessionTimeoutMillis: 30_000}
				if _, err := w.client.Request(api.WithPacing(w.t.Context()), join); err != nil {
					t.Error(err)
				}
			})
		}
		claims.Wait()
	})
}
