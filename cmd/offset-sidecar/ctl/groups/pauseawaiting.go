package groups

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// The sidecars do not resume a partition without an offset. This file announces those that a pause will keep, and
// reports those that a resume leaves behind.

// offsetWait is how long a resume waits for the sidecars to find offsets by themselves. A search may have begun just
// before the command, so it covers the next one too.
const offsetWait = 2*group.StartSearchInterval + time.Second

const topicLookupTimeout = 2 * time.Second

// planPauseStarts prints what a pause does about the partitions without an offset. Those that it pauses skip nothing even
// if they get none.
func (p *pauseChange) planPauseStarts(ctx context.Context, d *group.Description) {
	var running []uncommitted
	for _, u := range missingIn(d.Starts) {
		if p.leavesOut(u.Partition) {
			running = append(running, u)
		} else {
			p.uncommitted = append(p.uncommitted, u)
		}
	}

	// The sidecars' plan leaves out what is paused already. A hanging broker must not delay the pause for that.
	if len(d.Control.Pauses) > 0 {
		ctx, cancel := context.WithTimeout(ctx, topicLookupTimeout)
		defer cancel()
		partitions, _ := subscribedPartitions(ctx, p.client.Kafka, d)
		p.uncommitted = append(p.uncommitted, pausedWithoutOffset(d, slices.DeleteFunc(partitions, p.leavesOut))...)
	}

	p.printStarts(d, &p.cmd)
	p.warnOfSkipRisk(newSkipRisk(running, d.Starts.Hidden))
	if !p.invocation.Bool("execute") {
		p.printAwaiting(d, p.uncommitted)
	}
}

// pausedSince returns a partition whose log is unknown.
func pausedSince(partition group.Partition, at time.Time) uncommitted {
	return uncommitted{Partition: partition, end: -1, since: at}
}

// pausedWithoutOffset returns, sorted, those of the partitions that are paused already, and still have no offset.
func pausedWithoutOffset(d *group.Description, partitions []group.Partition) (paused []uncommitted) {
	for _, partition := range slices.SortedFunc(slices.Values(partitions), group.Partition.Compare) {
		if rule := d.Control.Pauses.Of(partition); rule != nil {
			paused = append(paused, pausedSince(partition, rule.Since))
		}
	}
	return stillWithoutOffset(d, paused)
}

// stillWithoutOffset leaves out the partitions in which the group has an offset.
func stillWithoutOffset(d *group.Description, all []uncommitted) []uncommitted {
	committed := committedIn(d)
	return slices.DeleteFunc(slices.Clone(all), func(u uncommitted) bool {
		_, hasOffset := committed[u.Partition]
		return hasOffset
	})
}

// printAwaiting announces that a resume will leave out partitions, unless they get an offset.
func (p *pauseChange) printAwaiting(d *group.Description, awaiting []uncommitted) {
	if len(awaiting) == 0 {
		return
	}
	p.result.addAwaiting(awaiting)

	stderr := p.invocation.Stderr
	p.invocation.Warnf("%s.\n", report.WhyAwaitsOffset(listUncommitted(awaiting)))
	if reasons := listReasons(awaiting); reasons != "" {
		phrase.Fprintf(stderr, "The pause stores none, because %s.\n", reasons)
	}
	p.printChoice(stderr, d, awaiting)
}

// printChoice prints the two ways to give partitions an offset.
func (p *pauseChange) printChoice(w io.Writer, d *group.Description, all []uncommitted) {
	isLive := len(d.Members) > 0
	fmt.Fprintln(w, "To continue where the log ended before the last 'groups pause', run:")
	p.printSeeks(w, "skip_old_records", all, endPosition, isLive)
	fmt.Fprintln(w, "Or, to read the whole log:")
	p.printSeeks(w, "read_whole_log", all, func(uncommitted) string { return "earliest" }, isLive)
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
