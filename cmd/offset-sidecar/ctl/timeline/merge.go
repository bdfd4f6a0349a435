package timeline

import (
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
)

// This file merges Kafka's history into a plan. Where the two histories disagree, a lower offset only repeats records,
// but a higher one that had been rewound skips them.

// readKafka chooses between Kafka's offset and the sidecars' in each partition.
func (p *Plan) readKafka() {
	if !p.Kafka.LastDeletion.IsZero() {
		p.LastDeletion = p.Kafka.LastDeletion
	}
	p.addMissingInKafka()

	topicIDs, peaks := p.scanSidecars()
	for partition, theirs := range p.Kafka.Commits {
		// Older brokers store no topic id. Without one, an offset could be restored in a recreated topic.
		if theirs.TopicID == nil {
			theirs.TopicID = topicIDs[partition.Topic]
		}

		own := p.Offsets[partition]
		if p.prefersKafka(own, theirs, peaks[partition]) {
			p.Offsets[partition] = PastOffset{Commit: theirs, Reason: InKafka}
		} else {
			p.Offsets[partition] = PastOffset{Commit: own.Commit, Reason: InSidecars}
		}
	}
}

// scanSidecars returns each topic's id at the plan's time, and each partition's highest offset up to then.
func (p *Plan) scanSidecars() (topicIDs map[string][]byte, peaks map[group.Partition]int64) {
	if p.Sidecars == nil {
		return nil, nil
	}

	topicIDs, peaks = map[string][]byte{}, map[group.Partition]int64{}
	for _, c := range slices.Backward(p.Sidecars.Commits) {
		if c.At.After(p.Time) {
			continue
		}
		peaks[c.TopicPartition()] = max(peaks[c.TopicPartition()], c.Offset)
		if c.TopicID != nil {
			topicIDs[c.Topic] = c.TopicID
		}
	}
	return topicIDs, peaks
}

// prefersKafka reports whether to restore theirs, Kafka's commit for the plan's time, rather than own, the sidecars'.
// peak is the highest offset that the sidecars had had by then.
func (p *Plan) prefersKafka(own PastOffset, theirs group.Commit, peak int64) bool {
	if own.IsMissing() {
		return true
	}

	// Where the sidecars' history covers the time, Kafka's can only reveal a rewind that they have not noticed.
	lead := theirs.At.Sub(own.At)
	isCovered := own.Reason == InSidecars && !p.Sidecars.Transactional
	if isCovered {
		return theirs.Offset < own.Offset && lead+p.Kafka.clock.behind > lag.ClockSkew
	}

	// Elsewhere Kafka's counts, unless it may be from before a rewind in the sidecars.
	margin := p.Kafka.clock.ahead
	if mayBeLateCopy := theirs.Offset <= peak; mayBeLateCopy {
		margin += MaxCopyDelay + lag.ClockSkew
	}
	return theirs.Offset <= own.Offset || lead > margin
}

// addMissingInKafka handles the partitions in which Kafka's history has no commit up to the time.
func (p *Plan) addMissingInKafka() {
	// If the sidecars were recording the group at that time, they have not missed a partition's first commit.
	sidecarsHadGroup := len(p.Partitions(InSidecars)) > 0 && p.Sidecars.More == 0 && !p.Sidecars.Upstream

	for partition, earliest := range p.Kafka.Missing {
		past := p.Offsets[partition]
		reachedKafkaLater := !p.Kafka.Compacted && earliest.After(p.Time.Add(p.Kafka.clock.ahead))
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
