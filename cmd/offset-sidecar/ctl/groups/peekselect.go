package groups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

const maxPeekPartitions = 10 // without --topic

// selectPartitions returns the partitions that 'groups peek' reads, without their records.
func (k *kafkaClient) selectPartitions(
	ctx context.Context, c *subcommand.Invocation, id string, targets selection,
) (*peekResult, error) {
	committed, err := k.CommittedOffsets(ctx, id)
	if err != nil {
		return nil, err
	}
	if len(committed.Sorted()) == 0 {
		if _, err := k.findGroup(ctx, id); err != nil && len(targets) == 0 {
			return nil, err
		} else if err != nil {
			phrase.Fprintf(c.Stderr, "warning: %v\n", err)
		}
	}
	r := k.optionalReport(ctx, c, id)
	names := topicsToPeek(targets, committed, r)
	if len(names) == 0 {
		return nil, fmt.Errorf("group %s has no committed offsets; name its topic with --topic", phrase.Group(id))
	}
	topics, err := k.DescribeTopics(ctx, names)
	if err != nil {
		return nil, err
	}
	for _, t := range targets {
		if err := k.checkTarget(ctx, t, topics[t.Topic]); err != nil {
			return nil, err
		}
	}
	result := &peekResult{Group: id, Partitions: []*peekedPartition{}}
	for _, name := range names {
		if err := topics[name].Err; err != nil {
			phrase.Fprintf(c.Stderr, "warning: topic %s: %v\n", name, err)
		}
		for index := range int32(len(topics[name].Partitions)) {
			if !targets.covers(name, index) {
				continue
			}
			p := &peekedPartition{Committed: -1}
			if o, exists := committed.Lookup(name, index); exists {
				p.Committed = o.At
			}
			p.Topic, p.Partition = name, index
			p.assess(r)
			result.Partitions = append(result.Partitions, p)
		}
	}
	if len(targets) == 0 && !c.Bool("all-topics") {
		err = k.keepSuspects(ctx, result)
	}
	return result, err
}

// checkTarget returns an error if the topic or partition of a --topic does not exist, or could not be described.
func (k *kafkaClient) checkTarget(ctx context.Context, t group.Target, topic kadm.TopicDetail) error {
	switch {
	case topic.Err != nil && !errors.Is(topic.Err, kerr.UnknownTopicOrPartition):
		return k.WrapErr("describing topic "+t.Topic, topic.Err)
	case topic.Err != nil || int(t.Partition) >= len(topic.Partitions):
		return k.notFoundError(ctx, t.Topic, t.Partition, topic)
	}
	return nil
}

// topicsToPeek returns the topics of the targets, or else those of the group.
func topicsToPeek(targets selection, committed kadm.OffsetResponses, r *report.Report) []string {
	if len(targets) > 0 {
		return targets.topics()
	}

	names := slices.Collect(maps.Keys(committed))
	for _, m := range r.Members {
		names = append(names, m.Topics...)
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// assess sets Status if the partition is paused or not advancing, and stuckFor if it is known for how long.
func (p *peekedPartition) assess(r *report.Report) {
	if i := slices.IndexFunc(r.Stuck, func(s lag.Stuck) bool {
		return s.Topic == p.Topic && s.Partition == p.Partition && s.Offset == p.Committed &&
			(s.Cause != lag.LastRecord || s.LostOwners > 0)
	}); i >= 0 {
		p.Status, p.stuckFor = "waiting", r.Now.Sub(r.Stuck[i].Since) // perhaps only for the next automatic commit
	}
	for _, o := range r.Offsets {
		if o.Topic != p.Topic || o.Partition != p.Partition {
			continue
		}
		if o.Offset == p.Committed && o.Offset >= 0 {
			p.nothingUntil = o.NothingUntil
		}
		if o.Status == "stalled" || o.Status == "uncommitted" {
			p.Status = o.Status
		}
	}
	if r.Control != nil && r.Control.Pauses.Has(group.Partition{Topic: p.Topic, Index: p.Partition}) {
		p.Status = "paused"
	}
}

// keepSuspects keeps the partitions that have a Status, or else those with lag. Those stuck longest come first.
func (k *kafkaClient) keepSuspects(ctx context.Context, result *peekResult) error {
	all, topics := result.Partitions, []string(nil)
	if len(all) == 0 {
		return fmt.Errorf("none of the topics of group %s can be read", phrase.Group(result.Group))
	}
	for _, p := range all {
		topics = append(topics, p.Topic)
	}
	topics = slices.Compact(topics)
	startOf, err := k.ListOffsets(ctx, remote.LogStart, topics...)
	if err != nil {
		return err
	}
	endOf, err := k.ListOffsets(ctx, remote.LogEnd, topics...)
	if err != nil {
		return err
	}
	slices.SortStableFunc(all, func(a, b *peekedPartition) int { return cmp.Compare(b.stuckFor, a.stuckFor) })
	hasLag := func(p *peekedPartition) bool {
		end, err := endOf(p.Topic, p.Partition)
		start, _ := startOf(p.Topic, p.Partition)
		invalid := err != nil || p.Committed > end // reading it reports the error
		return invalid || lag.Unread(p.Committed, max(start, p.nothingUntil), end) > 0
	}
	// A paused partition is shown even if it has no lag, but never instead of one that does.
	all = slices.Concat(slices.DeleteFunc(slices.Clone(all), func(p *peekedPartition) bool { return !hasLag(p) }),
		slices.DeleteFunc(slices.Clone(all), hasLag))
	hasSuspects := slices.ContainsFunc(all, func(p *peekedPartition) bool { return p.Status != "" && hasLag(p) })
	result.Partitions = []*peekedPartition{}
	for _, p := range all {
		selected := hasLag(p) && (p.Status != "" || !hasSuspects) || p.Status == "paused"
		if selected && len(result.Partitions) < maxPeekPartitions {
			result.Partitions = append(result.Partitions, p)
		} else if hasLag(p) {
			result.Omitted = append(result.Omitted, p.topicFlag())
		}
	}
	return nil
}
