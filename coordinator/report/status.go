package report

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/phrase"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// computeStatus corrects each partition's status for its current lag, then sets the group's status to the worst of
// them.
func (r *Report) computeStatus() {
	worst := tracing.StatusUnknown
	for i := range r.Offsets {
		o := &r.Offsets[i]
		idle := o.Status == tracing.StatusIdle.String()
		switch {
		case o.Offset < 0:
		case o.Lag != nil && *o.Lag == 0:
			o.Status, o.StatusSince = tracing.StatusIdle.String(), time.Time{}
		case idle && o.Lag != nil:
			o.Status = tracing.StatusMoving.String()
		case idle:
			o.Status = "" // the log end offset is unknown
		}
		worst = max(worst, tracing.StatusOf(o.Status))
	}
	r.Status, r.StatusSince, r.StatusWhy = worst.String(), time.Time{}, ""
	if worst == tracing.StatusUnknown {
		return
	}
	all := r.partitionsWithStatus(worst)
	for _, o := range all {
		if !o.StatusSince.IsZero() && (r.StatusSince.IsZero() || o.StatusSince.Before(r.StatusSince)) {
			r.StatusSince = o.StatusSince
		}
	}
	r.StatusWhy = r.statusReason(worst, all)
}

// partitionsWithStatus returns the partitions that have a status, highest lag first.
func (r *Report) partitionsWithStatus(status tracing.Status) (all []*group.OffsetDescription) {
	for i := range r.Offsets {
		if r.Offsets[i].Status == status.String() {
			all = append(all, &r.Offsets[i])
		}
	}
	slices.SortStableFunc(all, func(a, b *group.OffsetDescription) int { return cmp.Compare(totalLag(b), totalLag(a)) })
	return all
}

func totalLag(all ...*group.OffsetDescription) (sum int64) {
	for _, o := range all {
		if o.Lag != nil {
			sum += *o.Lag
		}
	}
	return sum
}

// statusReason explains a status in one sentence, using the first of the partitions as the example.
func (r *Report) statusReason(status tracing.Status, all []*group.OffsetDescription) string {
	first := all[0]
	at, waiting := partitionName(first), recordsWaiting(totalLag(first))
	others := ""
	if n := len(all) - 1; n > 0 {
		others = fmt.Sprintf("; the same in %s", phrase.Quantity(n, "other partition"))
	}
	owner := r.ownerOf(first)
	switch status {
	case tracing.StatusStalled:
		text := fmt.Sprintf("%s has stood at %s for %s while %s", at, formatThousands(first.Offset), r.formatSince(first.StatusSince), waiting)
		if owner != nil {
			text += "; its member is " + owner.String()
			if until := r.busyUntil(owner, first); !until.IsZero() {
				text += fmt.Sprintf(", which may be busy with the records of one poll %s, as its max.poll.interval.ms is %v", r.formatDeadline(until), millis(owner.RebalanceTimeout))
			}
		}
		return text + others
	case tracing.StatusUnread:
		if len(r.Members) > 0 && (owner != nil || r.State != "Stable") && first.Offset >= 0 { // a member may be about to read it
			return fmt.Sprintf("%s has stood at %s for %s while %s%s", at, formatThousands(first.Offset), r.formatSince(first.StatusSince), waiting, others)
		}
		if len(r.Members) > 0 {
			return fmt.Sprintf("no member has %s, and nobody commits there, though there are records to read%s", at, others)
		}
		if first.Offset < 0 {
			return r.neverCommitted(at, others)
		}
		return fmt.Sprintf("%s in %s, and nobody reads them: the group has no members, and has committed nothing for %s",
			recordsWaiting(totalLag(all...)), phrase.Quantity(len(all), "partition"), r.formatSince(lastCommit(all)))
	case tracing.StatusUncommitted:
		if len(r.Members) == 0 {
			return r.neverCommitted(at, others)
		}
		who := "its member"
		if owner != nil {
			who = owner.String()
		}
		return fmt.Sprintf("%s has had %s for %s and has never committed there, though there are records%s", who, at, r.formatSince(first.StatusSince), others)
	case tracing.StatusBehind:
		text := fmt.Sprintf("more is written to %s than the group reads: %s", at, waiting)
		if first.Behind != nil {
			text += ", the first of them for " + formatDuration(time.Duration(*first.Behind*float64(time.Second)))
		}
		return text + others
	case tracing.StatusMoving:
		if r.membersGone() {
			return fmt.Sprintf("it read until a short while ago, and %s", recordsWaiting(totalLag(all...)))
		}
		return fmt.Sprintf("it reads, and %s", recordsWaiting(totalLag(all...)))
	}
	return "there is nothing left to read"
}

func (r *Report) neverCommitted(at, others string) string {
	return fmt.Sprintf("nobody reads %s now, and those who did have never committed there, though there are records%s", at, others)
}

// membersGone reports whether all members have left or stopped sending heartbeats.
func (r *Report) membersGone() bool {
	for i := range r.Members {
		if !r.missedHeartbeat(&r.Members[i]) {
			return false
		}
	}
	return len(r.Members) > 0 || r.ProtocolType != ""
}

// lastCommit returns the time of the newest commit. Where that is unknown, it uses the time of the last status change.
func lastCommit(all []*group.OffsetDescription) (last time.Time) {
	for _, o := range all {
		if at := o.Committed; at.After(last) {
			last = at
		} else if o.StatusSince.After(last) && at.IsZero() {
			last = o.StatusSince
		}
	}
	return last
}

// describeHealth describes the progress of a stable group.
func (r *Report) describeHealth() string {
	status := tracing.StatusOf(r.Status)
	how := map[tracing.Status]string{
		tracing.StatusStalled:     "it stands still in %s",
		tracing.StatusUnread:      "nobody has read %s",
		tracing.StatusUncommitted: "nothing was ever committed in %s",
		tracing.StatusBehind:      "it falls behind in %s",
	}[status]
	if how == "" && len(r.MissingTopics) > 0 {
		return "stable" // the group may not need the missing topics
	}
	if how == "" && r.hadPollTimeout() {
		return "not well, as a member has not polled in time lately"
	}
	if how == "" {
		return "well"
	}
	n := len(r.partitionsWithStatus(status))
	return "not well, as " + fmt.Sprintf(how, fmt.Sprintf("%d of %s", n, phrase.Quantity(len(r.Offsets), "partition")))
}

// adviseOnStatus adds advice for partitions that are stalled, unread, uncommitted or falling behind.
func (r *Report) adviseOnStatus(add func(string, ...any)) {
	stalled := r.partitionsWithStatus(tracing.StatusStalled)
	if len(stalled) > 0 && !r.refusesCommitsIn(stalled[0]) {
		r.adviseOnStalled(stalled[0], add)
	}
	if unread := r.partitionsWithStatus(tracing.StatusUnread); len(unread) > 0 {
		r.adviseOnUnread(unread[0], add)
	}
	if uncommitted := r.partitionsWithStatus(tracing.StatusUncommitted); len(uncommitted) > 0 && len(stalled) == 0 && !r.hadPollTimeout() && !r.refusesCommitsIn(uncommitted[0]) { // a stalled member may not have reached them
		who := "the member"
		if owner := r.ownerOf(uncommitted[0]); owner != nil {
			who = owner.String()
		}
		add("have %s commit what it has processed, by enable.auto.commit or in its own code: otherwise it restarts where auto.offset.reset says", who)
	}
	if behind := r.partitionsWithStatus(tracing.StatusBehind); len(behind) > 0 && len(r.Members) > 0 && !r.hadPollTimeout() {
		if busy := len(r.Members); busy < len(r.Offsets) {
			add("start more members (now %d, for %s), or have them do less for each record", busy, phrase.Quantity(len(r.Offsets), "partition"))
		} else {
			add("have the members do less for each record, or give %s more partitions and start more members: each partition has one already", behind[0].Topic)
		}
	}
}

func (r *Report) adviseOnUnread(o *group.OffsetDescription, add func(string, ...any)) {
	switch {
	case r.emptiedByPollTimeout():
		add("the group's consumers join again as soon as they poll: if they do not, see in their logs where they hang, and restart them")
	case len(r.Members) == 0:
		if r.committedCount() == 0 {
			add("have its consumers commit what they have processed, by enable.auto.commit or in their own code: otherwise they begin where auto.offset.reset says each time")
		}
		if who := r.expiredMember(); who != "" {
			add("see whether %s still runs: if it hangs, it has to be restarted", who)
		}
		add("start the group's consumers; or if nobody needs it any more, delete it: 'offset-sidecar groups delete %s --execute'", phrase.ShellQuote(r.Group))
	case r.State != "Stable" || r.ownerOf(o) != nil: // a member is about to read it
	case o.Offset < 0:
		add("%s is probably new: the members notice new partitions within metadata.max.age.ms (librdkafka: topic.metadata.refresh.interval.ms), or when they are restarted", partitionName(o))
	default:
		add("see whether the members should read %s: they do not subscribe to it, or have not noticed new partitions yet (metadata.max.age.ms). If not, delete the group's offsets there: kafka-consumer-groups.sh --delete-offsets", o.Topic)
	}
}

func (r *Report) adviseOnStalled(o *group.OffsetDescription, add func(string, ...any)) {
	at, who, heard := partitionName(o), "the member that has "+partitionName(o), ""
	owner := r.ownerOf(o)
	if owner != nil {
		who = owner.String()
	} else if len(r.Members) == 0 {
		who = "the group's last member"
	}
	switch stands := r.Now.Sub(o.StatusSince); {
	case owner != nil && r.missedHeartbeat(owner):
		add("see whether %s still runs, and what it did with the record at offset %d of %s", who, o.Offset, at)
		return
	case r.Now.Sub(o.Committed) < stands/2:
		add("see the log of %s: it commits offset %d of %s again and again, so it is paused there, or fails at that record each time", who, o.Offset, at)
	case owner != nil && !r.busyUntil(owner, o).IsZero():
		add("see the log of %s, unless it takes that long for the records of one poll: with fewer at a time (max.poll.records) it would commit sooner", who)
		return
	default:
		if owner != nil && !owner.Heard.IsZero() {
			heard = fmt.Sprintf(", but was heard from %s ago", r.formatSince(owner.Heard))
		}
		add("see the log of %s, and what it does with the record at offset %d of %s: it has committed nothing there since%s", who, o.Offset, at, heard)
	}
	add("if that record cannot be processed, stop the group's consumers and skip it: 'offset-sidecar groups seek %s --topic %s:%d --to %d --execute'",
		phrase.ShellQuote(r.Group), o.Topic, o.Partition, o.Offset+1)
}

// ownerOf returns the member that a partition is assigned to, or nil.
func (r *Report) ownerOf(o *group.OffsetDescription) *group.MemberDescription {
	for i := range r.Members {
		for _, t := range r.Members[i].Partitions {
			if t.Topic == o.Topic && slices.Contains(t.Partitions, o.Partition) {
				return &r.Members[i]
			}
		}
	}
	return nil
}

func partitionName(o *group.OffsetDescription) string {
	return fmt.Sprintf("%s-%d", o.Topic, o.Partition)
}

// recordsWaiting formats a number of unread records. 0 means unknown, as when the upstream is unreachable.
func recordsWaiting(n int64) string {
	switch n {
	case 0:
		return "records wait"
	case 1:
		return "1 record waits"
	}
	return formatThousands(n) + " records wait"
}

// formatThousands formats n with thousands separators, as in "16,000".
func formatThousands(n int64) string {
	text := strconv.FormatInt(n, 10)
	for i := len(text) - 3; i > 0 && text[i-1] != '-'; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// formatSince formats the time elapsed since then, as in "21 minutes".
func (r *Report) formatSince(then time.Time) string { return formatDuration(r.Now.Sub(then)) }

func formatDuration(d time.Duration) string {
	for _, unit := range []struct {
		of   time.Duration
		name string
	}{{24 * time.Hour, "day"}, {time.Hour, "hour"}, {time.Minute, "minute"}} {
		if d >= 2*unit.of {
			return phrase.Quantity(int(d/unit.of), unit.name)
		}
	}
	return phrase.Quantity(int(math.Round(max(0, d.Seconds()))), "second")
}
