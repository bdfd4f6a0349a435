package groups

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsetslog"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/twmb/franz-go/pkg/kadm"
)

const (
	clockSkew = lag.ClockSkew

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

	// current has the offsets that the undo would replace.
	current kadm.OffsetResponses
	// lastDeletion is when any of the group's offsets was last deleted, according to either history.
	lastDeletion time.Time

	// server is what the command is connected to.
	server *sidecars.Server
	// local is the sidecars' history, or nil if that is not used.
	local *lag.CommitHistory
	// isPrivate is set if the group's offsets are not in Kafka.
	isPrivate bool

	// kafka is Kafka's history, from offsetsPartition of its offsets topic. It is empty if that was not read.
	kafka            offsetslog.Snapshot
	offsetsPartition int32
	// kafkaErr is why Kafka's history could not be read. It is set only if the plan can do with local instead.
	kafkaErr error
}

// pastOffset is what is known about one partition at the plan's time. Its Commit is the last one up to then. In the
// states unrecorded and compacted, it is the earliest one afterward, if any.
type pastOffset struct {
	group.Commit
	state pastState
}

type pastState int

const (
	unrecorded     pastState = iota // no history has an entry up to that time
	compacted                       // likewise, but Kafka may have removed one
	inGap                           // the sidecars have an entry, but the group may have been reset in Kafka after it
	inSidecars                      // the sidecars' history has the offset or its deletion
	inKafka                         // Kafka's has
	inDeletedTopic                  // Kafka's has, but the topic may have been recreated since
)

func (o pastOffset) isMissing() bool    { return o.state == unrecorded || o.state == compacted }
func (o pastOffset) isKnown() bool      { return o.state == inSidecars || o.state == inKafka }
func (o pastOffset) isRestorable() bool { return o.isKnown() && o.Offset >= 0 }

// planUndo reads the sidecars' history, and Kafka's if that can add anything.
func planUndo(
	ctx context.Context, c *subcommand.Invocation, client *sidecars.Client, q *historyQuery, then time.Time,
) (*undoPlan, error) {
	// The current offsets are read first, so that a running consumer's latest commit is also in the history.
	current, currentErr := client.Kafka.CommittedOffsets(ctx, q.group)
	server, err := client.Identify(ctx, q.group)
	if err != nil {
		return nil, err
	}
	local, localErr := sidecarHistory(ctx, client, q)
	if localErr != nil && !q.fallsBackToKafka(localErr) {
		return nil, localErr
	}
	if currentErr != nil {
		return nil, errors.Join(localErr, currentErr)
	}

	p := &undoPlan{then: then, offsets: map[group.Partition]pastOffset{}, current: current, server: server, local: local}
	if local == nil {
		err := addKafkaHistory(ctx, c, client, q, p)

		// That the sidecars do not know the group is an error only if Kafka has nothing either.
		if err != nil || len(p.offsets) == 0 {
			err = errors.Join(localErr, err)
		}
		return p, err
	}

	// A partition that the history lacks must be reported, not overlooked.
	for _, partition := range p.currentPartitions(q) {
		p.offsets[partition] = pastOffset{state: unrecorded}
	}
	local.Filter(time.Time{}, q.topics...)
	p.readSidecars(p.server.Mode)
	if q.source == sourceSidecars {
		return p, nil
	}

	// Kafka can only make a complete plan more exact, which is not worth a long wait.
	if p.isComplete() {
		_, oldest := p.ages()
		isExact := oldest <= clockSkew

		// Only a sidecar's view says whether the group of that name in Kafka is the same one.
		if isExact || p.server.Kind != sidecars.Sidecar {
			return p, nil
		}

		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, refineTimeout)
		defer cancel()
	}
	p.kafkaErr = addKafkaHistory(ctx, c, client, q, p)
	return p, nil
}

// useSidecars decides a partition in favour of the sidecars' entry, even if a gap follows it.
func (p *undoPlan) useSidecars(partition group.Partition) {
	p.offsets[partition] = pastOffset{Commit: p.offsets[partition].Commit, state: inSidecars}
}

// useKafka decides a partition in favour of Kafka's commit.
func (p *undoPlan) useKafka(partition group.Partition) {
	p.offsets[partition] = pastOffset{Commit: p.kafka.Commits[partition], state: inKafka}
}

// currentPartitions returns the selected partitions that have an offset now.
func (p *undoPlan) currentPartitions(q *historyQuery) (partitions []group.Partition) {
	isSelected := q.topics.matcher()
	for _, o := range p.current.Sorted() {
		if partition := (group.Partition{Topic: o.Topic, Index: o.Partition}); isSelected(partition) {
			partitions = append(partitions, partition)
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

// addKafkaHistory reads Kafka's history and merges it into the plan.
func addKafkaHistory(
	ctx context.Context, c *subcommand.Invocation, client *sidecars.Client, q *historyQuery, p *undoPlan,
) error {
	isSelected := q.topics.matcher()
	isWanted := func(partition group.Partition) bool {
		// Through a sidecar, that name means the sidecars' own log, whose offsets are never mirrored.
		isSidecarsLog := partition.Topic == group.OffsetsTopic && p.server.Kind != sidecars.Broker
		return isSelected(partition) && !isSidecarsLog
	}

	return readKafkaHistory(ctx, c, client, q, p.local, func(log *offsetslog.Log) error {
		clock := newBrokerClock(p.local, p.then)
		snapshot, err := log.AsOf(ctx, p.then, p.currentPartitions(q), isWanted, clock.check)
		if err != nil {
			return err
		}

		p.offsetsPartition = log.Partition
		p.readKafka(snapshot, clock)
		return nil
	})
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
