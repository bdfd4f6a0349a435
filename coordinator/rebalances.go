package coordinator

import (
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// Limits on the rebalance history.
const (
	maxRebalances       = 10  // per group
	maxRecentRebalances = 30  // across all groups
	maxRememberedGroups = 500 // beyond this, the least recently updated group is evicted
)

// rebalanceHistory holds each group's recent rebalances on this sidecar, newest last. It is only used in reports and is
// not persisted.
type rebalanceHistory map[string][]group.Rebalance

func (all rebalanceHistory) add(r group.Rebalance) {
	if _, known := all[r.Group]; !known {
		evictOldest(all, func(of []group.Rebalance) time.Time { return of[len(of)-1].Ended })
	}
	of := append(all[r.Group], r)
	all[r.Group] = slices.Delete(of, 0, max(0, len(of)-maxRebalances))
}

// recordRebalance logs, counts and remembers a finished rebalance, whether or not its records get replicated.
func (c *Coordinator) recordRebalance(r group.Rebalance) {
	c.checkPollTimeoutGuess(&r)
	c.rebalances.add(r)
	c.recentRebalances = append(slices.Delete(c.recentRebalances, 0, max(0, len(c.recentRebalances)+1-maxRecentRebalances)), r)
	if r.Outcome != group.Emptied {
		c.metrics.Add(tracing.Rebalances, 1)
		c.metrics.Observe(tracing.RebalanceTime, r.Ended.Sub(r.Began))
	}
	what := map[group.Outcome]string{
		group.Assigned:    "the group has rebalanced",
		group.Emptied:     "the group has no members any more",
		group.Interrupted: "a rebalance was cut short by the next",
	}[r.Outcome]
	c.traceRebalance(&r).Logger(c.logger).Info(what, "group", r.Group, "generation", r.Generation, "members", r.Members,
		"why", r.Explain(), "took", r.Ended.Sub(r.Began).Round(time.Millisecond).String())
}
