package groups

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/peek"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

const (
	logCheckInterval = time.Second
	deletedFailure   = "the topic was deleted or truncated during the seek"

	// confirmationHintAfter is longer than the usual commit interval of 5 s.
	confirmationHintAfter = 6 * time.Second

	// maxEmptyTail is the most offsets that are searched for a record. A longer tail is assumed to have one.
	maxEmptyTail = 100
)

// liveSeek is the seek of one running group. It is sent with start, followed with refresh, and ended with stopWaiting.
type liveSeek struct {
	progress
	planned    *offsets.Seek
	cmd        group.Command
	partitions []*partitionSeek
	// widest has the changes from the lowest offsets at which the group could continue without this seek.
	widest  []offsets.Change
	members *memberWatch

	// state is the last one received. It is outdated if lastPollFailed is set.
	state          *group.Description
	lastPollFailed bool
	owners         map[group.Partition]*group.MemberName // in state
	// subscribedAt is when each topic that had a subscriber at the start was last seen to have one.
	subscribedAt map[string]time.Time
	logCheckedAt time.Time
	// hintAt is from when the members that keep the seek waiting are worth a hint.
	hintAt time.Time

	// undoTo is the time that 'groups undo' must restore to revert the seek.
	undoTo time.Time
}

// newLiveSeek returns a seek that has not been sent yet.
func newLiveSeek(output progress, planned *offsets.Seek) *liveSeek {
	cmd, state := planned.Command, planned.State
	s := &liveSeek{progress: output, planned: planned, cmd: cmd, state: state, subscribedAt: map[string]time.Time{}}
	s.owners = ownersIn(state)
	s.members = newMemberWatch(state, &s.cmd)

	earlierSeeks := seeksByPartition(state)
	for _, target := range cmd.Targets {
		partition := partitionOf(target)

		from := offsets.In(planned.Committed, target.Topic, target.Partition)
		if target.OnlyForward {
			target.Offset = max(target.Offset, from)
		}
		seek := newPartitionSeek(target, from, s.owners[partition])
		s.partitions = append(s.partitions, seek)

		// A rewind that is not written yet is replaced by this seek.
		widest := seek.asChange(s.group)
		if earlier := earlierSeeks[partition]; earlier.Phase == group.Withheld {
			widest.OldOffset = min(widest.OldOffset, earlier.Offset)
		}
		s.widest = append(s.widest, widest)

		if state.HasSubscriber(target.Topic) {
			s.subscribedAt[target.Topic] = time.Now()
		}
	}
	return s
}

func seeksByPartition(state *group.Description) map[group.Partition]group.Seek {
	seeks := map[group.Partition]group.Seek{}
	for _, seek := range state.Control.Seeks {
		seeks[partitionOf(seek.Target)] = seek
	}
	return seeks
}

// pending returns the partitions in which the seek has not ended.
func (s *liveSeek) pending() []*partitionSeek {
	hasEnded := func(p *partitionSeek) bool { return p.outcome != seekPending }
	return slices.DeleteFunc(slices.Clone(s.partitions), hasEnded)
}

// withheld returns the targets of the pending partitions that the members have yet to revoke.
func (s *liveSeek) withheld() (targets []group.Target) {
	for _, p := range s.pending() {
		if p.Phase == group.Withheld {
			targets = append(targets, p.Target)
		}
	}
	return targets
}

// isOpen reports whether the command still waits for a partition or a member.
func (s *liveSeek) isOpen() bool { return len(s.pending()) > 0 || !s.members.isSettled() }

// changes returns the seek as one change for each partition, whatever its outcome.
func (s *liveSeek) changes() (all []offsets.Change) {
	for _, p := range s.partitions {
		all = append(all, p.asChange(s.group))
	}
	return all
}

// start sends the command, and takes in the first report.
func (s *liveSeek) start(ctx context.Context, deadline time.Time) error {
	s.hintAt = time.Now().Add(removalHintAfter)
	beforeSending := undoPoint()
	state, err := s.planned.Send(ctx, deadline)
	if err != nil {
		return err
	}
	s.observe(state)

	// The history uses the sidecar's clock, so its time is better than ours. But only in the first two phases is Since
	// no later than the write. An undo includes its own millisecond, so it needs the one before.
	var times []time.Time
	for _, p := range s.partitions {
		if p.Phase == group.Withheld || p.Phase == group.Written {
			times = append(times, time.UnixMilli(p.Since-1))
		} else {
			times = append(times, beforeSending)
		}
	}
	s.undoTo = slices.MinFunc(times, time.Time.Compare)
	return nil
}

// refresh polls the group, and the logs of the partitions that are still pending.
func (s *liveSeek) refresh(ctx context.Context, client *sidecars.Client) {
	state, lastingErr := s.poll(ctx, client)
	s.lastPollFailed = state == nil
	if lastingErr != nil {
		for _, p := range s.pending() {
			p.fail(lastingErr.Error())
		}
		s.members.stop()
	}
	if s.lastPollFailed {
		return
	}

	hasAdvanced := s.observe(state)
	if hasAdvanced || time.Since(s.logCheckedAt) >= logCheckInterval {
		s.checkLogs(ctx, client.Kafka)
		s.logCheckedAt = time.Now()
	}
}

// observe updates the pending partitions from the group's state and prints their progress. It reports whether one has
// taken another step.
func (s *liveSeek) observe(state *group.Description) (hasAdvanced bool) {
	s.state = state
	s.owners = ownersIn(state)
	s.members.observe(state)
	if removed := state.Control.Removed; len(removed) > 0 {
		s.announce("removed", fmt.Sprintf("removed %s, which did not respond in time; "+
			"restart any that is blocked", memberNames(removed)))
	}

	reports := seeksByPartition(state)
	verdicts := state.JudgeSeek(&s.cmd)
	for topic := range s.subscribedAt {
		if state.HasSubscriber(topic) {
			s.subscribedAt[topic] = time.Now()
		}
	}

	takenBy := map[seekStep][]string{}
	for _, p := range s.pending() {
		reported, exists := reports[p.id()]
		switch {
		case !exists:
			p.fail("the sidecars no longer have the seek; check the group's offsets, and repeat the command")
		case reported.Command != s.cmd.ID:
			p.fail("a newer seek has replaced this one; " + seeCommand(s.invocation, "describe", s.group))
		default:
			taken := p.advance(reported, verdicts[p.id()], s.owners[p.id()])
			for _, step := range taken {
				takenBy[step] = append(takenBy[step], phrase.Partition(p.Topic, p.Partition))
			}
			s.conclude(p, false)
		}
	}

	for _, step := range seekSteps {
		if names := takenBy[step]; len(names) > 0 {
			s.announce("phase", phrase.ShortList(names, " and ")+" "+step.text)
		}
	}
	s.announceWait()
	return len(takenBy) > 0
}

// announceWait prints which members the command waits for, if any.
func (s *liveSeek) announceWait() {
	if len(s.withheld()) > 0 {
		s.announceBlockers(s.state)
	}
	if time.Now().After(s.hintAt) {
		s.announce("hint", s.removalHint())
	}
	isUnconfirmed := func(p *partitionSeek) bool {
		return p.verdict == group.ReadsOn && p.Gate != 0 && time.Since(p.verdictSince) >= confirmationHintAfter
	}
	if slices.ContainsFunc(s.pending(), isUnconfirmed) {
		s.announce("gate", fmt.Sprintf("waiting for a commit that confirms the replay; without one, the sidecars hold back "+
			"the next records for %v, and the last one for as long again", group.GateWait))
	}
	isElsewhere := func(p *partitionSeek) bool { return p.Phase == group.Ignored }
	if slices.ContainsFunc(s.pending(), isElsewhere) {
		s.announce("elsewhere", "a consumer has only asked for other records so far; it may keep its own offsets")
	}
	if len(s.pending()) == 0 {
		s.announceMissing(s.members)
	}
}

// checkLogs ends the seek in partitions whose topic is gone, or that have nothing to read at the fetched offset. No
// commit will come in either. After an error, the next check decides.
func (s *liveSeek) checkLogs(ctx context.Context, k *remote.Kafka) {
	ctx, cancel := context.WithTimeout(ctx, remote.ListOffsetsTimeout)
	defer cancel()

	topicIDs := map[string][]byte{}
	for _, p := range s.pending() {
		topicIDs[p.Topic] = p.TopicID
	}
	deleted := deletedTopics(ctx, k, topicIDs)

	var fetched []*partitionSeek
	fetchedTopics := map[string]bool{}
	for _, p := range s.pending() {
		if deleted[p.Topic] {
			p.fail(deletedFailure)
		} else if successes[p.verdict].needsEmptyTail {
			fetched = append(fetched, p)
			fetchedTopics[p.Topic] = true
		}
	}
	if len(fetched) == 0 {
		return
	}

	endOf, err := k.ListOffsets(ctx, remote.LogEnd, slices.Sorted(maps.Keys(fetchedTopics))...)
	if err != nil {
		return
	}
	for _, p := range fetched {
		if end, err := endOf(p.Topic, p.Partition); err == nil {
			p.checkTail(ctx, k, end)
		}
		if p.outcome == seekPending {
			s.conclude(p, false)
		}
	}
}

// isTailEmpty reports whether a log is known to have only transaction markers and aborted records from the target to
// its end.
func isTailEmpty(ctx context.Context, k *remote.Kafka, t group.Target, end int64) bool {
	if t.Offset == end {
		return true
	}
	if end-t.Offset > maxEmptyTail {
		return false
	}

	page, err := peek.Read(ctx, k.Raw, peek.Query{
		Topic: t.Topic, Partition: t.Partition, Offset: t.Offset, Count: 1, SkipAborted: true,
	})
	return err == nil && len(page.Records) == 0
}

// stopWaiting ends the seek in the pending partitions, after --wait or an interruption. The sidecars continue it.
func (s *liveSeek) stopWaiting(ctx context.Context) {
	s.announce("hint", s.removalHint())

	isInterrupted := ctx.Err() != nil
	for _, p := range s.pending() {
		if isInterrupted {
			p.fail("interrupted, which does not cancel the seek; " + seeCommand(s.invocation, "describe", s.group))
			continue
		}

		s.conclude(p, true)
		if p.outcome == seekPending {
			p.fail(fmt.Sprintf("after --wait %v, %s", controlWait(s.invocation), s.whyPending(p)))
		}
	}
}

// collectOutcomes adds the partitions that have failed to skips, and reports whether any has succeeded.
func (s *liveSeek) collectOutcomes(skips *offsets.Skipped) (anySucceeded bool) {
	hasLostAll := s.members.hasLostAll()
	if hasLostAll {
		skips.AddGroup(s.group, s.members.lostAllError())
	}

	for _, p := range s.partitions {
		switch p.outcome {
		case seekSucceeded:
			anySucceeded = anySucceeded || !hasLostAll || p.Phase == group.Committed
		case seekFailed:
			skips.AddPartition(p.asChange(s.group).Position, "%s", p.explanation)
		}
	}
	return anySucceeded
}
