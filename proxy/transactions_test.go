package proxy_test

import (
	"net"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/proxy"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestOnlyAStalledLibrdkafkaProducerIsDisconnected(t *testing.T) {
	for name, c := range map[string]struct {
		software   string
		code       int16  // of AddOffsetsToTxn
		commitsAs  string // the transactional id of the TxnOffsetCommit that follows
		wantClosed bool
	}{
		"it stalls":                     {"librdkafka", 0, "other", true},
		"it commits":                    {"librdkafka", 0, "txn", false},
		"AddOffsetsToTxn has failed":    {"librdkafka", kerr.ConcurrentTransactions.Code, "other", false},
		"another client takes its time": {"kgo", 0, "other", false},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, network *kfake.VirtualNetwork, config proxy.Config) {
				ln, err := network.Listen("tcp", "127.0.0.1:9001")
				if err != nil {
					t.Fatal(err)
				}
				broker := &fakeBroker{id: 1, conns: map[net.Conn]struct{}{}}
				broker.handle.Store(new(decodingHandler(func(kmsg.Request) kmsg.Response {
					return &kmsg.AddOffsetsToTxnResponse{ErrorCode: c.code}
				})))
				broker.accept(ln)
				defer broker.kill()
				s := start(t, config)
				defer s.stop()
				s.echo.answer = func(r *coordinator.Request) { r.Done(r.Body.ResponseKind(), nil) }

				txn, group := dialIn(t, network, config.Listen), dialIn(t, network, config.Listen)
				defer txn.Close()
				defer group.Close()
				hello := &kmsg.ApiVersionsRequest{Version: 3, ClientSoftwareName: c.software, ClientSoftwareVersion: "2"}
				txn.call(hello)
				txn.call(&kmsg.AddOffsetsToTxnRequest{TransactionalID: "txn", Group: "g"})
				time.Sleep(time.Second)
				group.call(&kmsg.TxnOffsetCommitRequest{TransactionalID: c.commitsAs, Group: "g"})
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
