package proxy

import (
	"errors"
	"net"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

func (a *admission) queue() (used int64, waiting int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.used, len(a.waiting)
}

func TestCanceledWaiterUnblocksLaterWaiters(t *testing.T) {
	a := admission{limit: 10}
	a.acquire(5)
	large, small := a.acquire(8), a.acquire(2)
	if !a.cancel(large) {
		t.Fatal("a frame that does not fit was admitted")
	}
	select {
	case <-small.admitted:
	default:
		t.Error("a frame that fits is still waiting")
	}
}

// The client may since have committed a newer offset through another sidecar.
func TestFrameOfDisconnectedClientIsNotAdmitted(t *testing.T) {
	p := New(Config{CommitTimeout: time.Minute, MaxDecoded: 1}, nil, nil, nil, nil, nil)
	near, far := socketPair(t)
	c := newConn(p, &listener{}, near)
	p.admission.acquire(1)
	outcome := make(chan error)
	go func() {
		_, err := c.admit(1)
		outcome <- err
	}()
	wait.For(t, "a frame is queued for admission", func() bool { _, waiting := p.admission.queue(); return waiting == 1 })
	far.Close()
	wait.For(t, "the client's disconnect is detected", func() bool { return hungUp(near) })
	p.admission.free(1)
	if err := <-outcome; !errors.Is(err, net.ErrClosed) {
		t.Errorf("got %v, want net.ErrClosed", err)
	}
	if used, _ := p.admission.queue(); used != 0 {
		t.Errorf("%d bytes are still counted", used)
	}
}
