package proxy_test

import (
	"net"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/proxy"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestOnlyAStalledLibrdkafkaProducerIsDisconnected(t *testing.T) {
	commitAs := func(id string) kmsg.Request { return &kmsg.TxnOffsetCommitRequest{TransactionalID: id, Group: "g"} }
	for name, c := range map[string]struct {
		software   string
		code       int16 // of AddOffsetsToTxn
		next       kmsg.Request
		wantClosed bool
	}{
		"it stalls":                     {"librdkafka", 0, commitAs("other"), true},
		"it stalls with a slow request": {"librdkafka", 0, &kmsg.AddPartitionsToTxnRequest{}, true},
		"it commits":                    {"librdkafka", 0, commitAs("txn"), false},
		"it aborts":                     {"librdkafka", 0, &kmsg.EndTxnRequest{TransactionalID: "txn"}, false},
		"AddOffsetsToTxn has failed":    {"librdkafka", kerr.ConcurrentTransactions.Code, commitAs("other"), false},
		"another client takes its time": {"kgo", 0, commitAs("other"), false},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, network *memnet.Host, config proxy.Config) {
				ln, err := network.Listen("tcp", "127.0.0.1:9001")
				if err != nil {
					t.Fatal(err)
				}
				broker := &fakeBroker{id: 1, conns: map[net.Conn]struct{}{}}
				broker.handle.Store(new(decodingHandler(func(req kmsg.Request) kmsg.Response {
					if kmsg.Key(req.Key()) == kmsg.AddOffsetsToTxn {
						return &kmsg.AddOffsetsToTxnResponse{ErrorCode: c.code}
					}
					time.Sleep(2 * time.Second)
					return req.ResponseKind()
				})))
				broker.accept(ln)
				defer broker.kill()
				s := start(t, config)
				defer s.stop()
				s.echo.answer = func(r *coordinator.Request) { r.Done(r.Body.ResponseKind(), nil) }

				txn, group := dialPatiently(t, config.Listen), dialPatiently(t, config.Listen)
				defer txn.Close()
				defer group.Close()
				hello := &kmsg.ApiVersionsRequest{Version: 3, ClientSoftwareName: c.software, ClientSoftwareVersion: "2"}
				txn.call(hello)
				txn.call(&kmsg.AddOffsetsToTxnRequest{TransactionalID: "txn", Group: "g"})
				time.Sleep(time.Second)
				if kmsg.Key(c.next.Key()) == kmsg.TxnOffsetCommit {
					group.call(c.next)
				} else {
					txn.call(c.next)
				}
				if txn.timeout = 5 * time.Second; c.wantClosed {
					txn.closed()
				} else {
					time.Sleep(txn.timeout)
					txn.call(hello)
				}
			})
		})
	}
}

// The producer can stall after it has replaced the connection that carried AddOffsetsToTxn.
func TestStalledLibrdkafkaProducerIsDisconnectedAfterReconnecting(t *testing.T) {
	inBubble(t, func(t *testing.T, network *memnet.Host, config proxy.Config) {
		ln, err := network.Listen("tcp", "127.0.0.1:9001")
		if err != nil {
			t.Fatal(err)
		}
		broker := &fakeBroker{id: 1, conns: map[net.Conn]struct{}{}}
		broker.handle.Store(new(decodingHandler(kmsg.Request.ResponseKind)))
		broker.accept(ln)
		defer broker.kill()
		s := start(t, config)
		defer s.stop()
		hello := &kmsg.ApiVersionsRequest{Version: 3, ClientSoftwareName: "librdkafka", ClientSoftwareVersion: "2"}
		connect := func() *client {
			c := dialPatiently(t, config.Listen)
			c.timeout = 10 * time.Second
			c.call(hello)
			return c
		}
		first, inUse := connect(), connect()
		defer inUse.Close()
		inUse.call(&kmsg.ListOffsetsRequest{})
		first.call(&kmsg.AddOffsetsToTxnRequest{TransactionalID: "txn", Group: "g"})
		_ = first.Close()
		for range 2 { // the first disconnect may come before it stalls
			connect().closed()
		}
		time.Sleep(2 * time.Minute)
		later := connect()
		defer later.Close()
		time.Sleep(2 * time.Minute)
		later.resetDeadline()
		inUse.resetDeadline()
		later.call(hello)
		inUse.call(hello)
	})
}

// A broker that gets both at once fails the earlier one with NETWORK_EXCEPTION, which a Java producer logs.
func TestProduceAndOffsetCommitOfOneTransactionDoNotOverlap(t *testing.T) {
	const slow, stuck = 100 * time.Millisecond, 5 * time.Second
	produce := func(id *string) kmsg.Request {
		return &kmsg.ProduceRequest{Version: 11, TransactionID: id, Acks: -1, TimeoutMillis: 30_000}
	}
	commit := func(version int16, id string) kmsg.Request {
		return &kmsg.TxnOffsetCommitRequest{Version: version, TransactionalID: id, Group: "g"}
	}
	for name, c := range map[string]struct {
		first, second kmsg.Request
		secondClient  string        // the first is "raw"
		takes, want   time.Duration // each request; from the start of the first to that of the second
	}{
		"a commit follows a produce": {produce(new("txn")), commit(3, "txn"), "raw", slow, slow},
		"a produce follows a commit": {commit(2, "txn"), produce(new("txn")), "raw", slow, slow},
		"the first request is stuck": {produce(new("txn")), commit(3, "txn"), "raw", stuck, 500 * time.Millisecond},
		"two produces":               {produce(new("txn")), produce(new("txn")), "raw", slow, 0},
		"another producer":           {produce(new("other")), commit(3, "txn"), "raw", slow, 0},
		"another client":             {produce(new("txn")), commit(3, "txn"), "other", slow, 0},
		"no transaction":             {produce(nil), commit(3, ""), "raw", slow, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, network *memnet.Host, config proxy.Config) {
				ln, err := network.Listen("tcp", "127.0.0.1:9001")
				if err != nil {
					t.Fatal(err)
				}
				started := make(chan time.Time, 2)
				serve := func(req kmsg.Request) kmsg.Response {
					if req.Key() == c.first.Key() || req.Key() == c.second.Key() {
						started <- time.Now()
						time.Sleep(c.takes)
					}
					return req.ResponseKind()
				}
				broker := &fakeBroker{id: 1, conns: map[net.Conn]struct{}{}}
				broker.handle.Store(new(decodingHandler(serve)))
				broker.accept(ln)
				defer broker.kill()
				s := start(t, config)
				defer s.stop()
				s.echo.answer = func(r *coordinator.Request) { go func() { r.Done(serve(r.Body), nil) }() }

				first, second := dialPatiently(t, config.Listen), dialPatiently(t, config.Listen)
				defer first.Close()
				defer second.Close()
				first.timeout, second.timeout = time.Minute, time.Minute
				first.send(1, c.first)
				begin := <-started
				second.sendBytes(kmsg.NewRequestFormatter(kmsg.FormatterClientID(c.secondClient)).AppendRequest(nil, c.second, 1))
				if got := (<-started).Sub(begin); got != c.want {
					t.Errorf("the second request started after %v, want %v", got, c.want)
				}
				first.receive()
				second.receive()
			})
		})
	}
}
