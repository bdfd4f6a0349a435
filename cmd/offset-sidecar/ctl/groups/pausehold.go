package groups

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
)

// The sidecars do not resume a partition without an offset. This file reports those that a resume leaves behind.

// holdWait is how long a resume waits for the sidecars to find offsets by themselves. A search may have begun just
// before the command, so it covers the next one too.
const holdWait = 2*group.StartSearchInterval + time.Second

// pausedWithoutOffset returns those of the partitions that are paused already, and still have no offset.
func pausedWithoutOffset(d *group.Description, partitions []group.Partition) (paused []uncommitted) {
	for _, partition := range withoutOffset(d, partitions) {
		if rule := d.Control.Pauses.Of(partition); rule != nil {
			paused = append(paused, pausedSince(partition, rule.Since))
		}
	}
	return paused
}

// heldIn returns the topics and partitions that the resume covers, but that stay paused.
func (p *pauseChange) heldIn(d *group.Description) (held []uncommitted) {
	for _, rule := range d.Control.Pauses {
		if rule.IsHold && p.overlaps(rule) {
			held = append(held, pausedSince(group.Partition{Topic: rule.Topic, Index: rule.Partition}, rule.Since))
		}
	}
	return held
}

// isHeldBack reports whether a partition can get no owner, because of a hold on it or, in a framework that needs the
// same partitions in all its topics, on its counterpart.
func isHeldBack(d *group.Description, partition group.Partition) bool {
	holdsCounterpart := func(rule group.Pause) bool { return rule.IsHold && rule.Partition == partition.Index }
	if slices.ContainsFunc(d.Control.Pauses, holdsCounterpart) && frameworkOf(d).IsCopartitioned {
		return true
	}
	return d.Control.Pauses.Holds(partition)
}

// holdError returns the error for a resume that leaves partitions paused, or nil if there are none.
func (p *pauseChange) holdError(d *group.Description, held []uncommitted) error {
	if len(held) == 0 {
		return nil
	}

	p.result.addHeld(held)

	var text strings.Builder
	fmt.Fprintf(&text, "%s.\n", report.HoldReason(listUncommitted(held)))
	if d.Control.KeepsOut {
		text.WriteString("Until then, none of the group's members can join.\n")
	}
	p.printChoice(&text, d, held)
	return errors.New(strings.TrimSpace(text.String()))
}
