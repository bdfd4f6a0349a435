package proxy

import (
	"net"
	"sync"
)

// Cgroup v2 charges socket buffers to the container, and Linux lets each grow to megabytes, which a slow reader then
// keeps full. So with a memory limit, a socket's buffers start small, and grow to fit its largest frame only while a
// budget lasts. A socket that gets nothing is merely slower: the bytes wait at their sender, as without a proxy.
//
// A buffer never shrinks. TCP cannot take back a window that it has offered, so the kernel would drop packets.

// These sizes count payload, without the kernel's overhead.
const (
	minSocketBuffer    = 64 << 10  // outside the budget; the Java consumer's receive.buffer.bytes
	modestSocketBuffer = 256 << 10 // enough within a region; a larger one must leave a quarter of the budget free
	maxSendBuffer      = 4 << 20   // Linux's default limit

	// A receive buffer may hold the most that Linux sends in a round trip by default, or an eighth of a large budget.
	maxReceiveBuffer  = 4 << 20
	maxReceiveDivisor = 8

	receiveOverhead   = 2 // Linux allows twice the payload for a receive buffer
	pipelinedRequests = 5 // a producer's default max.in.flight.requests.per.connection
)

// bufferBudget is the memory by which the buffers of all client and broker sockets may grow.
type bufferBudget struct {
	limit int // 0 leaves the buffers to the kernel

	mu   sync.Mutex
	used int
}

// socketBuffers is one socket's part of a bufferBudget. It is nil if the kernel sizes the buffers. Its methods may be
// called from any goroutine.
type socketBuffers struct {
	budget *bufferBudget
	conn   net.Conn

	// Guarded by budget.mu.
	send, receive socketBuffer
	released      bool
}

type socketBuffer struct {
	size    int // of the payload that fits
	charged int // to the budget
}

// add gives a new socket the smallest buffers. The caller must release the result when it closes the socket.
func (b *bufferBudget) add(conn net.Conn) *socketBuffers {
	if b.limit == 0 || !capBuffers(conn, minSocketBuffer) {
		return nil
	}
	smallest := socketBuffer{size: minSocketBuffer}
	return &socketBuffers{budget: b, conn: conn, send: smallest, receive: smallest}
}

// affordable returns the size, up to wanted, to which a buffer can grow if each byte costs overhead bytes of memory.
// The caller holds mu.
func (b *bufferBudget) affordable(buffer socketBuffer, wanted, overhead int) int {
	free := b.limit - b.used
	modest := min(buffer.size+free/overhead, modestSocketBuffer)
	large := buffer.size + (free-b.limit/4)/overhead
	return min(wanted, max(modest, large))
}

// resize records a buffer's new size and cost. The caller holds mu.
func (b *bufferBudget) resize(buffer *socketBuffer, to socketBuffer) {
	b.used += to.charged - buffer.charged
	*buffer = to
}

// growReceive makes room for n incoming bytes, as far as the budget allows.
func (s *socketBuffers) growReceive(n int) {
	// A frame that fits only just would cost a second round trip.
	wanted := n + n/2
	if s == nil || wanted <= minSocketBuffer {
		return
	}

	b := s.budget
	b.mu.Lock()
	defer b.mu.Unlock()

	largest := max(maxReceiveBuffer, b.limit/maxReceiveDivisor)
	size := b.affordable(s.receive, min(wanted, largest), receiveOverhead)
	if s.released || size <= s.receive.size {
		return
	}
	memory := growReceiveBuffer(s.conn, size)
	b.resize(&s.receive, socketBuffer{size: size, charged: max(memory-receiveOverhead*minSocketBuffer, 0)})
}

// growSend makes room for n outgoing bytes, as far as the budget allows. It returns the buffer's size.
func (s *socketBuffers) growSend(n int) int {
	if s == nil {
		return maxSendBuffer
	}

	b := s.budget
	b.mu.Lock()
	defer b.mu.Unlock()

	size := b.affordable(s.send, min(n, maxSendBuffer), 1)
	if !s.released && size > s.send.size {
		limitUnsent(s.conn, size)
		b.resize(&s.send, socketBuffer{size: size, charged: size - minSocketBuffer})
	}
	return s.send.size
}

// release returns the socket's memory to the budget.
func (s *socketBuffers) release() {
	if s == nil {
		return
	}

	b := s.budget
	b.mu.Lock()
	defer b.mu.Unlock()

	s.released = true
	b.resize(&s.send, socketBuffer{size: minSocketBuffer})
	b.resize(&s.receive, socketBuffer{size: minSocketBuffer})
}

// makeRoom allows for one response, because a consumer has one Fetch in flight. The client is usually near, so its
// side takes only a chunk at a time.
func (d download) makeRoom(n int) int {
	d.upstream.in.socket.growReceive(n)
	return d.conn.in.socket.growSend(min(n, spliceChunk))
}

// makeRoom also allows for the requests that follow. Moving them piecemeal takes a quarter more CPU.
func (u *upload) makeRoom(n int) int {
	n = pipelinedRequests * min(n, maxSendBuffer)
	u.conn.in.socket.growReceive(n)
	return u.upstream.in.socket.growSend(n)
}
