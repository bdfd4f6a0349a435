package groups

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// In a partition without a committed offset, only its consumer knows the position, and a pause discards that. With
// auto.offset.reset=latest, the consumer would resume at the new end. So a pause stores the oldest offset of a short
// log. It never stores the end, which would skip the backlog of a consumer with "earliest". Any other partition stays
// paused until it has an offset (pauseawaiting.go).

// maxReplayedRecords is the longest log that a pause has a consumer read from its start.
const maxReplayedRecords = 1000

// topicLookupTimeout is how long a hanging broker may delay a pause or resume whose partitions all have an offset.
const topicLookupTimeout = 2 * time.Second

// uncommitted is a partition without an offset that a pause takes from the members.
type uncommitted struct {
	group.Partition
	// start and end are those of the log before the pause. Both are -1 if they are unknown.
	start, end int64
	// pausedAt stands in for an unknown end.
	pausedAt time.Time
	// whyUnsafe is why the pause stores no offset, or "".
	whyUnsafe string
}

// pausedSince returns a partition whose log is unknown.
func pausedSince(partition group.Partition, at time.Time) uncommitted {
	return uncommitted{Partition: partition, start: -1, end: -1, pausedAt: at}
}

// planStarts finds the partitions without an offset, and adds their starts to the command where that is safe. No error
// prevents the pause.
func (p *pauseChange) planStarts(ctx context.Context, d *group.Description) {
	// The lookups must not use up a short pause.
	timeout := remote.ListOffsetsTimeout
	if !p.cmd.Until.IsZero() {
		timeout = min(timeout, time.Until(p.cmd.Until)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	partitions := p.consumedWithoutOffset(ctx, d)
	p.printAwaiting(d, pausedWithoutOffset(d, partitions))
	p.uncommitted = measureLogs(ctx, p.client.Kafka, slices.DeleteFunc(partitions, d.Control.Pauses.Has))
	hasCommitted := len(committedIn(d)) > 0

	for i := range p.uncommitted {
		u := &p.uncommitted[i]
		switch {
		case u.start < 0:
			u.whyUnsafe = "the oldest offset cannot be read"
		case !hasCommitted && u.end > u.start:
			u.whyUnsafe = "the group has never committed"
		case u.end-u.start > maxReplayedRecords:
			u.whyUnsafe = "the log has more than " + phrase.Quantity(maxReplayedRecords, "record")
		default:
			p.cmd.Starts = append(p.cmd.Starts, group.Target{Topic: u.Topic, Partition: u.Index, Offset: u.start})
		}
	}
}

// checkStarts removes the starts from the command if the sidecars refuse them. Unlike the pause itself, they need the
// Read ACL on their topics.
func (p *pauseChange) checkStarts(ctx context.Context) {
	if len(p.cmd.Starts) == 0 {
		return
	}
	_, err := p.client.Validate(ctx, p.group, &p.cmd)
	if !sidecars.IsRefusal(err) {
		return
	}

	p.cmd.Starts = nil
	for i := range p.uncommitted {
		u := &p.uncommitted[i]
		u.whyUnsafe = cmp.Or(u.whyUnsafe, fmt.Sprintf("the sidecars refuse that (%v)", err))
	}
}

// consumedWithoutOffset returns, sorted, the command's partitions that members read or are about to, and that have no
// offset.
func (p *pauseChange) consumedWithoutOffset(ctx context.Context, d *group.Description) []group.Partition {
	ctx, cancel := context.WithTimeout(ctx, topicLookupTimeout)
	defer cancel()

	// Without the topics' metadata, the assignments have to do.
	partitions, _ := subscribedPartitions(ctx, p.client.Kafka, d)
	for _, m := range d.Members {
		for _, t := range m.Partitions {
			for _, index := range t.Partitions {
				partitions = append(partitions, group.Partition{Topic: t.Topic, Index: index})
			}
		}
	}

	return withoutOffset(d, slices.DeleteFunc(partitions, p.leavesOut))
}

// withoutOffset returns, sorted, those of the partitions in which the group has no offset.
func withoutOffset(d *group.Description, partitions []group.Partition) (lacking []group.Partition) {
	committed := committedIn(d)
	for _, partition := range partitions {
		if _, hasOffset := committed[partition]; !hasOffset {
			lacking = append(lacking, partition)
		}
	}
	slices.SortFunc(lacking, group.Partition.Compare)
	return slices.Compact(lacking)
}

func committedIn(d *group.Description) map[group.Partition]int64 {
	committed := map[group.Partition]int64{}
	for _, o := range d.Offsets {
		if o.Offset >= 0 {
			committed[group.Partition{Topic: o.Topic, Index: o.Partition}] = o.Offset
		}
	}
	return committed
}

// measureLogs looks up the start and the end of sorted partitions.
func measureLogs(ctx context.Context, k *remote.Kafka, partitions []group.Partition) []uncommitted {
	var logs []uncommitted
	var topics []string
	for _, partition := range partitions {
		logs = append(logs, pausedSince(partition, time.Now()))
		topics = append(topics, partition.Topic)
	}
	topics = slices.Compact(topics)

	startOf, startErr := k.ListOffsets(ctx, remote.LogStart, topics...)
	endOf, endErr := k.ListOffsets(ctx, remote.LogEnd, topics...)
	if startErr != nil || endErr != nil {
		return logs
	}

	for i := range logs {
		log := &logs[i]
		start, startErr := startOf(log.Topic, log.Index)
		end, endErr := endOf(log.Topic, log.Index)
		if startErr == nil && endErr == nil {
			log.start = start
			log.end = end
		}
	}
	return logs
}

// applyStartRules fetches the missing offsets as a consumer would. That makes the sidecars store the position of a
// matching --start rule, which the pause then leaves alone. It also makes them look up the topics, so that a resume
// covers the partitions that have just been added.
func (p *pauseChange) applyStartRules(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, remote.ListOffsetsTimeout)
	defer cancel()

	indexes := map[string][]int32{}
	for _, u := range p.uncommitted {
		// If the command cannot read the log's offsets, a rule would wait for them too.
		if u.start >= 0 || p.cmd.Action == group.ResumeAction {
			indexes[u.Topic] = append(indexes[u.Topic], u.Index)
		}
	}
	if len(indexes) == 0 {
		return
	}

	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group = p.group
	for topic, partitions := range indexes {
		req.Topics = append(req.Topics, kmsg.OffsetFetchRequestTopic{Topic: topic, Partitions: partitions})
	}

	// After an error, the command continues as it does without a rule.
	_, _ = p.client.Kafka.Raw.Request(ctx, req)
}

// printPlannedStarts prints what the pause would do about the partitions without an offset.
func (p *pauseChange) printPlannedStarts(d *group.Description) {
	var stored, unsafe []uncommitted
	for _, u := range p.uncommitted {
		if u.whyUnsafe == "" {
			stored = append(stored, u)
		} else {
			unsafe = append(unsafe, u)
		}
	}

	p.result.addStarts(stored)
	if len(stored) > 0 {
		phrase.Fprintf(p.invocation.Stdout, "The group has no offset in %s. The pause stores the oldest one, "+
			"so that no record is skipped.\n", listUncommitted(stored))
		p.printReplay(d, stored)
	}
	p.printAwaiting(d, unsafe)
}

// printStarts is printPlannedStarts after the pause. It leaves out the partitions that have got a commit meanwhile.
func (p *pauseChange) printStarts(d *group.Description) {
	committed := committedIn(d)
	var stored, unsafe []uncommitted
	for _, u := range p.uncommitted {
		offset, hasOffset := committed[u.Partition]
		switch {
		case !hasOffset:
			u.whyUnsafe = cmp.Or(u.whyUnsafe, "the members or the active sidecar have changed")
			unsafe = append(unsafe, u)
		case u.whyUnsafe == "" && offset == u.start:
			stored = append(stored, u)
		}
	}

	p.result.addStarts(stored)
	if len(stored) > 0 {
		phrase.Fprintf(p.invocation.Stdout, "Stored the oldest offset in %s, where the group had none, "+
			"so that no record is skipped.\n", listUncommitted(stored))
		p.printReplay(d, stored)
	}
	p.printAwaiting(d, unsafe)
}

// printReplay prints how to leave out the old records that the stored offsets bring back.
func (p *pauseChange) printReplay(d *group.Description, stored []uncommitted) {
	records := 0
	var replayed []uncommitted
	for _, u := range stored {
		if u.end > u.start {
			records += int(u.end - u.start)
			replayed = append(replayed, u)
		}
	}
	if records == 0 {
		return
	}

	out := p.invocation.Stdout
	phrase.Fprintf(out, "A consumer with auto.offset.reset=latest then also gets %s from before the pause. "+
		"To prevent that, run this during the pause:\n", phrase.Quantity(records, "record"))
	p.printSeeks(out, d, "skip_old_records", replayed, endPosition)
}

// printAwaiting announces that a resume will leave out partitions, unless they get an offset.
func (p *pauseChange) printAwaiting(d *group.Description, unsafe []uncommitted) {
	if len(unsafe) == 0 {
		return
	}
	p.result.addAwaiting(unsafe)

	var reasons []string
	for _, u := range unsafe {
		if u.whyUnsafe != "" && !slices.Contains(reasons, u.whyUnsafe) {
			reasons = append(reasons, u.whyUnsafe)
		}
	}

	stderr := p.invocation.Stderr
	p.invocation.Warnf("%s.\n", report.WhyAwaitsOffset(listUncommitted(unsafe)))
	if len(reasons) > 0 {
		phrase.Fprintf(stderr, "The pause stores none, because %s.\n", strings.Join(reasons, ", or "))
	}
	p.printChoice(stderr, d, unsafe)
}

// printChoice prints the two ways to give partitions an offset.
func (p *pauseChange) printChoice(w io.Writer, d *group.Description, all []uncommitted) {
	fmt.Fprintln(w, "To continue where the log ended before the last 'groups pause', run:")
	p.printSeeks(w, d, "skip_old_records", all, endPosition)
	fmt.Fprintln(w, "Or, to read the whole log:")
	p.printSeeks(w, d, "read_whole_log", all, startPosition)
}

func startPosition(u uncommitted) string {
	if u.start < 0 {
		return "earliest"
	}
	return strconv.FormatInt(u.start, 10)
}

func endPosition(u uncommitted) string {
	if u.end < 0 {
		return u.pausedAt.Truncate(time.Millisecond).Format(time.RFC3339Nano)
	}
	return strconv.FormatInt(u.end, 10)
}

// printSeeks prints one command for each distinct position.
func (p *pauseChange) printSeeks(
	w io.Writer, d *group.Description, purpose string, all []uncommitted, positionOf func(uncommitted) string,
) {
	targets := map[string][]group.Target{}
	for _, u := range all {
		position := positionOf(u)
		targets[position] = append(targets[position], group.Target{Topic: u.Topic, Partition: u.Index})
	}

	for _, position := range slices.Sorted(maps.Keys(targets)) {
		flags := append(topicArgs(targets[position]...), "--to", position)
		if len(d.Members) > 0 {
			flags = append(flags, "--live")
		}
		phrase.Fprintf(w, "  %s\n", p.invocation.AddNext(purpose, p.commandLine(group.SeekAction, flags)))
	}
}

// leavesOut reports whether the command does not apply to a partition.
func (p *pauseChange) leavesOut(partition group.Partition) bool {
	isCovered := anyCovers(p.cmd.Targets, partition.Topic, partition.Index)
	isExcepted := anyCovers(p.cmd.Except, partition.Topic, partition.Index)
	return !isCovered || isExcepted || quirks.IsChangelog(p.assignor, p.group, partition.Topic)
}

func listUncommitted(all []uncommitted) string {
	var names []string
	for _, u := range all {
		names = append(names, report.TargetName(u.Topic, u.Index))
	}
	return phrase.ShortList(names, " and ")
}
