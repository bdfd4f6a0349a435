package recovery

import (
	"context"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
)

// offsetCheckInterval is the time between calls to Environment.Offsets during a wait. Each reads the whole replica.
const offsetCheckInterval = 10 * time.Second

// offsetChecks remembers the results of Environment.Offsets.
type offsetChecks struct {
	checkedAt time.Time
	found     Offsets           // by the last check
	denied    ownership.Denials // by any check since the cluster was lost; never nil
}

func (c *offsetChecks) isRecent() bool { return time.Since(c.checkedAt) < offsetCheckInterval }

func (c *offsetChecks) record(found Offsets, denied ownership.Denials) {
	c.checkedAt = time.Now()
	c.found = found

	// Earlier denials still count, so that neither a failed check nor a grant during the wait rewinds their groups.
	for id, topics := range denied {
		all := slices.Concat(c.denied[id], topics)
		slices.Sort(all)
		c.denied[id] = slices.Compact(all)
	}
}

// forgetDenials is called while some sidecar is active. After a grant, that one would mirror the denied offsets.
func (c *offsetChecks) forgetDenials() { clear(c.denied) }

// checkOffsets returns what would be lost with this sidecar's data.
func (w *watch) checkOffsets(ctx context.Context) Offsets {
	// Only Private is reused. It is the cautious result, and leads to a long wait in which every round would ask again.
	if w.offsets.found == Private && w.offsets.isRecent() {
		return Private
	}

	var found Offsets
	var denied ownership.Denials
	w.watchLeaseDuring(ctx, func() { found, denied = w.env.Offsets(ctx) })
	w.offsets.record(found, denied)
	return found
}
