package timeline

import (
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
)

// This file merges Kafka's history into a plan. Where the two histories disagree, a lower offset only repeats records,
// but a higher one that had been rewound skips them.

// readKafka chooses between Kafka's offset and the sidecars' in each partition.
func (p *Plan) readKafka() {
	// The commits get other times and topic ids below.
	snapshot := *p.Kafka
	snapshot.Commits = maps.Clone(snapshot.Commits)
	p.Kafka = &snapshot

	if !snapshot.LastDeletion.IsZero() {
		p.LastDeletion = snapshot.LastDeletion
	}
	p.addMissingInKafka()

	var isCopy map[group.Partition]bool
	if p.Sidecars != nil {
		p.backdateLateCopies()
		p.lendTopicIDs()
		isCopy = p.findCopies()
	}
	for partition, theirs := range p.Kafka.Commits {
		own := p.Offsets[partition]
		if p.prefersKafka(own, theirs, isCopy[partition] || p.Kafka.clockIsBehind) {
			p.useKafka(partition)
		} else {
			p.useSidecars(partition)
		}
	}
}

// prefersKafka reports whether to restore theirs, Kafka's last commit up to the plan's time, rather than own, the
// sidecars'. mayBeLater means that by the sidecars' clock, theirs may be after that time.
func (p *Plan) prefersKafka(own PastOffset, theirs group.Commit, mayBeLater bool) bool {
	switch {
	case own.IsMissing():
		return true
	case rewinds(own.Commit, theirs):
		// The rewind had not reached Kafka, whose offset would skip the records to replay.
		return false
	case own.Reason == InGap:
		// Only Kafka knows what happened after the sidecars' entry.
		return true
	case p.Sidecars.Upstream:
		// Kafka now keeps the group's offsets, so it wins unless it had yet to receive the sidecars' commit.
		return theirs.Offset == own.Offset || theirs.At.After(own.At)
	}

	// The sidecars thin their history, so Kafka may have a commit that is closer to the time.
	isCloser := theirs.Offset != own.Offset && theirs.At.Sub(own.At) > lag.ClockSkew
	if !isCloser {
		return false
	}

	// A commit from after the time is only safe if it is lower.
	return !mayBeLater || rewinds(theirs, own.Commit)
}

// addMissingInKafka handles the partitions in which Kafka's history has no commit up to the time.
func (p *Plan) addMissingInKafka() {
	// If the sidecars were recording the group at that time, they have not missed a partition's first commit.
	sidecarsHadGroup := len(p.Partitions(InSidecars)) > 0 && p.Sidecars.More == 0 && !p.Sidecars.Upstream

	for partition, earliest := range p.Kafka.Missing {
		past := p.Offsets[partition]
		reachedKafkaLater := !p.Kafka.Compacted && !earliest.IsZero()
		isNewPartition := sidecarsHadGroup && !past.At.IsZero() && !past.Imported
		switch {
		case past.Reason == InGap && reachedKafkaLater:
			// Kafka's history is complete, and has no reset up to the time, so the gap hides nothing.
			past.Reason = InSidecars
		case past.Reason == Unrecorded && p.Kafka.Compacted && !isNewPartition:
			// The partition may have had an offset, so leaving it unchanged counts as a failure.
			past.Reason = Compacted
		}

		// The messages name the earliest time that either history can restore.
		startsEarlier := !earliest.IsZero() && (past.At.IsZero() || earliest.Before(past.At))
		if past.IsMissing() && startsEarlier {
			past.At = earliest
		}
		p.Offsets[partition] = past
	}
}

// rewinds reports whether c is lower than previous, and no earlier.
func rewinds(c, previous group.Commit) bool {
	return c.Offset < previous.Offset && !c.At.Before(previous.At)
}

// WithinCopyDelay reports whether a commit in Kafka, at the time copied, may be the mirror's copy of one that the
// sidecars received at the time original.
func WithinCopyDelay(original, copied time.Time) bool {
	delay := copied.Sub(original)
	return delay >= -lag.ClockSkew && delay <= MaxCopyDelay+lag.ClockSkew
}

// backdateLateCopies sets Kafka's copy of a rewound commit to the time of its original. A copy that arrived after the
// rewind would otherwise look like new progress, and be restored.
func (p *Plan) backdateLateCopies() {
	for _, c := range p.Sidecars.Commits {
		partition := c.TopicPartition()
		theirs := p.Kafka.Commits[partition]
		isCopy := theirs.Offset == c.Offset && WithinCopyDelay(c.At, theirs.At)
		if isCopy && rewinds(p.Offsets[partition].Commit, c) {
			theirs.At = c.At
			p.Kafka.Commits[partition] = theirs
		}
	}
}

// findCopies returns the partitions whose commit in Kafka the sidecars have too. Their clock then decides its time,
// however far the broker's is behind.
func (p *Plan) findCopies() map[group.Partition]bool {
	isCopy := map[group.Partition]bool{}
	for _, c := range p.Sidecars.Commits {
		theirs := p.Kafka.Commits[c.TopicPartition()]
		if theirs.Offset == c.Offset && theirs.At.Sub(c.At) <= lag.ClockSkew {
			isCopy[c.TopicPartition()] = true
		}
	}
	return isCopy
}

// lendTopicIDs adds the sidecars' topic ids to Kafka's commits, because older brokers store none. Without an id, an
// offset could be restored in a recreated topic.
func (p *Plan) lendTopicIDs() {
	// The commits are visited oldest first, so each topic ends up with the id that it had at the plan's time.
	ids := map[string][]byte{}
	for _, c := range slices.Backward(p.Sidecars.Commits) {
		if c.TopicID != nil && !c.At.After(p.Time) {
			ids[c.Topic] = c.TopicID
		}
	}

	for partition, theirs := range p.Kafka.Commits {
		if theirs.TopicID == nil {
			theirs.TopicID = ids[partition.Topic]
			p.Kafka.Commits[partition] = theirs
		}
	}
}

// useSidecars decides a partition in favour of the sidecars' entry, even if a gap follows it.
func (p *Plan) useSidecars(partition group.Partition) {
	p.Offsets[partition] = PastOffset{Commit: p.Offsets[partition].Commit, Reason: InSidecars}
}

// useKafka decides a partition in favour of Kafka's commit.
func (p *Plan) useKafka(partition group.Partition) {
	p.Offsets[partition] = PastOffset{Commit: p.Kafka.Commits[partition], Reason: InKafka}
}
