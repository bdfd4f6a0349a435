package proxy

import (
	"sync"
	"sync/atomic"
)

// peerConns tracks the connections on which peers forward requests. Each peer has one. A newer connection closes the
// older one, whose unread requests are never executed.
type peerConns struct {
	mu    sync.Mutex // guards all and nodes
	all   map[*peerConn]struct{}
	nodes map[string]peerNode
	bytes atomic.Int64 // size of all peers' frames at the coordinator, excluding rebalance requests
}

// peerNode identifies a peer's latest connection.
type peerNode struct {
	processID  [16]byte
	linkNumber uint64
	conn       *peerConn // nil once closed
}

// add registers c. It returns false if the proxy is shutting down.
func (s *peerConns) add(c *peerConn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if c.proxy.ctx.Err() != nil {
		return false
	}
	if s.all == nil {
		s.all = map[*peerConn]struct{}{}
		s.nodes = map[string]peerNode{}
	}

	s.all[c] = struct{}{}
	c.proxy.running.Add(1)
	return true
}

// remove unregisters c but remembers its number, because a connection dialed earlier may still arrive.
func (s *peerConns) remove(c *peerConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.all, c)
	if n := s.nodes[c.nodeName]; n.conn == c {
		n.conn = nil
		s.nodes[c.nodeName] = n
	}
}

// makeCurrent makes c its peer's current connection and closes the previous one. Once it returns, no request from the
// previous connection is submitted.
func (s *peerConns) makeCurrent(c *peerConn, process [16]byte, number uint64) error {
	s.mu.Lock()
	old := s.nodes[c.nodeName]

	// Connections can arrive out of order. Their numbers start again when the peer restarts.
	if old.processID == process && old.linkNumber >= number {
		s.mu.Unlock()
		return errNewerConnection
	}
	if len(s.nodes) >= maxPeerNodes {
		s.forgetOneDisconnected()
	}

	s.nodes[c.nodeName] = peerNode{process, number, c}
	s.mu.Unlock()

	if old.conn != nil {
		old.conn.end()
	}
	return nil
}

// forgetOneDisconnected frees the entry of an arbitrary peer that has no connection. The caller holds mu.
func (s *peerConns) forgetOneDisconnected() {
	for name, node := range s.nodes {
		if node.conn == nil {
			delete(s.nodes, name)
			return
		}
	}
}

// broadcast sends an encoded message to all peers.
func (s *peerConns) broadcast(message []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.all {
		c.respond(peerResponse{message: message})
	}
}

// closeAll closes all connections at shutdown.
func (s *peerConns) closeAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.all {
		_ = c.conn.Close()
	}
}
