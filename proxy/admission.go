package proxy

import (
	"net"
	"slices"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A commit of 1,000 partitions is a 20 KB frame, but takes ten times that once it is decoded, executed and answered.
// Admission control therefore limits the bytes decoded at a time across all clients. Other requests wait undecoded, and
// reading from their clients stops. Rebalance requests bypass the limit: they are small, and they wait for each other.

// admission is a FIFO semaphore over the bytes of frames. It is safe for concurrent use.
type admission struct {
	mu      sync.Mutex
	limit   int64 // 0 means no limit
	used    int64
	waiting []*admissionWaiter // oldest first
}

type admissionWaiter struct {
	bytes    int64
	admitted chan struct{} // closed on admission
}

// acquire reserves n bytes and returns nil, or queues a waiter and returns it. A frame of any size is admitted if
// nothing else is reserved.
func (a *admission) acquire(n int64) *admissionWaiter {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.waiting) == 0 && a.fits(n) {
		a.used += n
		return nil
	}
	waiter := &admissionWaiter{n, make(chan struct{})}
	a.waiting = append(a.waiting, waiter)
	return waiter
}

func (a *admission) fits(n int64) bool { return a.limit == 0 || a.used == 0 || a.used+n <= a.limit }

func (a *admission) hasWaiters() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.waiting) > 0
}

// free returns n bytes and admits the waiters that now fit.
func (a *admission) free(n int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.used -= n
	a.admitWaiters()
}

// admitWaiters admits waiters in order until one does not fit. The caller holds mu.
func (a *admission) admitWaiters() {
	for len(a.waiting) > 0 && a.fits(a.waiting[0].bytes) {
		waiter := a.waiting[0]
		a.waiting[0] = nil
		a.waiting = a.waiting[1:]
		a.used += waiter.bytes
		close(waiter.admitted)
	}
}

// cancel removes waiter from the queue. It returns false if it has already been admitted.
func (a *admission) cancel(waiter *admissionWaiter) bool {
	a.mu.Lock()
	defer a.mu.Unlock()

	for i := range a.waiting {
		if a.waiting[i] == waiter {
			a.waiting = slices.Delete(a.waiting, i, i+1)

			// The next waiter may be small enough to fit.
			a.admitWaiters()
			return true
		}
	}
	return false
}

// admit waits, for at most the commit timeout, until a frame of n bytes may be decoded. It returns an error if the
// client has disconnected. The request must then be dropped, because the client may since have committed a newer offset
// through another connection or sidecar.
func (c *conn) admit(n int) (admitted bool, err error) {
	waiter := c.proxy.admission.acquire(int64(n))
	if waiter == nil {
		return true, nil
	}

	timeout := time.NewTimer(c.proxy.config.CommitTimeout)
	defer timeout.Stop()

	select {
	case <-waiter.admitted:
	case <-timeout.C:
	case <-c.ctx.Done():
	}

	// Whatever has ended the wait, the waiter may have been admitted by now. Only cancel can tell for sure.
	canceled := c.proxy.admission.cancel(waiter)
	admitted = !canceled
	if c.ctx.Err() == nil && !hungUp(c.client) {
		return admitted, nil
	}
	if admitted {
		c.proxy.admission.free(int64(n))
	}
	return false, net.ErrClosed
}

// overloadResponse returns the error response for a request that was not admitted in time.
func (c *conn) overloadResponse(req kmsg.Request) kmsg.Response {
	c.proxy.metrics.Add(tracing.CommitTimeouts, 1)
	c.proxy.warnings.Warn("rejecting group requests: too many are pending",
		"hint", "clients will retry; if this persists, raise the sidecar's memory limit")
	code := api.TimeoutCode(req)
	c.proxy.metrics.Error(code)
	return api.ErrorResponse(req, code)
}
