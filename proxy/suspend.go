package proxy

import (
	"sync"
	"time"
)

// While a pod, VM or laptop is suspended, its consumer's partitions may go to others. The consumer learns that only
// from its next heartbeat, and would meanwhile process records that they have already read. So after a suspension,
// Fetch responses wait for a moment.
const (
	minSuspension        = 20 * time.Second // ownership.ClaimSession, less the placeholder's heartbeat interval
	suspendCheckInterval = 5 * time.Second
	fetchDelayOnResume   = 4 * time.Second // the clients' default heartbeat interval, plus time for the response
)

// suspendDetector notices when the process has not run for a long time. It is safe for concurrent use.
type suspendDetector struct {
	mu                    sync.Mutex
	observedAt, resumedAt time.Time
}

// observe records that the process is running. It returns when the last suspension ended, or the zero time.
func (d *suspendDetector) observe() (resumedAt time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	gap := max(now.Sub(d.observedAt), now.Round(0).Sub(d.observedAt)) // the monotonic clock stops while a machine sleeps
	if !d.observedAt.IsZero() && gap >= minSuspension {
		d.resumedAt = now
	}
	d.observedAt = now
	return d.resumedAt
}

// watchForSuspension keeps an idle process from looking suspended, until the proxy stops.
func (p *Proxy) watchForSuspension() {
	for tick := time.Tick(suspendCheckInterval); ; {
		p.suspension.observe()
		select {
		case <-tick:
		case <-p.ctx.Done():
			return
		}
	}
}

// delayFetchOnResume blocks until the last suspension has been over for fetchDelayOnResume.
func (c *conn) delayFetchOnResume(s *slot) error {
	until := c.proxy.suspension.observe().Add(fetchDelayOnResume)
	for time.Now().Before(until) {
		if err := c.waitForWork(s, nil, until); err != nil {
			return err
		}
	}
	return nil
}
