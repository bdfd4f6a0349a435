package coordinator

import (
	"context"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/panics"
)

// A live seek needs two facts from outside: what its consumers fetch, and where the log ended when they began.
// Package group has the rules.

// logEndRetryDelay is the timeout of a lookup of log ends, and the pause after one that has failed.
const logEndRetryDelay = 10 * time.Second

// Watcher has all sidecars report the Fetch requests for some partitions, with [Coordinator.ReportReads]. Its methods
// run on the event loop, and must not block.
type Watcher interface {
	// Watch replaces the list. It is called before the first response of an activation, and for each change before any
	// response that depends on it.
	Watch(watches []group.Watch)
	// Withdraw is called when the activation ends.
	Withdraw()
}

// publishedWatches is what the Watcher was last told. It belongs to the event loop.
type publishedWatches struct {
	isPublished    bool // in this activation
	list           []group.Watch
	controlChanges uint64 // of the State from which list was made
	isLookingUp    bool   // lookUpLogEnds is running
}

// SetWatcher sets the Watcher. It must be called before the first request is submitted.
func (c *Coordinator) SetWatcher(w Watcher) { c.watcher.Store(&w) }

// publishWatches tells the Watcher if the list has changed, and starts looking up the log ends that are missing.
func (c *Coordinator) publishWatches() {
	w := &c.watches
	watcher := c.watcher.Load()
	isUpToDate := w.isPublished && w.controlChanges == c.state.ControlChanges()
	if watcher == nil || isUpToDate {
		return
	}
	w.controlChanges = c.state.ControlChanges()

	if list := c.state.Watches(); !w.isPublished || !slices.Equal(list, w.list) {
		w.list = list
		w.isPublished = true
		(*watcher).Watch(list)
	}
	if !w.isLookingUp && c.upstream != nil && len(c.state.MissingLogEnds()) > 0 {
		w.isLookingUp = true
		go c.lookUpLogEnds()
	}
}

func (c *Coordinator) withdrawWatches() {
	c.watches.isPublished = false
	if watcher := c.watcher.Load(); watcher != nil {
		(*watcher).Withdraw()
	}
}

// ReportReads advances the live seeks from what the clients of a sidecar have fetched. via names that sidecar as in
// [group.Client]. Sidecars repeat their reports, so one that comes at a bad time is dropped.
func (c *Coordinator) ReportReads(via string, reads []group.Read) {
	c.post(func() {
		now := time.Now()
		if c.Status().Active && !c.diskIsFull(now) && !c.backlogFull() {
			c.applyEffects(now, 0, c.state.NoteReads(now, via, reads))
		}
	})
}

// lookUpLogEnds runs until every rewind has its log end, or the coordinator is inactive.
func (c *Coordinator) lookUpLogEnds() {
	defer panics.Recover(func(cause error) {
		c.logger.Error("internal error; cannot look up the log ends for live seeks", "err", cause)
		c.post(func() { c.watches.isLookingUp = false })
	})

	for {
		var missing []group.LogEndQuery
		var askedIn *activation
		c.onLoop(func() {
			askedIn = c.activation
			missing = c.state.MissingLogEnds()
			c.watches.isLookingUp = len(missing) > 0
		})
		if len(missing) == 0 {
			return
		}

		ends := c.listLogEnds(missing)
		c.onLoop(func() {
			if c.activation == askedIn {
				c.state.SetLogEnds(ends)
			}
		})
		if len(ends) < len(missing) {
			select {
			case <-time.After(logEndRetryDelay):
			case <-c.stopped:
			}
		}
	}
}

// listLogEnds returns the high watermarks that the upstream cluster reports.
func (c *Coordinator) listLogEnds(queries []group.LogEndQuery) map[group.LogEndQuery]int64 {
	ctx, cancel := context.WithTimeout(context.Background(), logEndRetryDelay)
	defer cancel()

	partitionOf := func(q group.LogEndQuery) lag.TopicPartition {
		return lag.TopicPartition{Topic: q.Topic, Partition: q.Index}
	}
	when := map[lag.TopicPartition]int64{}
	for _, q := range queries {
		when[partitionOf(q)] = Latest
	}
	found, err := lag.ListOffsets(ctx, c.upstream, when, lag.ReadUncommitted)
	if err != nil {
		c.logger.Debug("cannot look up the log ends for live seeks", "err", err)
	}

	ends := map[group.LogEndQuery]int64{}
	for _, q := range queries {
		if end, answered := found[partitionOf(q)]; answered && end >= 0 {
			ends[q] = end
		}
	}
	return ends
}
