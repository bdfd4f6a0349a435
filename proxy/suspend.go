package proxy

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/suspension"
)

// While a pod, VM or laptop is suspended, or cut off from the upstream cluster, its consumer's partitions may go to
// others. The consumer learns that only from a coordinator's response to its next heartbeat, and would meanwhile process
// records that they have already read. So afterward, Fetch responses wait until one coordinator has been within reach
// for a heartbeat interval.
const (
	minSuspension         = 20 * time.Second // ownership.ClaimSession, less the placeholder's heartbeat interval
	suspendCheckInterval  = 5 * time.Second
	fetchDelayOnResume    = 4 * time.Second // the clients' default heartbeat interval, plus time for the response
	fetchDelayAfterOutage = 5 * time.Second // likewise, plus time for the coordinator to notice that the outage is over
	maxFetchDelay         = 15 * time.Second
	fetchDelayPoll        = 250 * time.Millisecond
)

// gap is a time in which consumers could not read. The zero value is one that ended long ago.
type gap struct {
	endedAt time.Time
	delay   time.Duration // for which Fetch responses wait after its end, and after a change of coordinator
}

// gapDetector notices a long gap in consuming: the process has not run, or an outage has stopped all fetches. It is
// safe for concurrent use.
type gapDetector struct {
	mu         sync.Mutex
	observedAt time.Time
	fetchedAt  time.Time // when the last Fetch response arrived
	last       gap

	coordinator      target    // as last observed
	coordinatorSince time.Time // when it was first observed

	mayBeSuperseded atomic.Pointer[func() bool] // see Proxy.DelayFetchesWhile
}

// observe records that the process is running. It reports whether the last gap may still delay Fetch responses.
func (d *gapDetector) observe() (isRecent bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()

	if !d.observedAt.IsZero() && suspension.Elapsed(d.observedAt, now) >= minSuspension {
		d.last = gap{endedAt: now, delay: fetchDelayOnResume}
	}
	d.observedAt = now
	return now.Sub(d.last.endedAt) < maxFetchDelay
}

// observeFetch records that a Fetch response has arrived. lastOutage is the result of Config.LastOutage.
func (d *gapDetector) observeFetch(lastOutage time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()

	followsLongOutage := !d.fetchedAt.IsZero() && lastOutage.Sub(d.fetchedAt) >= minSuspension
	if followsLongOutage && lastOutage.After(d.last.endedAt) {
		d.last = gap{endedAt: lastOutage, delay: fetchDelayAfterOutage}
	}
	d.fetchedAt = time.Now()
}

// observeCoordinator records where group requests go. It returns until when Fetch responses must wait if that stays so.
func (d *gapDetector) observeCoordinator(current target) (until time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if current != d.coordinator || !current.exists() {
		d.coordinator = current
		d.coordinatorSince = time.Now()
	}

	withoutCoordinator := max(0, d.coordinatorSince.Sub(d.last.endedAt))
	return d.last.endedAt.Add(min(withoutCoordinator, maxFetchDelay-d.last.delay) + d.last.delay)
}

// DelayFetchesWhile extends the delay after a gap while the others may have replaced this sidecar's cluster. Its
// coordinator would not know that the partitions have moved. The function must not block.
func (p *Proxy) DelayFetchesWhile(mayBeSuperseded func() bool) {
	p.gaps.mayBeSuperseded.Store(&mayBeSuperseded)
}

func (d *gapDetector) trustsCoordinator() bool {
	mayBeSuperseded := d.mayBeSuperseded.Load()
	return mayBeSuperseded == nil || !(*mayBeSuperseded)()
}

// watchForSuspension keeps an idle process from looking suspended, until the proxy stops.
func (p *Proxy) watchForSuspension() {
	tick := time.Tick(suspendCheckInterval)
	for {
		p.gaps.observe()
		p.gaps.observeCoordinator(p.target())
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

	for p.gaps.observe() {
		remaining := time.Until(p.gaps.observeCoordinator(p.target()))
		if remaining <= 0 && p.gaps.trustsCoordinator() {
			return nil
		}
		if err := c.waitForWork(s, nil, time.Now().Add(fetchDelayPoll)); err != nil {
			return err
		}
	}
	return nil
}
