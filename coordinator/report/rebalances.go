package report

import (
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// Limits on the rebalance history.
const (
	maxRebalances       = 10  // per group
	maxRecentRebalances = 30  // across all groups
	maxRememberedGroups = 500 // beyond this, the least recently updated group is evicted
)

// RebalanceHistory holds the recent rebalances on this sidecar. It is not persisted, and only the event loop may use
// it. The zero value is empty.
type RebalanceHistory struct {
	byGroup map[string][]group.Rebalance // newest last
	latest  []group.Rebalance            // of all groups, newest last
}

// Add remembers a finished rebalance.
func (h *RebalanceHistory) Add(r group.Rebalance) {
	if h.byGroup == nil {
		h.byGroup = map[string][]group.Rebalance{}
	}
	if _, known := h.byGroup[r.Group]; !known {
		evictOldest(h.byGroup, func(history []group.Rebalance) time.Time { return history[len(history)-1].Ended })
	}
	history := append(h.byGroup[r.Group], r)
	h.byGroup[r.Group] = slices.Delete(history, 0, max(0, len(history)-maxRebalances))
	h.latest = append(slices.Delete(h.latest, 0, max(0, len(h.latest)+1-maxRecentRebalances)), r)
}

// Of returns a group's recent rebalances, newest last.
func (h *RebalanceHistory) Of(id string) []group.Rebalance { return slices.Clone(h.byGroup[id]) }

// Latest returns the most recent rebalances across all groups, newest last.
func (h *RebalanceHistory) Latest() []group.Rebalance { return slices.Clone(h.latest) }

// lastRebalance returns the newest rebalance in a group's history, or nil if there is none or another sidecar has run a
// later one. generation is the group's current one.
func lastRebalance(history []group.Rebalance, generation int32, activeSince time.Time) *group.Rebalance {
	if n := len(history); n > 0 && (history[n-1].Generation == generation || !history[n-1].Ended.Before(activeSince)) {
		return &history[n-1]
	}
	return nil
}
