package recovery

import (
	"context"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/suspension"
)

const (
	pulseInterval = 250 * time.Millisecond
	// maxPulseGap is less than killed peers need to restart, elect a leader and commit, which can be under two seconds.
	maxPulseGap = 750 * time.Millisecond
)

// pulse notices that the process has not been running. It is safe for concurrent use.
type pulse struct {
	mu     sync.Mutex
	at     time.Time // of the last beat
	missed bool      // two beats were more than maxPulseGap apart
}

// WatchSuspensions implements Environment.
func (l *Local) WatchSuspensions(ctx context.Context) (wasSuspended func() bool) {
	p := &pulse{at: time.Now()}
	go p.run(ctx)
	return p.takeMissed
}

func (p *pulse) run(ctx context.Context) {
	ticker := time.NewTicker(pulseInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			p.beat()
		case <-ctx.Done():
			return
		}
	}
}

func (p *pulse) beat() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if timeSince(p.at) > maxPulseGap {
		p.missed = true
	}
	p.at = time.Now()
}

// takeMissed reports whether there has been a gap since the last call.
func (p *pulse) takeMissed() bool {
	// After a suspension, the caller may run before the ticker does.
	p.beat()

	p.mu.Lock()
	defer p.mu.Unlock()
	missed := p.missed
	p.missed = false
	return missed
}

// timeSince is time.Since, including any time in which the machine slept.
func timeSince(then time.Time) time.Duration { return suspension.Elapsed(then, time.Now()) }
