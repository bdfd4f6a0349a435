package proxy_test

import (
	"bytes"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

const (
	slowConnections = 8
	socketMemory    = 2 << 20

	// Outside the budget, a connection has one receive buffer, one send buffer and a last segment in each.
	maxQueued = socketMemory + slowConnections*320<<10
)

var backlog = bytes.Repeat([]byte("0123456789abcdef"), 4<<20/16)

func startWithSocketMemory(t *testing.T, b *fakeBroker) *testProxy {
	c := config(b.addr())
	c.SocketMemory = socketMemory
	return start(t, c)
}

// checkQueuedBytes waits until the proxy's sockets have filled up, and checks how much they hold.
func checkQueuedBytes(t *testing.T, s *testProxy) {
	t.Helper()
	queued, changedAt := 0, time.Now()
	wait.For(t, "the sockets are full", func() bool {
		if now := s.QueuedBytes(); now != queued {
			queued, changedAt = now, time.Now()
		}
		return queued > slowConnections*32<<10 && time.Since(changedAt) > 100*time.Millisecond
	})
	if queued > maxQueued {
		t.Errorf("the sockets hold %d KiB, want at most %d", queued>>10, maxQueued>>10)
	}
}

func TestSlowConsumersLeaveTheirBacklogAtTheBroker(t *testing.T) {
	s := startWithSocketMemory(t, newBroker(t, 1, func(r request) []byte { return r.reply(backlog) }))
	fetch := func() *client {
		c := dial(t, s.Addr().String())
		c.sendBytes(frame(1, 4, 1, make([]byte, 30)))
		return c
	}
	finish := func(c *client) {
		if _, body := c.receive(); !bytes.Equal(body, backlog) {
			t.Error("a response was corrupted")
		}
		_ = c.Close()
	}

	var slow []*client
	for range slowConnections {
		slow = append(slow, fetch())
	}
	checkQueuedBytes(t, s)

	// Another consumer does not wait for them, and they lose nothing.
	finish(fetch())
	for _, c := range slow {
		finish(c)
	}
	wait.For(t, "the budget is free again", func() bool { return s.SocketMemoryUsed() == 0 })
}

func TestSlowBrokerLeavesTheBacklogAtTheProducers(t *testing.T) {
	resumed := make(chan struct{})
	resume := sync.OnceFunc(func() { close(resumed) })
	defer resume()
	s := startWithSocketMemory(t, newBroker(t, 1, func(r request) []byte {
		<-resumed
		return r.reply(nil)
	}))

	// The broker stops reading after the first request.
	requests := append(frame(2, 0, 0, nil), frame(2, 0, 1, backlog)...)
	var producers []*client
	for range slowConnections {
		c := dial(t, s.Addr().String())
		producers = append(producers, c)
		go func() { _, _ = c.Write(requests) }()
	}
	checkQueuedBytes(t, s)

	resume()
	for _, c := range producers {
		c.receive()
		c.receive()
	}
}
