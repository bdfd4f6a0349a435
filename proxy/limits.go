package proxy

import (
	"bytes"
	"encoding/json"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/pace"
)

// Each sidecar enforces its share of a group's rate limit (limitedfetch.go). The active sidecar sends it the limits, ahead
// of any response that assigns partitions, and renews its shares (shares.go). It obeys what it has last heard, also after
// a restart, until a limit's time is up.

const (
	// LimitsKey is the key of the rate limits in the Store. Its value is a list of savedLimit as JSON.
	LimitsKey = "proxy/limits"

	recoveredLimitTime = time.Minute // longer than the usual session timeout
)

// savedLimit is a limit as this sidecar applies it.
type savedLimit struct {
	core.LimitedGroup
	Share   float64     `json:"share"`   // of the rate, from 0 to 1
	Clients [][2]string `json:"clients"` // the ids and hosts of the members' clients, sorted
}

// groupLimit is the limit of one group. Its fields are guarded by limitTable.mu.
type groupLimit struct {
	savedLimit
	pacer   *pacer
	cluster uint64 // the Proxy.clusterChanges at which the limit was last heard of
}

// limitTable has the limits in force. It is safe for concurrent use.
type limitTable struct {
	// round is 0 while there is no limit, and rises whenever other fetches may be limited.
	round atomic.Uint64
	wake  chan struct{} // capacity 1; the limits have changed

	mu         sync.Mutex
	lastRound  uint64
	limits     []*groupLimit
	restored   map[string][][2]string // the Clients from before a restart, by group
	lastSaved  []byte
	lookedUpAt time.Time // when a topic id was last looked up
}

func (t *limitTable) hasLimits() bool { return t.round.Load() != 0 }

// setLimits replaces the limits. A group keeps its share. After a recovery, the new cluster may learn of a limit only when
// a member rejoins, so one that it has never listed stays for recoveredLimitTime.
func (p *Proxy) setLimits(groups []core.LimitedGroup) {
	t, cluster := &p.limits, p.clusterChanges.Load()
	t.mu.Lock()
	defer t.mu.Unlock()

	var next []*groupLimit
	for _, g := range groups {
		l := t.find(g.Group)
		if l == nil {
			l = &groupLimit{pacer: newPacer()}
		}
		l.LimitedGroup = g
		l.cluster = cluster
		l.setShare(l.Share)
		next = append(next, l)
	}

	keepUntil := time.Now().Add(recoveredLimitTime)
	for _, l := range t.limits {
		if l.cluster == cluster {
			continue
		}
		if l.Until.IsZero() || l.Until.After(keepUntil) {
			l.Until = keepUntil
		}
		next = append(next, l)
	}
	t.replace(next)
	signal(t.wake)
}

// replace installs a list of limits. The caller holds mu.
func (t *limitTable) replace(limits []*groupLimit) {
	t.limits = limits
	t.lastRound++
	if len(limits) == 0 {
		t.round.Store(0)
	} else {
		t.round.Store(t.lastRound)
	}
}

// find returns a group's limit, or nil. The caller holds mu.
func (t *limitTable) find(group string) *groupLimit {
	if i := slices.IndexFunc(t.limits, func(l *groupLimit) bool { return l.Group == group }); i >= 0 {
		return t.limits[i]
	}
	return nil
}

func (l *groupLimit) setShare(share float64) {
	l.Share = share
	l.pacer.SetRate(share*float64(l.Rate), float64(l.Rate))
}

// setShares applies the response to a report.
func (t *limitTable) setShares(shares []limitShare) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range shares {
		if l := t.find(s.Group); l != nil {
			l.setShare(s.Share)
		}
	}
}

// loadLimits restores the limits of the previous run.
func (p *Proxy) loadLimits() {
	raw, _ := p.backend().Store.Get(LimitsKey)
	var saved []savedLimit
	if len(raw) == 0 || json.Unmarshal(raw, &saved) != nil {
		return
	}

	t := &p.limits
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lastSaved = raw
	t.restored = map[string][][2]string{}
	var limits []*groupLimit
	for _, s := range saved {
		l := &groupLimit{savedLimit: s, pacer: newPacer()}
		l.setShare(s.Share)
		limits = append(limits, l)
		t.restored[s.Group] = s.Clients
	}
	t.replace(limits)
}

// limitedClients returns the clients of a group's members in this pod. After a restart, their fetches come before their
// heartbeats, so the earlier ones count for a while. The caller holds limits.mu.
func (p *Proxy) limitedClients(group string) (clients [][2]string) {
	if time.Since(p.started) < keepMemberFor {
		clients = slices.Clone(p.limits.restored[group])
	}
	for _, client := range p.clients.clientsOf(group) {
		clients = append(clients, [2]string{client.id, client.host})
	}
	slices.SortFunc(clients, func(a, b [2]string) int { return slices.Compare(a[:], b[:]) })
	return slices.Compact(clients)
}

// reviewLimits drops the limits whose time is up, and saves the others. It returns a report on those with members in this
// pod, for the time since the last call.
func (p *Proxy) reviewLimits(elapsed time.Duration) (report []limitShare) {
	t := &p.limits
	t.mu.Lock()
	defer t.mu.Unlock()

	hasEnded := func(l *groupLimit) bool { return !l.Until.IsZero() && time.Now().After(l.Until) }
	if slices.ContainsFunc(t.limits, hasEnded) {
		t.replace(slices.DeleteFunc(t.limits, hasEnded))
	}

	var saved []savedLimit
	for _, l := range t.limits {
		l.Clients = p.limitedClients(l.Group)
		if len(l.Clients) == 0 {
			l.setShare(0)
		} else {
			need := float64(l.pacer.TakeDemand()) / max(elapsed, pace.ReportInterval).Seconds() / float64(l.Rate)
			report = append(report, limitShare{Group: l.Group, Share: l.Share, Need: need})
		}
		saved = append(saved, l.savedLimit)
	}

	var raw []byte
	if len(saved) > 0 {
		// Marshal cannot fail for these types.
		raw, _ = json.Marshal(saved)
	}
	if !bytes.Equal(raw, t.lastSaved) {
		t.lastSaved = raw
		p.table.saveLater(LimitsKey, raw)
	}
	return report
}
