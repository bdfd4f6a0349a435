package lag

import (
	"context"
	"log/slog"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/panics"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

const (
	firstScanDelay  = time.Second      // after activation, so that clients are served first
	newTopicDelay   = time.Millisecond // before the next round, if a scan found new topics
	scanPauseFactor = 20               // minimum pause between scans, as a multiple of a scan's duration
	panicDelay      = time.Minute      // before the poller starts again after a panic
)

// Sidecar is a Source that has groups only while it is active.
type Sidecar interface {
	Source
	// Active reports whether this sidecar is active. changed is closed when an activation starts or ends.
	Active() (active bool, changed <-chan struct{})
	// GroupAdded returns a channel that is closed once there is a group, or nil if there already is one.
	GroupAdded() <-chan struct{}
}

// Poller runs a new [Scanner] during each activation of a sidecar, so each group is reported by one sidecar. No client
// request waits for it.
type Poller struct {
	every      time.Duration
	sidecar    Sidecar
	logger     *slog.Logger
	newScanner func() *Scanner
}

// NewPoller returns a Poller that publishes to results, and has metrics export them.
func NewPoller(config Config, sidecar Sidecar, upstream api.Requester, results *Results, logger *slog.Logger,
	metrics *tracing.Metrics) *Poller {
	metrics.ExportGroups(func() *health.Groups { return results.Latest().Groups })
	newScanner := func() *Scanner { return NewScanner(config, sidecar, upstream, results, logger, metrics) }
	return &Poller{every: config.Every, sidecar: sidecar, logger: logger, newScanner: newScanner}
}

// Run polls whenever the sidecar is active, until ctx is done.
func (p *Poller) Run(ctx context.Context) {
	if p.every <= 0 {
		return
	}

	for {
		active, changed := p.sidecar.Active()
		var retry <-chan time.Time
		if active {
			cause := panics.Catch(func() { p.runWhileActive(ctx, changed) })
			if cause != nil {
				p.logger.Error("internal error; restarting the lag poller", "in", panicDelay, "err", cause)
				retry = time.After(panicDelay)
			}
		}

		select {
		case <-ctx.Done():
			return
		case <-retry:
		case <-changed:
		}
	}
}

// runWhileActive runs rounds until the activation ends.
func (p *Poller) runWhileActive(ctx context.Context, changed <-chan struct{}) {
	scanner := p.newScanner()
	defer scanner.withdraw()

	firstDelay := min(firstScanDelay, p.every)
	next := time.NewTimer(firstDelay)
	defer next.Stop()

	// While there are no groups, this replaces the timer.
	var groupAdded <-chan struct{}
	for {
		select {
		case <-ctx.Done():
			return
		case <-changed:
			return
		case <-groupAdded:
			groupAdded = nil
			next.Reset(firstDelay)
			continue
		case <-next.C:
		}

		began := time.Now()
		round := scanner.runRound(ctx)
		if round.isEmpty {
			groupAdded = p.sidecar.GroupAdded()
		}
		if groupAdded == nil {
			next.Reset(p.delayAfter(round, time.Since(began)))
		}
	}
}

// delayAfter returns the time until the next round.
func (p *Poller) delayAfter(round outcome, took time.Duration) time.Duration {
	switch {
	case !round.isFinished:
		return p.every
	case round.hasNewTopics:
		return newTopicDelay
	}
	return max(p.every-took, scanPauseFactor*round.scanTook)
}
