package upstream

import (
	"context"
	"errors"
	"io"
	"net"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// After an orderly close, the kernel would keep retransmitting an abandoned commit, which could then replace a newer one.
func TestAbandonedRequestResetsItsConnection(t *testing.T) {
	broker, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer broker.Close()
	c, err := New(Config{Seeds: []string{broker.Addr().String()}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	ctx, abandon := context.WithCancel(t.Context())
	defer abandon()
	go func() { _, _ = c.exchangeAlone(ctx, broker.Addr().String(), kmsg.NewPtrOffsetCommitRequest()) }()
	conn, err := broker.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := conn.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}

	abandon()
	if _, err := io.Copy(io.Discard, conn); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the connection has ended with %v, want a reset", err)
	}
}
