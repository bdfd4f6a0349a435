package proxy

import (
	"maps"
	"slices"
	"time"

	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/pace"
	"github.com/offset-sidecar/offset-sidecar/wire"
)

// While a group has a rate limit, each sidecar with one of its members reports its need twice a second. The active sidecar
// responds with its share.

// sharesSettleIn is how long a newly active sidecar raises no share, because it has yet to hear who holds the others.
const sharesSettleIn = 2 * time.Second

// limitShare is a sidecar's part of a group's rate, from 0 to 1.
type limitShare struct {
	Group string  `json:"group"`
	Share float64 `json:"share"`
	Need  float64 `json:"need,omitempty"` // in a report; it may exceed 1
}

// publishedLimits is the part of publishedWatches for rate limits.
type publishedLimits struct {
	message   []byte                  // nil unless the coordinator is active
	ledgers   map[string]*pace.Ledger // by group
	inherited map[string]bool         // the groups that had their limit when it became active
	settledAt time.Time
}

func (w localWatcher) Limit(groups []core.LimitedGroup) {
	p := w.proxy
	p.published.mu.Lock()
	defer p.published.mu.Unlock()

	limits := &p.published.limits
	if limits.message == nil {
		*limits = publishedLimits{
			ledgers: map[string]*pace.Ledger{}, inherited: map[string]bool{}, settledAt: time.Now().Add(sharesSettleIn),
		}
		for _, g := range groups {
			limits.inherited[g.Group] = true
		}
	}

	maps.DeleteFunc(limits.ledgers, func(id string, _ *pace.Ledger) bool {
		return !slices.ContainsFunc(groups, func(g core.LimitedGroup) bool { return g.Group == id })
	})
	for _, g := range groups {
		if limits.ledgers[g.Group] == nil {
			limits.ledgers[g.Group] = new(pace.Ledger)
		}
	}

	p.setLimits(groups)
	limits.message = listMessage(wire.PeerLimits, groups)
	for c := range p.published.subscribers {
		c.respond(peerResponse{message: limits.message})
	}
}

// renewShares returns the response to a sidecar's report. It is empty unless the local coordinator is active.
func (w *publishedWatches) renewShares(node string, report []limitShare) (shares []limitShare) {
	w.mu.Lock()
	defer w.mu.Unlock()

	now := time.Now()
	for _, held := range report {
		if ledger := w.limits.ledgers[held.Group]; ledger != nil {
			ceiling := 1.0
			if w.limits.inherited[held.Group] && now.Before(w.limits.settledAt) {
				ceiling = held.Share
			}
			shares = append(shares, limitShare{Group: held.Group, Share: ledger.Renew(now, node, held.Need, ceiling)})
		}
	}
	return shares
}

// reportNeeds has this sidecar's shares renewed while there are limits, until the proxy stops.
func (p *Proxy) reportNeeds() {
	for reportedAt := time.Now(); ; {
		report := p.reviewLimits(time.Since(reportedAt))
		reportedAt = time.Now()
		switch to := p.target(); {
		case len(report) == 0:
		case to.link != nil:
			to.link.post(wire.PeerShares, listMessage(wire.PeerShares, report))
		case to.term != 0:
			p.limits.setShares(p.published.renewShares("", report))
		}

		var repeat <-chan time.Time
		if p.limits.hasLimits() {
			repeat = time.After(pace.ReportInterval)
		}
		select {
		case <-repeat:
		case <-p.limits.wake:
		case <-p.ctx.Done():
			return
		}
	}
}
