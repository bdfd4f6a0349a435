package proxy

import (
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/suspension"
)

// While a pod, VM or laptop is suspended, or cut off from the upstream cluster, its consumer's partitions may go to
// others. The consumer learns that only from its next heartbeat, and would meanwhile process records that they have
// already read. So afterward, Fetch responses wait for a moment.
const (
	minSuspension         = 20 * time.Second // ownership.ClaimSession, less the placeholder's heartbeat interval
	suspendCheckInterval  = 5 * time.Second
	fetchDelayOnResume    = 4 * time.Second // the clients' default heartbeat interval, plus time for the response
	fetchDelayAfterOutage = 5 * time.Second // likewise, plus time for the coordinator to notice that the outage is over
)

// gapDetector notices a long gap in consuming: the process has not run, or an outage has stopped all fetches. It is
// safe for concurrent use.
type gapDetector struct {
	mu         sync.Mutex
	observedAt time.Time
	fetchedAt  time.Time // when the last Fetch response arrived
	delayUntil time.Time
}

// observe records that the process is running. It returns until when Fetch responses must wait.
func (d *gapDetector) observe() (until time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()

	gap := suspension.Elapsed(d.observedAt, now)
	if !d.observedAt.IsZero() && gap >= minSuspension {
		d.delayUntil = now.Add(fetchDelayOnResume)
	}
	d.observedAt = now
	return d.delayUntil
}

// observeFetch records that a Fetch response has arrived. lastOutage is the result of Config.LastOutage.
func (d *gapDetector) observeFetch(lastOutage time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	until := lastOutage.Add(fetchDelayAfterOutage)
	followsLongOutage := !d.fetchedAt.IsZero() && lastOutage.Sub(d.fetchedAt) >= minSuspension
	if followsLongOutage && until.After(d.delayUntil) {
		d.delayUntil = until
	}
	d.fetchedAt = time.Now()
}

// watchForSuspension keeps an idle process from looking suspended, until the proxy stops.
func (p *Proxy) watchForSuspension() {
	tick := time.Tick(suspendCheckInterval)
	for {
		p.gaps.observe()
		select {
		case <-tick:
		case <-p.ctx.Done():
			return
		}
	}
}

// delayFetchAfterGap blocks until the delay after the last suspension or outage has passed.
func (c *conn) delayFetchAfterGap(s *slot) error {
	p := c.proxy
	if p.config.LastOutage != nil {
		p.gaps.observeFetch(p.config.LastOutage())
	}

	until := p.gaps.observe()
	for time.Now().Before(until) {
		if err := c.waitForWork(s, nil, until); err != nil {
			return err
		}
	}
	return nil
}
