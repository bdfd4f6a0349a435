package groups

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/internal/offsetslog"
)

const (
	// clockSkew is how far apart the clocks of the sidecars and the brokers may be.
	clockSkew = time.Second
	// maxCopyDelay is how long a commit takes to reach Kafka, with the default --mirror-every.
	maxCopyDelay = 5 * time.Second
	// refineTimeout limits the search for later commits in Kafka's history, if the sidecars have a complete plan.
	refineTimeout = 5 * time.Second
)

// undoPlan is a group's offsets at some time, from one history. A mix of two could miss a rewind.
type undoPlan struct {
	offsetslog.Snapshot
	then      time.Time
	local     *lag.CommitHistory // the source, or nil if that is Kafka's history
	partition int32              // of Kafka's offsets topic
	kafkaErr  error              // why Kafka's history could not be read, if the sidecars' is the source
	leftOut   []group.Partition  // only the other history has a commit there, or a later rewind
}

// planUndo takes the sidecars' history, unless Kafka's has commits that they lack.
func (k *kafkaClient) planUndo(
	ctx context.Context, c *subcommand.Invocation, q *historyQuery, then time.Time,
) (*undoPlan, error) {
	history, localErr := k.sidecarHistory(ctx, c, q)
	if localErr != nil && (q.source == sourceSidecars || !errors.As(localErr, new(remote.NoGroupError))) {
		return nil, localErr
	}
	if history == nil {
		plan, err := k.planFromKafka(ctx, c, q, then, nil)
		if err != nil || localErr != nil && len(plan.Commits)+len(plan.Missing) == 0 {
			return nil, errors.Join(localErr, err)
		}
		return plan, nil
	}
	local := planFromSidecars(history, q, then)
	_, oldest := local.ages()
	refinable := oldest > clockSkew && k.server.kind == currentSidecar // only that says whether the group is mirrored
	if q.source == sourceSidecars || local.isComplete() && !refinable {
		return local, nil
	}
	if local.isComplete() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, refineTimeout)
		defer cancel()
	}
	kafka, err := k.planFromKafka(ctx, c, q, then, history)
	if err != nil {
		return local.withoutKafka(err)
	}
	return choosePlan(local, kafka), nil
}

// withoutKafka returns the sidecars' plan when Kafka's history is unreadable, unless theirs ends before the time.
func (p *undoPlan) withoutKafka(err error) (*undoPlan, error) {
	if p.hasEnded() && len(p.Commits) > 0 {
		return nil, fmt.Errorf("%w\nThe sidecars' history ends before that time, so it may lack a rewind. "+
			"To use it anyway, add --source sidecars", err)
	}
	p.kafkaErr = err
	return p, nil
}

func choosePlan(sidecars, kafka *undoPlan) *undoPlan {
	kafka.backdateLateCopies(sidecars)
	if !kafka.improvesOn(sidecars) {
		for at, theirs := range kafka.Commits {
			own, found := sidecars.Commits[at]
			if !found && theirs.Offset >= 0 || found && rewinds(theirs, own, clockSkew) {
				sidecars.leftOut = append(sidecars.leftOut, at)
			}
		}
		return sidecars
	}
	kafka.learnFrom(sidecars)
	for at, theirs := range sidecars.Commits {
		if theirs.Offset >= 0 && rewinds(theirs, kafka.Commits[at], 0) {
			kafka.leftOut = append(kafka.leftOut, at)
		}
	}
	return kafka
}

// rewinds reports whether c is lower than previous, and more than margin later.
func rewinds(c, previous group.Commit, margin time.Duration) bool {
	return c.Offset < previous.Offset && c.At.Sub(previous.At) > margin
}

// withinCopyDelay reports whether Kafka, at the time copied, may have received the sidecars' commit of the time original.
func withinCopyDelay(original, copied time.Time) bool {
	delay := copied.Sub(original)
	return delay >= -clockSkew && delay <= maxCopyDelay+clockSkew
}

// backdateLateCopies resets the time of Kafka's copy of a rewound commit to the original's, or it would hide the rewind.
func (p *undoPlan) backdateLateCopies(sidecars *undoPlan) {
	for _, c := range sidecars.local.Commits {
		at := c.TopicPartition()
		if own := p.Commits[at]; own.Offset == c.Offset && withinCopyDelay(c.At, own.At) && rewinds(sidecars.Commits[at], c, 0) {
			own.At = c.At
			p.Commits[at] = own
		}
	}
}

func planFromSidecars(history *lag.CommitHistory, q *historyQuery, then time.Time) *undoPlan {
	p := &undoPlan{then: then, local: history}
	p.Commits, p.Missing = map[group.Partition]group.Commit{}, map[group.Partition]time.Time{}
	history.Filter(q.target.Topic, q.target.Partition, time.Time{})
	for _, c := range history.AsOf(then) {
		p.Commits[c.TopicPartition()] = c
	}
	for _, c := range history.Commits { // newest first
		if _, found := p.Commits[c.TopicPartition()]; !found {
			p.Missing[c.TopicPartition()] = c.At
		}
	}
	return p
}

func (k *kafkaClient) planFromKafka(
	ctx context.Context, c *subcommand.Invocation, q *historyQuery, then time.Time, local *lag.CommitHistory,
) (plan *undoPlan, err error) {
	err = k.readKafkaHistory(ctx, c, q, local, func(log *offsetslog.Log) error {
		committed, err := k.CommittedOffsets(ctx, q.group)
		if err != nil {
			return err
		}
		var current []group.Partition
		for _, o := range committed.Sorted() {
			current = append(current, group.Partition{Topic: o.Topic, Index: o.Partition})
		}
		snapshot, err := log.AsOf(ctx, then, current, func(p group.Partition) bool {
			// Through a sidecar, that name means the sidecars' own log, whose offsets are never mirrored.
			return q.selects(p) && (p.Topic != group.OffsetsTopic || k.server.kind == plainBroker)
		})
		if err == nil {
			plan = &undoPlan{Snapshot: *snapshot, then: then, partition: log.Partition}
		}
		return err
	})
	return plan, err
}

// isComplete reports whether the sidecars' history covers the time in every partition.
func (p *undoPlan) isComplete() bool {
	return len(p.Commits) > 0 && len(p.Missing) == 0 && !p.local.Upstream
}

// hasEnded reports whether Kafka keeps the group's offsets, and the sidecars have seen no commit since the time.
func (p *undoPlan) hasEnded() bool {
	return p.local.Upstream && !slices.ContainsFunc(p.local.Commits, func(c group.Commit) bool { return c.At.After(p.then) })
}

// improvesOn reports whether Kafka's plan has a commit that the sidecars lack, and lacks no partition or rewind of theirs.
func (p *undoPlan) improvesOn(sidecars *undoPlan) bool {
	if sidecars.hasEnded() || len(sidecars.Commits) == 0 && p.Compacted {
		return true
	}
	copied := map[group.Partition]bool{}
	for _, c := range sidecars.local.Commits {
		if own := p.Commits[c.TopicPartition()]; own.Offset == c.Offset && own.At.Sub(c.At).Abs() <= clockSkew {
			copied[c.TopicPartition()] = true
		}
	}
	improves := sidecars.local.Upstream
	for at, own := range p.Commits {
		_, known := sidecars.Commits[at]
		improves = improves || !known && own.Offset >= 0
	}
	for at, theirs := range sidecars.Commits {
		own, found := p.Commits[at]
		if !found && theirs.Offset < 0 { // Kafka drops tombstones
			continue
		}
		if lacksRewind := own.Offset > theirs.Offset && !own.At.After(theirs.At); !found || lacksRewind {
			return false
		}
		isLater := own.Offset != theirs.Offset && own.At.Sub(theirs.At) > clockSkew
		improves = improves || isLater && !copied[at]
	}
	return improves
}

// learnFrom adds to Kafka's plan what only the sidecars know: the topic ids, and that compaction has cost no partition.
func (p *undoPlan) learnFrom(sidecars *undoPlan) {
	ids := map[string][]byte{}
	for _, c := range slices.Backward(sidecars.local.Commits) {
		if c.TopicID != nil && !c.At.After(p.then) {
			ids[c.Topic] = c.TopicID
		}
	}
	for at, own := range p.Commits {
		if own.TopicID == nil {
			own.TopicID = ids[at.Topic]
			p.Commits[at] = own
		}
	}
	if n := len(sidecars.Commits); n > 0 && n == len(p.Commits) && sidecars.local.More == 0 && !sidecars.local.Upstream {
		p.Compacted = false
	}
}

// ages returns how much older than the time the plan's newest and oldest offsets are.
func (p *undoPlan) ages() (newest, oldest time.Duration) {
	var all []time.Duration
	for _, c := range p.Commits {
		if c.Offset >= 0 {
			all = append(all, p.then.Sub(c.At))
		}
	}
	if len(all) == 0 {
		return 0, 0
	}
	return slices.Min(all), slices.Max(all)
}
