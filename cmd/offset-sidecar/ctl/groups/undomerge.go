package groups

import (
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsetslog"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// This file merges Kafka's history into a plan. Where the two histories disagree, a lower offset only repeats records,
// but a higher one that had been rewound skips them.

// readKafka chooses between Kafka's offset and the sidecars' in each partition.
func (p *undoPlan) readKafka(snapshot *offsetslog.Snapshot, clock *brokerClock) {
	p.kafka = *snapshot
	if !snapshot.LastDeletion.IsZero() {
		p.lastDeletion = snapshot.LastDeletion
	}
	p.addMissingInKafka()

	var isCopy map[group.Partition]bool
	if p.local != nil {
		p.backdateLateCopies()
		p.lendTopicIDs()
		isCopy = p.findCopies()
	}
	for partition, theirs := range p.kafka.Commits {
		own := p.offsets[partition]
		if p.prefersKafka(own, theirs, isCopy[partition] || clock.isBehind) {
			p.useKafka(partition)
		} else {
			p.useSidecars(partition)
		}
	}
}

// prefersKafka reports whether to restore theirs, Kafka's last commit up to the plan's time, rather than own, the
// sidecars'. mayBeLater means that by the sidecars' clock, theirs may be after that time.
func (p *undoPlan) prefersKafka(own pastOffset, theirs group.Commit, mayBeLater bool) bool {
	switch {
	case own.isMissing():
		return true
	case rewinds(own.Commit, theirs):
		// The rewind had not reached Kafka, whose offset would skip the records to replay.
		return false
	case own.state == inGap:
		// Only Kafka knows what happened after the sidecars' entry.
		return true
	case p.local.Upstream:
		// Kafka now keeps the group's offsets, so it wins unless it had yet to receive the sidecars' commit.
		return theirs.Offset == own.Offset || theirs.At.After(own.At)
	}

	// The sidecars thin their history, so Kafka may have a commit that is closer to the time.
	isCloser := theirs.Offset != own.Offset && theirs.At.Sub(own.At) > clockSkew
	if !isCloser {
		return false
	}

	// A commit from after the time is only safe if it is lower.
	return !mayBeLater || rewinds(theirs, own.Commit)
}

// addMissingInKafka handles the partitions in which Kafka's history has no commit up to the time.
func (p *undoPlan) addMissingInKafka() {
	// If the sidecars were recording the group at that time, they have not missed a partition's first commit.
	sidecarsHadGroup := len(p.partitionsIn(inSidecars)) > 0 && p.local.More == 0 && !p.local.Upstream

	for partition, earliest := range p.kafka.Missing {
		past := p.offsets[partition]
		reachedKafkaLater := !p.kafka.Compacted && !earliest.IsZero()
		isNewPartition := sidecarsHadGroup && !past.At.IsZero() && !past.Imported
		switch {
		case past.state == inGap && reachedKafkaLater:
			// Kafka's history is complete, and has no reset up to the time, so the gap hides nothing.
			past.state = inSidecars
		case past.state == unrecorded && p.kafka.Compacted && !isNewPartition:
			// The partition may have had an offset, so leaving it unchanged counts as a failure.
			past.state = compacted
		}

		// The messages name the earliest time that either history can restore.
		startsEarlier := !earliest.IsZero() && (past.At.IsZero() || earliest.Before(past.At))
		if past.isMissing() && startsEarlier {
			past.At = earliest
		}
		p.offsets[partition] = past
	}
}

// rewinds reports whether c is lower than previous, and no earlier.
func rewinds(c, previous group.Commit) bool {
	return c.Offset < previous.Offset && !c.At.Before(previous.At)
}

// withinCopyDelay reports whether a commit in Kafka, at the time copied, may be the mirror's copy of one that the
// sidecars received at the time original.
func withinCopyDelay(original, copied time.Time) bool {
	delay := copied.Sub(original)
	return delay >= -clockSkew && delay <= maxCopyDelay+clockSkew
}

// backdateLateCopies sets Kafka's copy of a rewound commit to the time of its original. A copy that arrived after the
// rewind would otherwise look like new progress, and be restored.
func (p *undoPlan) backdateLateCopies() {
	for _, c := range p.local.Commits {
		partition := c.TopicPartition()
		theirs := p.kafka.Commits[partition]
		isCopy := theirs.Offset == c.Offset && withinCopyDelay(c.At, theirs.At)
		if isCopy && rewinds(p.offsets[partition].Commit, c) {
			theirs.At = c.At
			p.kafka.Commits[partition] = theirs
		}
	}
}

// findCopies returns the partitions whose commit in Kafka the sidecars have too. Their clock then decides its time,
// however far the broker's is behind.
func (p *undoPlan) findCopies() map[group.Partition]bool {
	isCopy := map[group.Partition]bool{}
	for _, c := range p.local.Commits {
		theirs := p.kafka.Commits[c.TopicPartition()]
		if theirs.Offset == c.Offset && theirs.At.Sub(c.At) <= clockSkew {
			isCopy[c.TopicPartition()] = true
		}
	}
	return isCopy
}

// lendTopicIDs adds the sidecars' topic ids to Kafka's commits, because older brokers store none. Without an id, an
// offset could be restored in a recreated topic.
func (p *undoPlan) lendTopicIDs() {
	// The commits are visited oldest first, so each topic ends up with the id that it had at the plan's time.
	ids := map[string][]byte{}
	for _, c := range slices.Backward(p.local.Commits) {
		if c.TopicID != nil && !c.At.After(p.then) {
			ids[c.Topic] = c.TopicID
		}
	}

	for partition, theirs := range p.kafka.Commits {
		if theirs.TopicID == nil {
			theirs.TopicID = ids[partition.Topic]
			p.kafka.Commits[partition] = theirs
		}
	}
}
