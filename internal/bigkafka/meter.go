package bigkafka

import (
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Request describes a request that a broker has received.
type Request struct {
	Key      kmsg.Key
	ListsAll bool // it is a Metadata request for all topics
}

// Counts is the work that the brokers have been given.
type Counts struct {
	Connections   int
	Requests      int
	ByName        map[string]int // the requests, by the name of their API, such as "Metadata"
	Lists         int            // the Metadata requests for all topics
	RequestBytes  int
	ResponseBytes int
}

func (c Counts) String() string {
	return fmt.Sprintf("%d connections, %d requests %v, %d lists of all topics, %d bytes in, %d bytes out",
		c.Connections, c.Requests, c.ByName, c.Lists, c.RequestBytes, c.ResponseBytes)
}

// meter counts and delays the traffic of all brokers.
type meter struct {
	mu     sync.Mutex
	counts Counts
	delay  func(Request) time.Duration
}

// TakeCounts returns the counts since the last call, or since the start.
func (m *meter) TakeCounts() Counts {
	m.mu.Lock()
	defer m.mu.Unlock()
	counts := m.counts
	m.counts = Counts{ByName: map[string]int{}}
	return counts
}

// SetDelay makes each request wait before its broker executes it, as do those behind it. nil ends the delays.
func (m *meter) SetDelay(delay func(Request) time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.delay = delay
}

// DelayLists makes the brokers take this long to list all topics.
func (m *meter) DelayLists(delay time.Duration) {
	m.SetDelay(func(r Request) time.Duration {
		if r.ListsAll {
			return delay
		}
		return 0
	})
}

func (m *meter) count(add func(*Counts)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.counts.ByName == nil {
		m.counts.ByName = map[string]int{}
	}
	add(&m.counts)
}

// receive counts a request frame, and returns its delay.
func (m *meter) receive(frame []byte) (delay time.Duration) {
	r := parse(frame)
	m.count(func(c *Counts) {
		c.Requests++
		c.ByName[r.Key.Name()]++
		c.RequestBytes += len(frame)
		if r.ListsAll {
			c.Lists++
		}
		if m.delay != nil {
			delay = m.delay(r)
		}
	})
	return delay
}

func parse(frame []byte) Request {
	header := kbin.Reader{Src: frame[4:]}
	r := Request{Key: kmsg.Key(header.Int16())}
	if r.Key != kmsg.Metadata {
		return r
	}

	req := kmsg.MetadataRequest{Version: header.Int16()}
	header.Int32()          // the correlation id
	header.NullableString() // the client id
	if req.IsFlexible() {
		kmsg.SkipTags(&header)
	}
	r.ListsAll = req.ReadFrom(header.Src) == nil && req.Topics == nil
	return r
}

type meteredListener struct {
	net.Listener
	meter *meter
}

func (l meteredListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	l.meter.count(func(c *Counts) { c.Connections++ })
	return &meteredConn{Conn: conn, meter: l.meter}, nil
}

// meteredConn is a broker's end of a connection.
type meteredConn struct {
	net.Conn
	meter  *meter
	unread []byte // the rest of the current request
}

func (c *meteredConn) Read(b []byte) (int, error) {
	if len(c.unread) == 0 {
		frame := make([]byte, 4)
		if _, err := io.ReadFull(c.Conn, frame); err != nil {
			return 0, err
		}
		frame = append(frame, make([]byte, binary.BigEndian.Uint32(frame))...)
		if _, err := io.ReadFull(c.Conn, frame[4:]); err != nil {
			return 0, err
		}
		time.Sleep(c.meter.receive(frame))
		c.unread = frame
	}

	n := copy(b, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

func (c *meteredConn) Write(b []byte) (int, error) {
	c.meter.count(func(c *Counts) { c.ResponseBytes += len(b) })
	return c.Conn.Write(b)
}
