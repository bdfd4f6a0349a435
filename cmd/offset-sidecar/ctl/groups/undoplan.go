package groups

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/internal/offsetslog"
	"github.com/twmb/franz-go/pkg/kadm"
)

const (
	// clockSkew is how far apart the clocks of the sidecars and the brokers may be.
	clockSkew = time.Second
	// maxCopyDelay is how long a commit takes to reach Kafka, with the default --mirror-every.
	maxCopyDelay = 5 * time.Second
	// refineTimeout limits the search for later commits in Kafka's history, if the sidecars have a complete plan.
	refineTimeout = 5 * time.Second
)

// undoPlan is a group's offsets at some time. Each comes from the first history that covers the time in its partition,
// the sidecars' before Kafka's, unless the other has a later rewind or Kafka's has a closer commit.
type undoPlan struct {
	then    time.Time
	offsets map[group.Partition]pastOffset

	current      kadm.OffsetResponses
	lastDeletion time.Time // of any offset, in either history

	local     *lag.CommitHistory // nil if the sidecars' history is not used
	isPrivate bool               // the group's offsets are not in Kafka

	kafka     offsetslog.Snapshot // empty if Kafka's history was not read
	kafkaErr  error               // why it could not be read
	partition int32               // of Kafka's offsets topic
}

// pastOffset is what is known about one partition at the plan's time. Its Commit is the last one up to then. In the
// states unrecorded and compacted, it is the earliest one afterward, if any.
type pastOffset struct {
	group.Commit
	state pastState
}

type pastState int

const (
	unrecorded pastState = iota // no history has an entry up to that time
	compacted                   // likewise, but Kafka may have removed one
	inGap                       // the sidecars have an entry, but the group may have been reset in Kafka after it
	inSidecars                  // the sidecars' history has the offset or its deletion
	inKafka                     // Kafka's has
)

func (o pastOffset) isMissing() bool    { return o.state == unrecorded || o.state == compacted }
func (o pastOffset) isKnown() bool      { return o.state == inSidecars || o.state == inKafka }
func (o pastOffset) isRestorable() bool { return o.isKnown() && o.Offset >= 0 }

// planUndo reads the sidecars' history, and Kafka's if that can add anything.
func (k *kafkaClient) planUndo(
	ctx context.Context, c *subcommand.Invocation, q *historyQuery, then time.Time,
) (*undoPlan, error) {
	// The current offsets are read first, so that a running consumer's latest commit is also in the history.
	current, currentErr := k.CommittedOffsets(ctx, q.group)
	local, localErr := k.sidecarHistory(ctx, c, q)
	if localErr != nil && (q.source == sourceSidecars || !errors.As(localErr, new(remote.NoGroupError))) {
		return nil, localErr
	}
	if currentErr != nil {
		return nil, errors.Join(localErr, currentErr)
	}

	p := &undoPlan{then: then, offsets: map[group.Partition]pastOffset{}, current: current, local: local}
	if local == nil {
		err := k.addKafkaHistory(ctx, c, q, p)
		if err != nil || len(p.offsets) == 0 {
			err = errors.Join(localErr, err)
		}
		return p, err
	}

	for _, partition := range p.currentPartitions(q) {
		p.offsets[partition] = pastOffset{}
	}
	local.Filter(time.Time{}, q.topics...)
	p.readSidecars(k.server.Mode)
	if q.source == sourceSidecars {
		return p, nil
	}

	if p.isComplete() {
		// Only a current sidecar says whether the group of that name in Kafka is the same one.
		if _, oldest := p.ages(); oldest <= clockSkew || k.server.kind != currentSidecar {
			return p, nil
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, refineTimeout)
		defer cancel()
	}
	p.kafkaErr = k.addKafkaHistory(ctx, c, q, p)
	return p, nil
}

// currentPartitions returns the selected partitions that have an offset now.
func (p *undoPlan) currentPartitions(q *historyQuery) (partitions []group.Partition) {
	for _, o := range p.current.Sorted() {
		if q.topics.covers(o.Topic, o.Partition) {
			partitions = append(partitions, group.Partition{Topic: o.Topic, Index: o.Partition})
		}
	}
	return partitions
}

// isComplete reports whether the sidecars' history is enough for every partition.
func (p *undoPlan) isComplete() bool {
	coversAll := len(p.offsets) > 0 && len(p.partitionsIn(inSidecars)) == len(p.offsets)
	return coversAll && !p.local.Upstream
}

// partitionsIn returns the partitions that are in one of the states, in order.
func (p *undoPlan) partitionsIn(states ...pastState) (partitions []group.Partition) {
	for partition, past := range p.offsets {
		if slices.Contains(states, past.state) {
			partitions = append(partitions, partition)
		}
	}
	slices.SortFunc(partitions, group.Partition.Compare)
	return partitions
}

func (k *kafkaClient) addKafkaHistory(
	ctx context.Context, c *subcommand.Invocation, q *historyQuery, p *undoPlan,
) error {
	return k.readKafkaHistory(ctx, c, q, p.local, func(log *offsetslog.Log) error {
		snapshot, err := log.AsOf(ctx, p.then, p.currentPartitions(q), func(partition group.Partition) bool {
			// Through a sidecar, that name means the sidecars' own log, whose offsets are never mirrored.
			return q.selects(partition) && (partition.Topic != group.OffsetsTopic || k.server.kind == plainBroker)
		})
		if err != nil {
			return err
		}

		p.partition = log.Partition
		p.readKafka(snapshot)
		return nil
	})
}

// readKafka chooses between Kafka's offset and the sidecars' in each partition.
func (p *undoPlan) readKafka(snapshot *offsetslog.Snapshot) {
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
		if p.prefersKafka(own, theirs, isCopy[partition]) {
			p.offsets[partition] = pastOffset{theirs, inKafka}
		} else {
			p.offsets[partition] = pastOffset{own.Commit, inSidecars}
		}
	}
}

// prefersKafka decides a partition in which Kafka's history covers the time, with the commit theirs.
func (p *undoPlan) prefersKafka(own pastOffset, theirs group.Commit, isCopy bool) bool {
	switch {
	case own.isMissing():
		return true
	case rewinds(own.Commit, theirs):
		return false
	case own.state == inGap:
		return true
	case p.local.Upstream:
		return theirs.Offset == own.Offset || theirs.At.After(own.At)
	}

	isCloser := theirs.Offset != own.Offset && theirs.At.Sub(own.At) > clockSkew
	return isCloser && (!isCopy || rewinds(theirs, own.Commit))
}

// addMissingInKafka handles the partitions in which Kafka's history has no commit up to the time.
func (p *undoPlan) addMissingInKafka() {
	sidecarsHadGroup := len(p.partitionsIn(inSidecars)) > 0 && p.local.More == 0 && !p.local.Upstream
	for partition, earliest := range p.kafka.Missing {
		past := p.offsets[partition]
		neverUsedKafka := !p.kafka.Compacted && !earliest.IsZero()
		isNewPartition := sidecarsHadGroup && !past.At.IsZero() && !past.Imported
		switch {
		case past.state == inGap && neverUsedKafka:
			past.state = inSidecars
		case past.state == unrecorded && p.kafka.Compacted && !isNewPartition:
			past.state = compacted
		}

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

// withinCopyDelay reports whether Kafka, at the time copied, may have received the sidecars' commit of the time original.
func withinCopyDelay(original, copied time.Time) bool {
	delay := copied.Sub(original)
	return delay >= -clockSkew && delay <= maxCopyDelay+clockSkew
}

// backdateLateCopies resets the time of Kafka's copy of a rewound commit to the original's, or it would hide the rewind.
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

// findCopies returns the partitions whose commit in Kafka the sidecars have too. Their clock then decides its time.
func (p *undoPlan) findCopies() map[group.Partition]bool {
	isCopy := map[group.Partition]bool{}
	for _, c := range p.local.Commits {
		theirs := p.kafka.Commits[c.TopicPartition()]
		if theirs.Offset == c.Offset && theirs.At.Sub(c.At).Abs() <= clockSkew {
			isCopy[c.TopicPartition()] = true
		}
	}
	return isCopy
}

// lendTopicIDs adds the sidecars' topic ids to Kafka's commits, because older brokers store none.
func (p *undoPlan) lendTopicIDs() {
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

// ages returns how much older than the time the plan's newest and oldest offsets are.
func (p *undoPlan) ages() (newest, oldest time.Duration) {
	var all []time.Duration
	for _, past := range p.offsets {
		if past.isRestorable() {
			all = append(all, p.then.Sub(past.At))
		}
	}
	if len(all) == 0 {
		return 0, 0
	}
	return slices.Min(all), slices.Max(all)
}
