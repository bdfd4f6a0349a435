package replicate

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/replicate/peer"
	"github.com/offset-sidecar/offset-sidecar/replicate/peer/peertest"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// raftPair returns raft NetworkTransports over the peer ports of two nodes. cut closes the connections that b accepted.
func raftPair(t *testing.T, ended func(string)) (a, b *raft.NetworkTransport, from, to raft.ServerAddress, cut func()) {
	t.Helper()
	d := &peertest.Directory{}
	var transports [2]*raft.NetworkTransport
	var nodes [2]raft.ServerAddress
	for i := range transports {
		p := openTestPeer(t, d, nil)
		stream := newRaftStream(p.Port, p.id.Node, ended)
		cut = func() {
			stream.mu.Lock()
			defer stream.mu.Unlock()
			for c := range stream.conns {
				_ = c.Conn.Close()
			}
		}
		p.Handle(peer.KindRaft, stream.deliver)
		transports[i] = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream:  stream,
			MaxPool: 2,
			Timeout: time.Minute,
			Logger:  &raftLogger{log: slog.New(slog.DiscardHandler)},
		})
		t.Cleanup(func() { _ = transports[i].Close() })
		nodes[i] = transports[i].LocalAddr()
		if string(nodes[i]) != p.id.Node {
			t.Errorf("address %q, not the node id", nodes[i])
		}
	}
	return transports[0], transports[1], nodes[0], nodes[1], cut
}

// answers makes b respond to all requests until the test ends.
func answers(t *testing.T, b *raft.NetworkTransport, with func(raft.RPC) any) {
	go func() {
		for {
			select {
			case rpc := <-b.Consumer():
				rpc.Respond(with(rpc), nil)
			case <-t.Context().Done():
				return
			}
		}
	}()
}

func TestRaftRunsOverPeerPort(t *testing.T) {
	ends := make(chan string, 16)
	a, b, from, to, _ := raftPair(t, func(node string) { ends <- node })
	answers(t, b, func(rpc raft.RPC) any {
		return &raft.AppendEntriesResponse{Term: rpc.Command.(*raft.AppendEntriesRequest).Term, Success: true}
	})
	for term := range uint64(10) {
		var response raft.AppendEntriesResponse
		err := a.AppendEntries(
			raft.ServerID(to),
			to,
			&raft.AppendEntriesRequest{Term: term, RPCHeader: raft.RPCHeader{Addr: []byte(from)}},
			&response,
		)
		if err != nil || !response.Success || response.Term != term {
			t.Fatalf("%+v, %v", response, err)
		}
	}
	if len(ends) != 0 {
		t.Fatal("a connection ended")
	}
	// The dialer dies, which is reported once for its one connection.
	_ = a.Close()
	a.CloseStreams()
	select {
	case node := <-ends:
		if node != string(from) {
			t.Errorf("close reported for %s", node)
		}
	case <-time.After(wait.Timeout):
		t.Fatal("the close was not reported")
	}
	if len(ends) != 0 {
		t.Error("reported twice")
	}
}

// A close by the peer is reported once, however often the connection is used. Closing the port is never reported.
func TestPeerCloseIsReportedOnce(t *testing.T) {
	d := &peertest.Directory{}
	a, b := openTestPeer(t, d, nil), openTestPeer(t, d, nil)
	ends := make(chan string, 16)
	stream := newRaftStream(b.Port, b.id.Node, func(node string) { ends <- node })
	b.Handle(peer.KindRaft, stream.deliver)
	dial := func() net.Conn {
		t.Helper()
		conn, err := newRaftStream(a.Port, a.id.Node, nil).Dial(raft.ServerAddress(b.id.Node), time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		return conn
	}
	for range 2 {
		conn := dial()
		accepted, err := stream.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer accepted.Close()
		_ = conn.Close()
		for range 3 {
			if _, err := accepted.Read(make([]byte, 1)); err == nil {
				t.Error("read something")
			}
		}
		if len(ends) != 1 || <-ends != a.id.Node {
			t.Errorf("%d more ends", len(ends))
		}
	}
	third, waiting := dial(), dial()
	defer third.Close()
	defer waiting.Close()
	open, err := stream.Accept()
	if err != nil {
		t.Fatal(err)
	}
	_ = b.Close() // must also close the connection that raft never accepted, or deliver would leak
	if _, err := open.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) || len(ends) != 0 {
		t.Errorf("%v, %d ends", err, len(ends))
	}
	wait.For(t, "both forgotten", func() bool {
		stream.mu.Lock()
		defer stream.mu.Unlock()
		return len(stream.conns) == 3 // accepted by raft and not yet closed
	})
}

// A local close says nothing about the peer.
func TestLocalCloseIsNotReported(t *testing.T) {
	d := &peertest.Directory{}
	a, b := openTestPeer(t, d, nil), openTestPeer(t, d, nil)
	stream := newRaftStream(b.Port, b.id.Node, func(string) { t.Error("a close was reported") })
	b.Handle(peer.KindRaft, stream.deliver)
	var conns []net.Conn
	for range 3 {
		conn, _, err := a.Dial(context.Background(), b.id.Node, peer.KindRaft)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if len(conns) < 2 {
			accepted, err := stream.Accept()
			if err != nil {
				t.Fatal(err)
			}
			conns = append(conns, accepted)
		}
	}
	_ = conns[0].Close()
	_ = stream.Close()
	for _, conn := range conns {
		if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) {
			t.Errorf("%v", err)
		}
	}
	if _, err := stream.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("%v", err)
	}
	wait.For(t, "all closed, the one that raft never took as well", func() bool { return b.metrics.Value(tracing.PeerConnections) == 0 })
	if conn, _, err := a.Dial(context.Background(), b.id.Node, peer.KindRaft); err == nil {
		defer conn.Close()
		if _, err := conn.Read(make([]byte, 1)); err == nil {
			t.Error("a closed stream accepted a connection")
		}
	}
}

// After a voter restarts, the pooled connections to it are dead. A vote request must not be lost on one of them, or two
// candidates wait for a whole election timeout.
func TestVoteRequestIsRetriedOnStaleConnections(t *testing.T) {
	a, b, from, to, cut := raftPair(t, func(string) {})
	answers(t, b, func(raft.RPC) any { return &raft.RequestVoteResponse{Granted: true} })
	ours := &transport{Transport: a}
	ask := func() error {
		return ours.RequestVote(
			raft.ServerID(to),
			to,
			&raft.RequestVoteRequest{RPCHeader: raft.RPCHeader{Addr: []byte(from)}},
			new(raft.RequestVoteResponse),
		)
	}
	if err := errors.Join(ask(), ask()); err != nil {
		t.Fatal(err)
	}
	cut()
	if err := ask(); err != nil {
		t.Fatalf("%v %T", err, err)
	}
}
