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

// offsetWait is how long a resume waits for the sidecars to find offsets by themselves. A search may have begun just
// before the command, so it covers the next one too.
const offsetWait = 2*group.StartSearchInterval + time.Second

// pausedWithoutOffset returns those of the partitions that are paused already, and still have no offset.
func pausedWithoutOffset(d *group.Description, partitions []group.Partition) (paused []uncommitted) {
	for _, partition := range withoutOffset(d, partitions) {
		if rule := d.Control.Pauses.Of(partition); rule != nil {
			paused = append(paused, pausedSince(partition, rule.Since))
		}
	}
	return paused
}

// awaitingIn returns the topics and partitions that the resume covers, but that stay paused.
func (p *pauseChange) awaitingIn(d *group.Description) (awaiting []uncommitted) {
	for _, rule := range d.Control.Pauses {
		isCovered := slices.ContainsFunc(p.cmd.Targets, func(t group.Target) bool { return overlaps(t, rule) })
		if rule.AwaitsOffset && isCovered {
			awaiting = append(awaiting, pausedSince(group.Partition{Topic: rule.Topic, Index: rule.Partition}, rule.Since))
		}
	}
	return awaiting
}

// overlaps reports whether a target and a rule have a partition in common. Either may be the wider one.
func overlaps(t group.Target, rule group.Pause) bool {
	ruleTarget := group.Target{Topic: rule.Topic, Partition: rule.Partition}
	return covers(t, rule.Topic, rule.Partition) || covers(ruleTarget, t.Topic, t.Partition)
}

// staysUnassigned reports whether a partition can get no owner, because it awaits an offset or, in a framework that needs
// the same partitions in all its topics, its counterpart does.
func staysUnassigned(d *group.Description, partition group.Partition) bool {
	isCounterpart := func(rule group.Pause) bool { return rule.AwaitsOffset && rule.Partition == partition.Index }
	if slices.ContainsFunc(d.Control.Pauses, isCounterpart) && frameworkOf(d).IsCopartitioned {
		return true
	}
	rule := d.Control.Pauses.Of(partition)
	return rule != nil && rule.AwaitsOffset
}

// awaitingError returns the error for a resume that leaves partitions paused, or nil if there are none.
func (p *pauseChange) awaitingError(d *group.Description, awaiting []uncommitted) error {
	if len(awaiting) == 0 {
		return nil
	}

	p.result.addAwaiting(awaiting)

	var text strings.Builder
	fmt.Fprintf(&text, "%s.\n", report.WhyAwaitsOffset(listUncommitted(awaiting)))
	if d.Control.KeepsOut {
		text.WriteString("Until then, none of the group's members can join.\n")
	}
	p.printChoice(&text, d, awaiting)
	return errors.New(strings.TrimSpace(text.String()))
}
