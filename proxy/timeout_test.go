package proxy_test

import (
	"encoding/binary"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/proxy"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const retryTimeout = 1500 * time.Millisecond // the proxy's own

// --upstream-timeout applies on top of the request's own wait.
func TestRequestWaitExtendsUpstreamTimeout(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		b := newBroker(t, 1, func(r request) []byte {
			time.Sleep(700 * time.Millisecond)
			if r.APIKey == 78 {
				return wire.AppendResponse(nil, r.CorrelationID, shareFetch(0).ResponseKind())
			}
			return echoBody(r)
		})
		c := config(b.addr())
		c.UpstreamTimeout = 200 * time.Millisecond
		s := start(t, c, func(s *testProxy) { s.brokers.set(b.broker()) })
		produce := versioned(kmsg.NewPtrProduceRequest(), 8)
		produce.Acks, produce.TimeoutMillis = -1, 5000
		create := versioned(kmsg.NewPtrCreateTopicsRequest(), 4)
		create.TimeoutMillis = 5000
		deleted := versioned(kmsg.NewPtrDeleteRecordsRequest(), 1)
		deleted.TimeoutMillis = 5000
		var waiting []*client
		for _, req := range []kmsg.Request{produce, create, deleted, shareFetch(5000)} {
			cl := dial(t, s.Addrs()[1])
			cl.send(1, req)
			waiting = append(waiting, cl)
		}
		for _, cl := range waiting {
			cl.receive()
		}
		produce.Acks = 1 // the broker does not wait for replicas
		impatient := dial(t, s.Addrs()[1])
		impatient.send(1, produce)
		impatient.closed()
	})
}

// largeProduce returns a Produce request with n bytes of records.
func largeProduce(acks int16, n int) []byte {
	p := versioned(kmsg.NewPtrProduceRequest(), 8)
	p.Acks, p.TimeoutMillis = acks, 100
	topic := kmsg.NewProduceRequestTopic()
	part := kmsg.NewProduceRequestTopicPartition()
	part.Records = make([]byte, n)
	topic.Partitions = append(topic.Partitions, part)
	p.Topics = append(p.Topics, topic)
	return kmsg.NewRequestFormatter(kmsg.FormatterClientID("raw")).AppendRequest(nil, p, 9)
}

// unspliced hides the TCP type of client connections, which forces the proxy to copy.
type unspliced struct{ net.Listener }

func (l unspliced) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return struct{ net.Conn }{c}, nil
}

// splicedAndCopied runs f twice: with large frames spliced, and with them copied.
func splicedAndCopied(t *testing.T, c proxy.Config, f func(*testing.T, proxy.Config)) {
	t.Run("spliced", func(t *testing.T) { f(t, c) })
	c.Listener = func(network, addr string) (net.Listener, error) {
		ln, err := net.Listen(network, addr)
		if err != nil {
			return nil, err
		}
		return unspliced{ln}, nil
	}
	t.Run("copied", func(t *testing.T) { f(t, c) })
}

// A client may send a large request arbitrarily slowly, in small parts or with a pause longer than any timeout, without
// its broker becoming a suspect.
func TestSlowUpload(t *testing.T) {
	b := newBroker(t, 1, func(r request) []byte {
		return r.reply(binary.BigEndian.AppendUint32(nil, uint32(len(r.frame))))
	})
	c := config(b.addr())
	c.UpstreamTimeout = 600 * time.Millisecond
	splicedAndCopied(t, c, func(t *testing.T, c proxy.Config) {
		t.Parallel()
		s := start(t, c, func(s *testProxy) { s.brokers.set(b.broker()) })
		cl := dial(t, s.Addrs()[1])
		all := largeProduce(1, 400<<10)
		for rest := all; len(rest) > 0; rest = rest[min(20<<10, len(rest)):] {
			cl.sendBytes(rest[:min(20<<10, len(rest))])
			time.Sleep(30 * time.Millisecond)
		}
		if _, body := cl.receive(); binary.BigEndian.Uint32(body) != uint32(len(all)-4) {
			t.Fatal("the request arrived with the wrong length")
		}
		cl.sendBytes(all[:100<<10])
		time.Sleep(3 * c.UpstreamTimeout)
		cl.sendBytes(all[100<<10:])
		cl.receive()
		cl.sendBytes(frame(2, 0, 1, nil))
		time.Sleep(2 * c.UpstreamTimeout) // no stale deadline remains
		cl.receive()
		cl.sendBytes(frame(2, 0, 1, nil))
		cl.receive()
		if strings.Contains(s.logs.String(), "broker is unreachable") {
			t.Fatal(s.logs)
		}
	})
}

// If a broker stops reading a large request, the client is disconnected, even with acks=0.
func TestUploadToAStoppedBrokerEnds(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	go func() { // respond to ApiVersions, then stop reading
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			defer c.Close()
			if f, err := readFrame(c); err == nil {
				r := request{frame: f}
				r.APIVersion, r.CorrelationID = int16(binary.BigEndian.Uint16(f[2:])), int32(binary.BigEndian.Uint32(f[4:]))
				_, _ = c.Write(versionsOf(r))
			}
		}
	}()
	c := config(ln.Addr().String())
	c.UpstreamTimeout = 300 * time.Millisecond
	splicedAndCopied(t, c, func(t *testing.T, c proxy.Config) {
		s := start(t, c, func(s *testProxy) {
			s.brokers.set(upstream.Broker{ID: 1, Host: "127.0.0.1", Port: int32(portOf(ln.Addr().String()))})
		})
		for _, acks := range []int16{1, 0} {
			cl := dial(t, s.Addrs()[1])
			sent := make(chan struct{})
			go func() {
				defer close(sent)
				_, _ = cl.Write(largeProduce(acks, 40<<20)) // more than sockets hold
			}()
			wait.For(t, "the connection is closed", func() bool {
				select {
				case <-sent:
					return s.Clients() == 0
				default:
					return false
				}
			})
		}
	})
}
