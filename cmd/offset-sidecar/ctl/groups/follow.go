package groups

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/peek"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

const (
	logCheckInterval = time.Second
	maxEmptyTail     = 100 // offsets; a longer tail is assumed to have records
	deletedFailure   = "the topic was deleted or truncated during the seek"

	// rejoinGrace is how long a seek waits for a topic's last subscriber to come back, as one that crash-loops does.
	rejoinGrace = 30 * time.Second
)

// liveSeek is the seek of one running group.
type liveSeek struct {
	progress
	cmd        group.Command
	partitions []*partitionSeek
	state      *group.Description // the last one received

	undoTo       time.Time            // just before the seek
	subscribedAt map[string]time.Time // by topic: when it last had a subscriber
	logCheckedAt time.Time
	unreachable  bool // the last poll failed
}

// partitionSeek is what is known about the seek in one partition. It has ended once result or failure is set.
type partitionSeek struct {
	group.Seek
	owner   *group.MemberName // the last one seen, or nil
	result  string            // how it has succeeded
	failure string            // why it has not, and what to do

	checkedEnd int64 // the log end offset at the last check, or -1
}

func (p *partitionSeek) id() group.Partition {
	return group.Partition{Topic: p.Topic, Index: p.Partition}
}

func (p *partitionSeek) ownerName() string {
	if p.owner == nil {
		return "its consumer"
	}
	return p.owner.String()
}

// pending returns the partitions in which the seek has not ended.
func (s *liveSeek) pending() []*partitionSeek {
	return slices.DeleteFunc(slices.Clone(s.partitions), func(p *partitionSeek) bool {
		return p.result != "" || p.failure != ""
	})
}

// start sends the command.
func (s *liveSeek) start(ctx context.Context, kafka *kafkaClient, deadline time.Time) error {
	before := undoPoint()
	d, err := kafka.execute(ctx, deadline, s.group, &s.cmd)
	if isRefusal(err) { // perhaps only of a repetition, after the first response was lost
		now, _ := kafka.validate(ctx, s.group, nil)
		isOurs := func(seek group.Seek) bool { return seek.Command == s.cmd.ID }
		if now != nil && slices.ContainsFunc(now.Control.Seeks, isOurs) {
			d, err = now, nil
		}
	}
	if err != nil {
		return err
	}
	s.observe(d)
	// The history uses the sidecar's clock. In the first two phases, Since is no later than the write.
	var times []time.Time
	for _, p := range s.partitions {
		if p.Phase == group.Withheld || p.Phase == group.Written {
			times = append(times, time.UnixMilli(p.Since-1))
		} else {
			times = append(times, before)
		}
	}
	s.undoTo = slices.MinFunc(times, time.Time.Compare)
	return nil
}

// refresh polls the group, and the logs of the partitions that are still pending.
func (s *liveSeek) refresh(ctx context.Context, kafka *kafkaClient) {
	d, err := s.poll(ctx, kafka)
	if err != nil {
		for _, p := range s.pending() {
			p.failure = err.Error()
		}
	}
	if s.unreachable = d == nil; s.unreachable {
		return
	}
	if changed := s.observe(d); changed || time.Since(s.logCheckedAt) >= logCheckInterval {
		s.checkLogs(ctx, kafka)
		s.logCheckedAt = time.Now()
	}
}

// observe updates the pending partitions from the group's state and prints their progress. It reports whether one has
// reached another phase.
func (s *liveSeek) observe(d *group.Description) bool {
	s.state = d
	if removed := d.Control.Removed; len(removed) > 0 {
		s.update("removed", fmt.Sprintf("removed %s, which did not respond within --release-timeout; "+
			"restart any that is blocked", memberNames(removed)))
	}
	seeks, reached := map[group.Partition]group.Seek{}, map[group.SeekPhase][]string{}
	for _, seek := range d.Control.Seeks {
		seeks[group.Partition{Topic: seek.Topic, Index: seek.Partition}] = seek
	}
	phases := []group.SeekPhase{group.Withheld, group.Written, group.Fetched, group.Committed}
	for _, p := range s.pending() {
		seek, exists := seeks[p.id()]
		switch {
		case !exists:
			p.failure = "the sidecars no longer have the seek; check the group's offsets, and repeat the command"
		case seek.Command != s.cmd.ID:
			p.failure = "a newer seek has replaced this one; see 'offset-sidecar groups describe " +
				phrase.GroupArgs(s.group) + "'"
		default:
			// A poll can miss a phase.
			for i := slices.Index(phases, p.Phase) + 1; i <= slices.Index(phases, seek.Phase); i++ {
				reached[phases[i]] = append(reached[phases[i]], phrase.Partition(p.Topic, p.Partition))
			}
			p.Seek, p.owner = seek, cmp.Or(ownerOf(d, p.id()), p.owner)
			s.judge(p, rejoinGrace)
		}
	}
	for i, text := range []string{"revoking", "revoked and written", "fetched", "committed"} {
		if names := reached[phases[i]]; len(names) > 0 {
			s.update("phase", phrase.ShortList(names, " and ")+" "+text)
		}
	}
	if slices.ContainsFunc(s.pending(), func(p *partitionSeek) bool { return p.Phase == group.Withheld }) {
		s.members(d)
	}
	return len(reached) > 0
}

// judge ends the seek in a partition if the group's state decides it.
func (s *liveSeek) judge(p *partitionSeek, grace time.Duration) {
	subscribed := hasSubscriber(s.state, p.Topic)
	if subscribed {
		s.subscribedAt[p.Topic] = time.Now()
	}
	switch {
	case p.Phase == group.Committed:
		p.result = "committed"
	case p.Phase == group.Ignored:
		p.failure = p.ownerName() + " has continued from its old position; it may keep its offsets elsewhere, " +
			"or seek by itself. Stop it, and repeat the command"
	case p.Phase == group.Replaced:
		p.failure = "a client that is not a member has committed another offset; " +
			"stop the tool or the consumer that uses assign(), and repeat the command"
	case p.Phase != group.Written:
	case s.state.Control.Pauses.Has(p.id()):
		p.result = "written; the partition is paused"
	case subscribed:
	case time.Since(s.subscribedAt[p.Topic]) < grace:
		s.update("rejoin", fmt.Sprintf("waiting up to %v for the consumers to rejoin", grace))
	case len(s.state.Members) == 0:
		p.result = "written; the group has no members"
	default:
		p.result = "written; no member subscribes to the topic"
	}
}

// checkLogs ends the seek in partitions whose topic is gone, or that have nothing to read at the fetched offset. After
// an error, the next check decides.
func (s *liveSeek) checkLogs(ctx context.Context, kafka *kafkaClient) {
	ctx, cancel := context.WithTimeout(ctx, remote.ListOffsetsTimeout)
	defer cancel()
	ids, fetched := map[string][]byte{}, map[string]bool{}
	for _, p := range s.pending() {
		ids[p.Topic] = p.TopicID
	}
	gone := kafka.deletedTopics(ctx, ids)
	for _, p := range s.pending() {
		if gone[p.Topic] {
			p.failure = deletedFailure
		} else if p.Phase == group.Fetched {
			fetched[p.Topic] = true
		}
	}
	if len(fetched) == 0 {
		return
	}
	end, err := kafka.ListOffsets(ctx, remote.LogEnd, slices.Sorted(maps.Keys(fetched))...)
	for _, p := range s.pending() {
		if err != nil || p.Phase != group.Fetched {
			continue
		}
		end, err := end(p.Topic, p.Partition)
		if err != nil || end == p.checkedEnd {
			continue
		}
		if p.checkedEnd = end; p.Offset > end {
			p.failure = deletedFailure
		} else if p.Offset == end || end-p.Offset <= maxEmptyTail && kafka.isTailEmpty(ctx, &p.Target) {
			p.result = "fetched; nothing to read yet"
		}
	}
}

// isTailEmpty reports whether only transaction markers and aborted records are known to follow an offset.
func (k *kafkaClient) isTailEmpty(ctx context.Context, t *group.Target) bool {
	page, err := peek.Read(ctx, k.Raw, peek.Query{
		Topic: t.Topic, Partition: t.Partition, Offset: t.Offset, Count: 1, SkipAborted: true,
	})
	return err == nil && len(page.Records) == 0
}

// whyPending explains a partition that has not followed by the end of --wait.
func (s *liveSeek) whyPending(p *partitionSeek) string {
	waiting := blockers(s.state)
	switch {
	case s.unreachable:
		return "the sidecars stopped responding; they continue the seek when they are back"
	case p.Phase == group.Fetched:
		return p.ownerName() + " has fetched the offset but not committed since; " +
			"restart it if it is blocked, or ignore this if it commits rarely"
	case len(waiting) > 0:
		return "the group still waits for " + memberNames(waiting) + "; restart any that is blocked. The seek continues"
	case p.Phase == group.Written && ownerOf(s.state, p.id()) != nil:
		return "the offset is written, but " + p.ownerName() + " has not fetched it; restart it"
	}
	return "the group is still rebalancing; see 'offset-sidecar groups explain " + phrase.GroupArgs(s.group) +
		"'. The seek continues"
}

// finish prints the result and adds the partitions that have failed to skips. It reports whether any has succeeded.
func (s *liveSeek) finish(interrupted bool, skips *skipped) bool {
	for _, p := range s.pending() {
		if interrupted {
			p.failure = "interrupted, which does not cancel the seek; see 'offset-sidecar groups describe " +
				phrase.GroupArgs(s.group) + "'"
		} else if s.judge(p, 0); p.result == "" {
			p.failure = fmt.Sprintf("after --wait %v, %s", controlWait(s.c), s.whyPending(p))
		}
	}
	succeeded, followed, out := 0, 0, s.c.Stdout
	fmt.Fprintln(out)
	s.printTable("RESULT", func(p *partitionSeek) string {
		if p.result != "" {
			if succeeded++; p.Phase == group.Committed { // a hung application's client can still rejoin and fetch
				followed++
			}
			return p.result
		}
		skips.addPartition(position{Group: s.group, Topic: p.Topic, Partition: p.Partition}, "%s", p.failure)
		return "not followed; last step: " + cmp.Or(string(p.Phase), "none")
	})
	if followed > 0 || succeeded < len(s.partitions) {
		phrase.Fprintf(out, "%d of %s followed.\n", followed, phrase.Quantity(len(s.partitions), "partition"))
	}
	if slices.ContainsFunc(s.partitions, func(p *partitionSeek) bool { return s.state.Control.Pauses.Has(p.id()) }) {
		phrase.Fprintf(out, "Paused partitions stay paused until 'offset-sidecar groups resume'.\n")
	}
	if unread := succeeded - followed; unread > 0 {
		phrase.Fprintf(out, "The offset is set in %s where no consumer has read from it yet. "+
			"A seek does not unblock a consumer that hangs: restart it.\n", phrase.Quantity(unread, "partition"))
	}
	if slices.ContainsFunc(s.partitions, func(p *partitionSeek) bool { return p.Deferred != 0 }) {
		phrase.Fprintf(out, "After a backward seek, the stored offsets can lag for up to a minute.\n")
	}
	s.printUndo()
	return succeeded > 0
}

// printUndo prints how to restore the offsets from before the seek, which the sidecars have recorded with it.
func (s *liveSeek) printUndo() {
	var replaced []change
	for _, p := range s.partitions {
		if p.From >= 0 {
			replaced = append(replaced, change{position: position{Group: s.group, Topic: p.Topic, Partition: p.Partition}})
		}
	}
	if len(replaced) > 0 {
		phrase.Fprintf(s.c.Stdout, "To undo: %s\n", undoCommand(s.c, queryOf(replaced), s.undoTo))
	}
	printUndoOfFirstOffsets(s.c, len(s.partitions)-len(replaced))
}
