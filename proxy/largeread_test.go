package proxy_test

import (
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/topic"
	"github.com/offset-sidecar/offset-sidecar/internal/bigkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// writeFunc replaces a broker's writes.
type writeFunc func(conn net.Conn, response []byte) (int, error)

type writeHookListener struct {
	net.Listener
	write writeFunc
}

func (l writeHookListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return writeHookConn{conn, l.write}, err
}

type writeHookConn struct {
	net.Conn
	write writeFunc
}

func (c writeHookConn) Write(b []byte) (int, error) { return c.write(c.Conn, b) }

func isList(response []byte) bool { return len(response) > listBytes/2 }

// startWithMemoryForOneList starts a broker for each of writes, and a proxy. connect returns a client of one broker.
func startWithMemoryForOneList(t *testing.T, writes ...writeFunc) (connect func(node int32) *client) {
	listen := func(network, addr string) (net.Listener, error) {
		l, err := memnet.Net(t).Listen(network, addr)
		write := writes[0]
		writes = writes[1:]
		return writeHookListener{l, write}, err
	}
	kafka := bigkafka.New(t, bigkafka.Size{Brokers: len(writes), Topics: 900}, kfake.ListenFn(listen))
	config := bubbleConfig(kafka.Addr())
	config.Topic = topic.New(emptyLog{}, nil, discard, new(tracing.Metrics))
	config.ResponseMemory = 3 * listBytes / 2
	s := start(t, config)
	dialPatiently(t, config.Listen).call(metadataFor(bigkafka.Topic(0)))
	return func(node int32) *client { return dialPatiently(t, s.Addrs()[node]) }
}

// freezeInList returns the writes of a broker that starts its lists, and sends nothing at all from a second after that.
func freezeInList(t *testing.T) writeFunc {
	var isFrozen atomic.Bool
	return func(conn net.Conn, response []byte) (int, error) {
		switch {
		case isFrozen.Load():
		case isList(response):
			_, _ = conn.Write(response[:100])
			time.AfterFunc(time.Second, func() { isFrozen.Store(true) })
		default:
			return conn.Write(response)
		}
		<-t.Context().Done()
		return 0, net.ErrClosed
	}
}

func hangUpOnList(conn net.Conn, response []byte) (int, error) {
	if isList(response) {
		return 0, conn.Close()
	}
	return conn.Write(response)
}

// listInOrder has each client ask for all topics, and returns how long it takes until all have them.
func listInOrder(t *testing.T, clients ...*client) time.Duration {
	start := time.Now()
	var lists sync.WaitGroup
	for _, c := range clients {
		lists.Go(func() {
			if list := c.call(metadataFor()).(*kmsg.MetadataResponse); len(list.Topics) != 901 {
				t.Errorf("got %d topics, want all", len(list.Topics))
			}
		})
		synctest.Wait()
	}
	lists.Wait()
	return time.Since(start)
}

func TestLostBrokerDelaysLargeResponsesOnce(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		connect := startWithMemoryForOneList(t, freezeInList(t), net.Conn.Write)
		if took := listInOrder(t, connect(0), connect(0), connect(0), connect(0), connect(1)); took != 5*time.Second {
			t.Errorf("the lists took %v, want 5s", took)
		}
	})
}

func TestBrokerLostDuringCopiesDelaysLargeResponsesOnce(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		// Copies go to the brokers in a random order, so the one that gets the first is the one that is lost.
		var lostNode atomic.Int32
		freeze := freezeInList(t)
		writesOf := func(node int32) writeFunc {
			return func(conn net.Conn, response []byte) (int, error) {
				if isList(response) {
					lostNode.CompareAndSwap(0, node)
				}
				if lostNode.Load() == node {
					return freeze(conn, response)
				}
				return conn.Write(response)
			}
		}

		connect := startWithMemoryForOneList(t, hangUpOnList, writesOf(1), writesOf(2))
		took := listInOrder(t, connect(0), connect(0), connect(0), connect(0), connect(1), connect(2))
		if took != 5*time.Second {
			t.Errorf("the lists took %v, want 5s", took)
		}
	})
}

func TestRequestBehindAbandonedResponseIsRetried(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		connect := startWithMemoryForOneList(t, freezeInList(t), net.Conn.Write)
		_, readFirst := askForList(connect(0))
		c := connect(0)
		_, readSecond := askForList(c)
		c.send(2, metadataFor(bigkafka.Topic(0)))

		time.Sleep(6 * time.Second)
		go func() { _ = readFirst() }()
		if err := readSecond(); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Read(make([]byte, 1)); err != nil {
			t.Errorf("no response to the request behind the list: %v", err)
		}
	})
}

func TestSlowBrokerKeepsItsMemory(t *testing.T) {
	for name, test := range map[string]struct {
		pause   time.Duration
		clients int
	}{
		"short pauses while others wait": {4 * time.Second, 2},
		"long pauses while nobody waits": {20 * time.Second, 1},
	} {
		memnet.Run(t, name, func(t *testing.T) {
			var lists atomic.Int32
			connect := startWithMemoryForOneList(t, func(conn net.Conn, response []byte) (int, error) {
				if !isList(response) {
					return conn.Write(response)
				}
				lists.Add(1)
				for chunk := range slices.Chunk(response, listBytes/10) {
					if _, err := conn.Write(chunk); err != nil {
						return 0, err
					}
					sleep.For(t.Context(), test.pause)
				}
				return len(response), nil
			})

			var clients []*client
			for range test.clients {
				clients = append(clients, connect(0))
			}
			listInOrder(t, clients...)
			if got := int(lists.Load()); got != test.clients {
				t.Errorf("the broker sent %d lists, want %d", got, test.clients)
			}
		})
	}
}
