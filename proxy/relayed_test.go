package proxy_test

// Groups that live upstream: share groups, streams groups, and offsets that are committed in transactions.

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/proxy"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// relayed returns one request of each kind that the coordinator relays, all for the same group.
func relayed() []kmsg.Request {
	txn := kmsg.NewPtrTxnOffsetCommitRequest()
	topic := kmsg.NewTxnOffsetCommitRequestTopic()
	for i := range int32(20_000) {
		p := kmsg.NewTxnOffsetCommitRequestTopicPartition()
		p.Partition, p.Metadata = i, new("metadata of some length")
		topic.Partitions = append(topic.Partitions, p)
	}
	txn.Topics = append(txn.Topics, topic)
	streams := kmsg.NewPtrStreamsGroupHeartbeatRequest()
	streams.Topology = &kmsg.StreamsGroupHeartbeatRequestTopology{Epoch: 3}
	shareGroups, streamsGroups := kmsg.NewPtrShareGroupDescribeRequest(), kmsg.NewPtrStreamsGroupDescribeRequest()
	shareGroups.GroupIDs, streamsGroups.Groups = []string{"g"}, []string{"g"}
	offsets := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	offsets.Groups = append(offsets.Groups, kmsg.NewDescribeShareGroupOffsetsRequestGroup())
	all := []kmsg.Request{
		txn, streams, kmsg.NewPtrShareGroupHeartbeatRequest(), shareGroups, streamsGroups, offsets,
		kmsg.NewPtrAlterShareGroupOffsetsRequest(), kmsg.NewPtrDeleteShareGroupOffsetsRequest(), kmsg.NewPtrStreamsGroupTopologyDescriptionUpdateRequest(),
	}
	for _, req := range all {
		req.SetVersion(req.MaxVersion())
	}
	return all
}

// Routing depends only on the request, so it works even if the upstream has never been reached.
func TestUpstreamGroupRequestsGoToTheCoordinator(t *testing.T) {
	s := start(t, config("127.0.0.1:1"))
	c := dial(t, s.Addr().String())
	all := relayed()
	for _, req := range all {
		c.call(req)
	}
	seen := s.echo.requests()
	if len(seen) != len(all) {
		t.Fatalf("%d requests", len(seen))
	}
	for i, r := range seen {
		if r.Body.Key() != all[i].Key() || !bytes.Equal(r.Body.AppendTo(nil), all[i].AppendTo(nil)) {
			t.Errorf("%s arrived as %s", kmsg.NameForKey(all[i].Key()), kmsg.NameForKey(r.Body.Key()))
		}
	}
}

func addOffsets(group string, version int16) *kmsg.AddOffsetsToTxnRequest {
	req := versioned(kmsg.NewPtrAddOffsetsToTxnRequest(), version)
	req.TransactionalID, req.Group, req.ProducerID = "tx", group, 7
	return req
}

// AddOffsetsToTxn goes to the transaction coordinator if the group may commit offsets in transactions.
func TestAddOffsetsToTxnGoesToItsBroker(t *testing.T) {
	codes := map[string]int16{
		"g": 0, "gone": kerr.CoordinatorNotAvailable.Code,
		"denied": kerr.GroupAuthorizationFailed.Code, "no-transactions": kerr.TransactionalIDAuthorizationFailed.Code,
	}
	b := newBroker(t, 1, decodingHandler(func(req kmsg.Request) kmsg.Response {
		resp := req.ResponseKind().(*kmsg.AddOffsetsToTxnResponse)
		resp.ErrorCode, resp.ThrottleMillis = codes[req.(*kmsg.AddOffsetsToTxnRequest).Group], 5
		return resp
	}))
	s := start(t, config(b.addr()), func(s *testProxy) { s.brokers.set(b.broker()) })
	c := dial(t, s.Addrs()[1])
	for version := range int16(5) {
		for _, group := range []string{"g", "local-only", "gone", "denied", "no-transactions"} {
			before := len(b.requests())
			req := addOffsets(group, version)
			resp := c.call(req).(*kmsg.AddOffsetsToTxnResponse)
			seen := b.requests()[before:]
			if group == "local-only" {
				if resp.ErrorCode != kerr.UnsupportedForMessageFormat.Code || len(seen) != 0 {
					t.Errorf("version %d, %s: error %d, %d requests went upstream", version, group, resp.ErrorCode, len(seen))
				}
				continue
			}
			if resp.ErrorCode != codes[group] || resp.ThrottleMillis != 5 || len(seen) != 1 ||
				!bytes.Equal(seen[0].frame[seen[0].Length:], req.AppendTo(nil)) {
				t.Errorf("version %d, %s: %+v, %d requests went upstream", version, group, resp, len(seen))
			}
		}
	}
	s.echo.mu.Lock()
	defer s.echo.mu.Unlock()
	var want []string
	for range 5 {
		want = append(want, fmt.Sprint("denied raw tx ", codes["denied"]), fmt.Sprint("no-transactions raw tx ", codes["no-transactions"]))
	}
	if !slices.Equal(s.echo.denied, want) {
		t.Errorf("the coordinator received %q", s.echo.denied)
	}
}

// The largest request that Kafka accepts is inspected, not spliced or rejected. A larger one is rejected.
func TestLongAddOffsetsToTxn(t *testing.T) {
	b := newBroker(t, 1, decodingHandler(func(req kmsg.Request) kmsg.Response { return req.ResponseKind() }))
	s := start(t, config(b.addr()), func(s *testProxy) { s.brokers.set(b.broker()) })
	c := dial(t, s.Addrs()[1])
	req := addOffsets(string(bytes.Repeat([]byte("g"), 32767)), 3)
	req.TransactionalID = req.Group
	c.call(req)
	if seen := b.requests(); len(seen) != 1 || !bytes.Equal(seen[0].frame[seen[0].Length:], req.AppendTo(nil)) {
		t.Fatalf("%d requests went upstream", len(seen))
	}
	_, _ = c.Write(frame(25, 3, 1, make([]byte, 1<<20))) // the proxy may close before it has read all of this
	c.closed()
}

// No other broker is tried. The client gets NOT_COORDINATOR and stays connected.
func TestATransactionWhoseCoordinatorIsDown(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		first := newBroker(t, 1, echoBody)
		second := newBroker(t, 2, echoBody)
		s := start(t, config(second.addr()), func(s *testProxy) { s.brokers.set(first.broker(), second.broker()) })
		first.kill()
		c, id := dial(t, s.Addrs()[1]), "tx"
		begin := versioned(kmsg.NewPtrInitProducerIDRequest(), 4)
		begin.TransactionalID = &id
		add := versioned(kmsg.NewPtrAddPartitionsToTxnRequest(), 3)
		add.TransactionalID, add.Topics = id, []kmsg.AddPartitionsToTxnRequestTopic{{Topic: "orders", Partitions: []int32{0, 3}}}
		end := versioned(kmsg.NewPtrEndTxnRequest(), 5)
		end.TransactionalID = id
		for _, req := range []kmsg.Request{begin, add, addOffsets("g", 3), end} {
			var codes []int16
			switch r := c.call(req).(type) {
			case *kmsg.InitProducerIDResponse:
				codes = append(codes, r.ErrorCode)
			case *kmsg.AddPartitionsToTxnResponse:
				for _, p := range r.Topics[0].Partitions {
					codes = append(codes, p.ErrorCode)
				}
			case *kmsg.AddOffsetsToTxnResponse:
				codes = append(codes, r.ErrorCode)
			case *kmsg.EndTxnResponse:
				codes = append(codes, r.ErrorCode)
			}
			if len(codes) == 0 || slices.ContainsFunc(codes, func(code int16) bool { return code != kerr.NotCoordinator.Code }) {
				t.Errorf("%s got errors %v", kmsg.NameForKey(req.Key()), codes)
			}
		}
		if seen := second.requests(); len(seen) != 0 {
			t.Errorf("%d requests went to another broker", len(seen))
		}
	})
}

// refusingPeer is an active sidecar that refuses the requests forwarded to it.
type refusingPeer struct {
	t      *testing.T
	err    *kerr.Error
	reason string
}

func (refusingPeer) LogID() [16]byte                           { return [16]byte{} }
func (refusingPeer) Active() (uint64, string, <-chan struct{}) { return 1, "peer", nil }

func (o refusingPeer) Dial(context.Context, string) (net.Conn, error) {
	ours, remote := net.Pipe()
	go func() {
		for refused := map[uint32]bool{}; ; {
			message, err := readFrame(remote)
			if err != nil {
				return
			}
			m, err := wire.ParsePeer(message)
			if err != nil {
				o.t.Error(err)
				return
			}
			if m.Kind != wire.PeerRequest {
				continue
			}
			a := wire.PeerMessage{Kind: wire.PeerResponse, Stream: m.Stream, Ordinal: m.Ordinal, Term: 1, Code: wire.PeerStreamEnd}
			if !refused[m.Stream] {
				refused[m.Stream] = true
				a.Code, a.Error, a.Frame = wire.PeerRefused, o.err.Code, []byte(o.reason)
			}
			if _, err := remote.Write(wire.AppendPeer(nil, &a)); err != nil {
				return
			}
		}
	}()
	return ours, nil
}

// librdkafka would not retry an offset fetch after the peer's own error code.
func TestOffsetFetchThatAnOverloadedPeerRefusesIsRetriable(t *testing.T) {
	overloaded := refusingPeer{t, kerr.CoordinatorNotAvailable, "too many pending requests from this peer"}
	s := start(t, config("127.0.0.1:1"), func(s *testProxy) { s.echo, s.peers = newEcho(false), overloaded })
	resp := dial(t, s.Addr().String()).call(fetchOf(0)).(*kmsg.OffsetFetchResponse)
	if resp.ErrorCode != kerr.CoordinatorLoadInProgress.Code {
		t.Errorf("got %v, want COORDINATOR_LOAD_IN_PROGRESS", kerr.ErrorForCode(resp.ErrorCode))
	}
}

func shareFetch(wait int32) *kmsg.ShareFetchRequest {
	req := versioned(kmsg.NewPtrShareFetchRequest(), 2)
	req.GroupID, req.MemberID, req.MaxWaitMillis = new("g"), new("m"), wait
	return req
}

func shareAcknowledge() *kmsg.ShareAcknowledgeRequest {
	return versioned(kmsg.NewPtrShareAcknowledgeRequest(), 2)
}

// New leaders in responses to share consumers must be reachable through the proxy.
func TestShareResponsesAreRewritten(t *testing.T) {
	var second *fakeBroker
	b := newBroker(t, 1, decodingHandler(func(req kmsg.Request) kmsg.Response {
		switch resp := req.ResponseKind().(type) {
		case *kmsg.ShareFetchResponse:
			e := kmsg.NewShareFetchResponseNodeEndpoint()
			e.NodeID, e.Host, e.Port = 2, second.broker().Host, second.broker().Port
			resp.NodeEndpoints = append(resp.NodeEndpoints, e)
			return resp
		case *kmsg.ShareAcknowledgeResponse:
			e := kmsg.NewShareAcknowledgeResponseNodeEndpoint()
			e.NodeID, e.Host, e.Port = 2, second.broker().Host, second.broker().Port
			resp.NodeEndpoints = append(resp.NodeEndpoints, e)
			return resp
		}
		return req.ResponseKind()
	}))
	second = newBroker(t, 2, echoBody)
	s := start(t, config(b.addr()), func(s *testProxy) { s.brokers.set(b.broker()) }) // the second broker is still unknown
	c := dial(t, s.Addrs()[1])
	fetched := c.call(shareFetch(0)).(*kmsg.ShareFetchResponse).NodeEndpoints
	acknowledged := c.call(shareAcknowledge()).(*kmsg.ShareAcknowledgeResponse).NodeEndpoints
	want := s.Addrs()[2]
	if len(fetched) != 1 || net.JoinHostPort(fetched[0].Host, itoa(int(fetched[0].Port))) != want {
		t.Errorf("ShareFetch lists %+v, want %s", fetched, want)
	}
	if len(acknowledged) != 1 || net.JoinHostPort(acknowledged[0].Host, itoa(int(acknowledged[0].Port))) != want {
		t.Errorf("ShareAcknowledge lists %+v, want %s", acknowledged, want)
	}
}

// A share session ends with its broker connection. The client must notice, so it is disconnected: immediately if it is
// idle, otherwise on its next request.
func TestShareSessionEndsWithItsUpstreamConnection(t *testing.T) {
	b := newBroker(t, 1, decodingHandler(func(req kmsg.Request) kmsg.Response { return req.ResponseKind() }))
	s := start(t, config(b.addr()), func(s *testProxy) { s.brokers.set(b.broker()) })
	for name, req := range map[string]kmsg.Request{"ShareFetch": shareFetch(0), "ShareAcknowledge": shareAcknowledge()} {
		for _, times := range []int{1, 10} {
			t.Run(fmt.Sprint(name, " ", times), func(t *testing.T) {
				c := dial(t, s.Addrs()[1])
				for range times {
					c.call(req)
				}
				c.call(heartbeat("m")) // coordinator responses are unaffected
				b.closeConns()
				c.closed()
			})
		}
	}
}

// Records are streamed without decoding even if leader addresses follow them. The addresses are removed, and the client
// finds the leaders by id.
func TestLargeShareFetchResponseIsRelayed(t *testing.T) {
	full := versioned(shareFetch(0), 2).ResponseKind().(*kmsg.ShareFetchResponse)
	topic := kmsg.NewShareFetchResponseTopic()
	random := rand.NewChaCha8([32]byte{1})
	for i, size := range []int{3 << 20, 0, 100, 70_000, 5000, 2 << 20, 1} {
		p := kmsg.NewShareFetchResponseTopicPartition()
		p.Partition, p.CurrentLeader.LeaderID, p.Records = int32(i), 2, make([]byte, size)
		_, _ = random.Read(p.Records)
		p.AcquiredRecords = make([]kmsg.ShareFetchResponseTopicPartitionAcquiredRecord, 500*i)
		topic.Partitions = append(topic.Partitions, p)
	}
	full.Topics = append(full.Topics, topic)
	b := newBroker(t, 1, func(r request) []byte { return wire.AppendResponse(nil, r.CorrelationID, full) })
	splicedAndCopied(t, config(b.addr()), func(t *testing.T, c proxy.Config) {
		s := start(t, c, func(s *testProxy) { s.brokers.set(b.broker()) })
		cl := dial(t, s.Addrs()[1])
		for _, leaders := range [][]kmsg.ShareFetchResponseNodeEndpoint{nil, {{NodeID: 2, Host: "a-broker.example.org", Port: 9092}}} {
			full.NodeEndpoints = leaders
			got := cl.call(shareFetch(0)).(*kmsg.ShareFetchResponse)
			got.UnknownTags = kmsg.Tags{}
			want := *full
			if want.NodeEndpoints = nil; !bytes.Equal(got.AppendTo(nil), want.AppendTo(nil)) {
				t.Fatalf("with %d new leaders: other fields changed, or the response lists %+v", len(leaders), got.NodeEndpoints)
			}
			cl.call(heartbeat("m"))
		}
		if copied := s.metrics.Value(copiedBytes); t.Name() == "TestLargeShareFetchResponseIsRelayed/spliced" && copied > 2<<20 {
			t.Errorf("%d bytes were copied", copied)
		}
	})
}

// upstreamConns records the proxy's connections to the brokers.
type upstreamConns struct {
	mu  sync.Mutex
	all []net.Conn
}

func (l *upstreamConns) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	c, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err == nil {
		l.mu.Lock()
		l.all = append(l.all, c)
		l.mu.Unlock()
	}
	return c, err
}

func (l *upstreamConns) cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.all {
		_ = c.Close()
	}
	l.all = nil
}

// A real share consumer receives every record through the proxy, including large ones. If it loses its share sessions,
// the records it had acquired are redelivered.
func TestFranzGoInAShareGroup(t *testing.T) {
	cluster, err := kfake.NewCluster(kfake.NumBrokers(3), kfake.SeedTopics(6, "t"))
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()
	cluster.SetGroupConfigs("g", map[string]string{"share.auto.offset.reset": "earliest"})
	direct, err := kgo.NewClient(
		kgo.SeedBrokers(cluster.ListenAddrs()...),
		kgo.DefaultProduceTopic("t"),
		kgo.RecordPartitioner(kgo.RoundRobinPartitioner()),
	)
	if err != nil {
		t.Fatal(err)
	}
	defer direct.Close()
	const records = 60
	ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
	defer cancel()
	for i := range records {
		if err := direct.ProduceSync(ctx, &kgo.Record{Key: []byte(itoa(i)), Value: make([]byte, 20_000)}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	var upstream upstreamConns
	conf := config(cluster.ListenAddrs()...)
	conf.Dial = upstream.dial
	s := start(t, conf, func(s *testProxy) {
		s.echo.answer = func(r *coordinator.Request) { // as the coordinator relays it
			go func() {
				resp, err := direct.Request(ctx, r.Body)
				r.Done(resp, err)
			}()
		}
	})
	cl, err := kgo.NewClient(kgo.SeedBrokers(s.Addr().String()), kgo.ConsumeTopics("t"), kgo.ShareGroup("g"), kgo.FetchMaxWait(100*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	accepted, cut := map[string]bool{}, false
	for again := 0; len(accepted) < records || again == 0; {
		fetches := cl.PollFetches(ctx)
		if ctx.Err() != nil {
			t.Fatalf("%d records were accepted, %d were redelivered", len(accepted), again)
		}
		for _, r := range fetches.Records() {
			if r.DeliveryCount() > 1 {
				again++
			}
		}
		if !cut && len(fetches.Records()) > 0 {
			cut = true
			upstream.cut()
			continue
		}
		for _, r := range fetches.Records() {
			r.Ack(kgo.AckAccept)
			accepted[string(r.Key)] = true
		}
	}
}

// A share session also does not move to a new upstream connection when the sidecar's SASL session expires.
func TestShareSessionEndsWhenSidecarLoginExpires(t *testing.T) {
	inBubble(t, func(t *testing.T, network *memnet.Host, config proxy.Config) {
		ln, err := network.Listen("tcp", config.Upstream[0])
		if err != nil {
			t.Fatal(err)
		}
		b := &fakeBroker{id: 1, conns: map[net.Conn]struct{}{}}
		handle := decodingHandler(func(req kmsg.Request) kmsg.Response { return req.ResponseKind() })
		b.handle.Store(&handle)
		b.accept(ln)
		defer b.kill()
		config.Authenticate = func(context.Context, net.Conn, string) (time.Time, error) {
			return time.Now().Add(10 * time.Second), nil
		}
		s := start(t, config)
		sharing, other := dialPatiently(t, config.Listen), dialPatiently(t, config.Listen)
		sharing.call(shareFetch(0))
		other.call(addOffsets("g", 3))
		time.Sleep(9500 * time.Millisecond)
		sharing.send(2, shareFetch(0))
		sharing.closed()
		other.call(addOffsets("g", 3))
		if n := len(b.requests()); n != 3 {
			t.Errorf("%d requests went upstream", n)
		}
		s.stop()
	})
}
