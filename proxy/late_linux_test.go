package proxy_test

import (
	"io"
	"net"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sys/unix"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// A sidecar that was frozen reads requests from clients that have since moved to another sidecar. Relaying their
// transactional requests would affect later transactions.
func TestTransactionRequestsOfDisconnectedClientAreDropped(t *testing.T) {
	b := newBroker(t, 1, echoBody)
	s := start(t, config(b.addr()))
	commit := kmsg.NewPtrTxnOffsetCommitRequest()
	commit.Group = "g"
	for _, req := range []kmsg.Request{commit, kmsg.NewPtrEndTxnRequest(), kmsg.NewPtrLeaveGroupRequest()} {
		c := dial(t, s.Addr().String())
		conn := c.Conn.(*net.TCPConn)
		raw, err := conn.SyscallConn()
		if err != nil {
			t.Fatal(err)
		}
		if err := raw.Control(func(fd uintptr) { // send the FIN together with the request
			if err := unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_CORK, 1); err != nil {
				t.Error(err)
			}
		}); err != nil {
			t.Fatal(err)
		}
		c.send(1, versioned(req, 3))
		if err := conn.CloseWrite(); err != nil {
			t.Fatal(err)
		}
		if _, err := io.Copy(io.Discard, conn); err != nil { // until the proxy closes it
			t.Fatal(err)
		}
	}
	if seen := s.echo.requests(); len(seen) != 1 || seen[0].Body.Key() != 13 { // LeaveGroup is still valid
		t.Errorf("the coordinator got %d requests", len(seen))
	}
	if seen := b.requests(); len(seen) != 0 {
		t.Errorf("the upstream got %d requests", len(seen))
	}
}

func TestOffsetCommitIsDroppedIfClientDisconnectsWhileItWaitsForProduce(t *testing.T) {
	s := start(t, config(newBroker(t, 1, echoBody).addr()))
	delaysAnother, endProduce := s.StartEndlessProduce("raw", "txn")
	c := dial(t, s.Addr().String())
	c.send(1, &kmsg.TxnOffsetCommitRequest{Version: 3, TransactionalID: "txn", Group: "g"})
	wait.For(t, "the commit waits", delaysAnother)
	if err := c.Conn.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	wait.For(t, "the proxy's end has the FIN", s.AllClientsHungUp)
	endProduce()
	if _, err := io.Copy(io.Discard, c.Conn); err != nil { // until the proxy closes it
		t.Fatal(err)
	}
	if seen := s.echo.requests(); len(seen) != 0 {
		t.Errorf("the coordinator got %d requests", len(seen))
	}
}
