package proxy

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// Bytes below the low-water mark wake no reader, but their sender has not stalled.
func TestUnreadBytesAtTheDeadlineAreProgress(t *testing.T) {
	sender, receiver := tlsOverLoopback(t)
	if _, err := sender.Write([]byte("slow")); err != nil {
		t.Fatal(err)
	}
	wait.For(t, "unread bytes", func() bool { return hasUnread(receiver) })
	_ = receiver.SetReadDeadline(time.Unix(1, 0))
	records := recordReader{conn: receiver, lowWater: 1}
	if _, err := records.read(make([]byte, bulkBuffer), 1<<20); err != nil {
		t.Fatal(err)
	}
}
