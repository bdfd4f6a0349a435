package gossip

import (
	"context"
	"strings"
	"sync"
	"time"
)

const maxOutsiders = 256

// outsiders remembers the sidecars that were rejected because they belong to another cluster with our name.
type outsiders struct {
	mu     sync.Mutex
	byAddr map[string]Member
	lastAt time.Time
}

func (o *outsiders) add(m Member) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.byAddr == nil || len(o.byAddr) >= maxOutsiders {
		o.byAddr = map[string]Member{}
	}
	o.byAddr[m.GossipAddr], o.lastAt = m, time.Now()
}

// take forgets the outsider at a gossip address if it matches, and reports whether it did.
func (o *outsiders) take(address string, matches func(Member) bool) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	found := o.matchesLocked(address, matches)
	if found {
		delete(o.byAddr, address)
	}
	return found
}

func (o *outsiders) has(address string, matches func(Member) bool) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.matchesLocked(address, matches)
}

func (o *outsiders) matchesLocked(address string, matches func(Member) bool) bool {
	m, known := o.byAddr[address]
	return known && matches(m)
}

// SeesOtherCluster reports whether a member of another cluster with our name has recently been rejected.
func (g *Pool) SeesOtherCluster() bool {
	g.outsiders.mu.Lock()
	defer g.outsiders.mu.Unlock()
	return time.Since(g.outsiders.lastAt) < g.timing.Rejoin
}

// JoinLeadsTo reports whether an address in Config.Join is that of a running member of another cluster that matches.
// Saved addresses do not count, because another application may have them by now.
func (g *Pool) JoinLeadsTo(ctx context.Context, matches func(Member) bool) bool {
	addresses, _ := g.seeds(ctx)
	for _, address := range addresses {
		if ctx.Err() != nil || !g.outsiders.take(address, matches) {
			continue
		}
		// If it is still there, the join records it again. The join itself fails only if that member is alone.
		err := g.Join(address)
		if (err == nil || strings.Contains(err.Error(), errOtherCluster.Error())) && g.outsiders.has(address, matches) {
			return true
		}
	}
	return false
}
