package report

import (
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// A record that makes its consumer crash or hang shows as an offset that does not advance while members come and go.
// The sidecars cannot see which record it is, or which of a member's partitions has it.

const (
	minCrashes      = 2 // members that disappear without leaving
	maxSkipCommands = 3
)

// checkFailures reports offsets at which consumers keep failing. It does not wait until they count as stalled.
func (r *Report) checkFailures(p *problems) {
	failing, worst := r.failingPartitions()
	if len(failing) == 0 {
		return
	}
	var at []string
	for _, o := range failing {
		at = append(at, fmt.Sprintf("%d of %s", o.Offset, partitionName(o)))
	}
	how := "crashed or left " + formatTimes(worst.total)
	if worst.timeouts > 0 {
		how = "exceeded max.poll.interval.ms"
	}
	add := p.add(fmt.Sprintf("Consumers have %s without getting past offset %s.", how, phrase.ShortList(at, ", ")))
	add("check the consumers' logs for a record that they cannot process")
	r.adviseOnSkipping(failing, add)
}

// failures counts the members that were lost while an offset did not advance.
type failures struct{ total, crashes, timeouts int }

// failingPartitions returns the partitions in which consumers keep failing, and the most failures in any of them.
func (r *Report) failingPartitions() (failing []*group.OffsetDescription, worst failures) {
	seeking, stuck := lag.Seeking(r.control().Seeks), map[lag.TopicPartition]lag.Stuck{}
	for _, s := range r.Stuck {
		stuck[lag.TopicPartition{Topic: s.Topic, Partition: s.Partition}] = s
	}
	for i := range r.Offsets {
		o := &r.Offsets[i]
		at := lag.TopicPartition{Topic: o.Topic, Partition: o.Partition}
		if o.Offset < 0 || totalLag(o) == 0 || seeking[at] || r.pauseOf(o) != nil || !r.maySubscribeTo(o.Topic) {
			continue
		}
		s, known := stuck[at]
		if !known || s.Offset != o.Offset || r.lackedACLSince(s.Since) {
			continue
		}
		isLastOwner := func(m group.MemberDescription) bool { return m.ID == s.Owner }
		if s.Owner != "" && !slices.ContainsFunc(r.Members, isLastOwner) && r.ownerOf(o) != nil {
			s.LostOwners++ // since the last scan
		}
		f := r.failuresSince(s.Since)
		f.total, f.crashes = max(f.total, s.LostOwners), max(f.crashes, s.LostOwners)
		if f.total >= repeatThreshold || f.crashes >= minCrashes || f.timeouts > 0 {
			if failing = append(failing, o); f.total > worst.total {
				worst = f
			}
		}
	}
	return failing, worst
}

// lackedACLSince reports whether a missing ACL may explain why consumers have failed after then.
func (r *Report) lackedACLSince(then time.Time) bool {
	return slices.ContainsFunc(r.Refusals, func(f Refusal) bool { return f.At.After(then) && f.isDenial() })
}

// maySubscribeTo reports false if the group has members and none of them subscribes to the topic.
func (r *Report) maySubscribeTo(topic string) bool {
	return len(r.Members) == 0 || slices.ContainsFunc(r.Members, func(m group.MemberDescription) bool {
		return len(m.Topics) == 0 || m.Pattern != "" || slices.Contains(m.Topics, topic)
	})
}

// failuresSince counts the members that were lost after then. Those lost without a join in between count as one, so
// that scaling down is not a crash loop.
func (r *Report) failuresSince(then time.Time) (f failures) {
	var causes []group.Cause
	for i := range r.Rebalances {
		if r.Now.Sub(r.Rebalances[i].Ended) <= recentWindow || i == len(r.Rebalances)-1 && r.emptiedByPollTimeout() {
			causes = append(causes, r.Rebalances[i].Causes...)
		}
	}
	joined := true
	for _, c := range append(causes, r.Causes...) {
		if !c.At.After(then) || len(c.Members) > 0 && r.removedByOperator(&c, &c.Members[0]) {
			continue
		}
		restarted := c.Why == group.MemberRestarted || c.Why == group.StaticReplaced
		crashed := restarted || c.Why == group.SessionExpired
		timedOut := slices.ContainsFunc(c.Members, func(m group.MemberName) bool { return m.PollInterval > 0 })
		if timedOut {
			f.timeouts++
		}
		if lost := crashed || timedOut || c.Why == group.Left || c.Why == group.NotRejoined ||
			c.Why == group.NotRevoked; lost && joined {
			if f.total, joined = f.total+1, false; c.Why != group.Left {
				f.crashes++
			}
		}
		joined = joined || restarted || c.Why == group.Joined
	}
	return f
}

// adviseOnSkipping adds the commands that skip the record at each committed offset.
func (r *Report) adviseOnSkipping(all []*group.OffsetDescription, add adviceFunc) {
	for _, o := range all[:min(len(all), maxSkipCommands)] {
		how, flags := "skip it", "+1 --live"
		if !r.followsLiveSeeks() {
			how, flags = "stop the group's consumers and skip it", fmt.Sprint(o.Offset+1)
		}
		add("if the record at offset %d of %s cannot be processed, %s: "+
			"'offset-sidecar groups seek %s --topic %s:%d --to %s --execute'",
			o.Offset, partitionName(o), how, phrase.ShellQuote(r.Group), o.Topic, o.Partition, flags)
	}
	text := "consumers that commit in batches may be failing on a later record"
	if len(all) > 1 {
		text = "one bad record can block all partitions of its consumer, and " + text
	}
	add("%s: take its position from their logs; seeking past it also skips the records before it", text)
}
