package production

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func partitionOf(r rangefile.Range) group.Partition {
	return group.Partition{Topic: r.Topic, Index: r.Partition}
}

// Backlog returns the offsets from the group's up to the last stable ones, in the selected partitions. Without a
// selection, that is in all of the group's topics. It fails if one of those partitions has records and no offset.
func (c *Client) Backlog(ctx context.Context, s *State, selected []group.Target) (rangefile.Ranges, error) {
	partitions, err := c.partitions(ctx, s, selected)
	if err != nil {
		return nil, err
	}
	if len(partitions) == 0 {
		return nil, fmt.Errorf("group %s has no offsets at %s; check its name. If its offsets are private, "+
			"set --bootstrap to one of its sidecars", phrase.Group(c.Group), c.Label)
	}
	uncommitted, err := c.uncommittedAmong(ctx, s, partitionsOf(partitions))
	if err != nil {
		return nil, err
	}
	if lacking := WithRecords(uncommitted); len(lacking) > 0 {
		return nil, fmt.Errorf("group %s has no offset in %s, so its backlog there is unknown. Leave that out with "+
			"--topic, or stop the group and give it a start, such as the oldest record:\n  %s",
			phrase.Group(c.Group), ListPartitions(lacking), s.seekToEarliest(topicArgs(lacking)))
	}

	partitions = slices.DeleteFunc(partitions, func(r rangefile.Range) bool {
		_, hasOffset := s.Offsets[partitionOf(r)]
		return !hasOffset
	})
	var topics []string
	for _, r := range partitions {
		topics = append(topics, r.Topic)
	}
	endOf, err := c.ListOffsets(ctx, remote.LastStable, slices.Compact(topics)...)
	if err != nil {
		return nil, err
	}
	for i, r := range partitions {
		partitions[i].Start = s.Offsets[partitionOf(r)]
		partitions[i].Stop, err = endOf(r.Topic, r.Partition)
		if err != nil {
			return nil, c.WrapErr("listing the offsets of "+phrase.Partition(r.Topic, r.Partition), err)
		}
	}
	return partitions.Spans(), nil
}

// Uncommitted returns the partitions of the group's topics in which it has no offset.
func (c *Client) Uncommitted(ctx context.Context, s *State) ([]Uncommitted, error) {
	ranges, err := c.partitions(ctx, s, nil)
	if err != nil {
		return nil, err
	}
	return c.uncommittedAmong(ctx, s, partitionsOf(ranges))
}

func partitionsOf(ranges rangefile.Ranges) (partitions []group.Partition) {
	for _, r := range ranges {
		partitions = append(partitions, partitionOf(r))
	}
	return partitions
}

// ListPartitions names the first few partitions for a message.
func ListPartitions(partitions []group.Partition) string {
	var names []string
	for _, p := range partitions {
		names = append(names, phrase.Partition(p.Topic, p.Index))
	}
	return phrase.ShortList(names, " and ")
}

// partitions returns an empty range for each selected partition, in order.
func (c *Client) partitions(ctx context.Context, s *State, selected []group.Target) (all rangefile.Ranges, err error) {
	targets := selected
	if len(selected) == 0 {
		if targets, err = c.ownTopics(ctx, s); err != nil || len(targets) == 0 {
			return nil, err
		}
	}
	names := map[string]bool{}
	for _, target := range targets {
		names[target.Topic] = true
	}
	topics, err := c.DescribeTopics(ctx, slices.Sorted(maps.Keys(names)))
	if err != nil {
		return nil, err
	}

	for _, target := range targets {
		topic := topics[target.Topic]
		isGone := errors.Is(topic.Err, kerr.UnknownTopicOrPartition)
		switch {
		case isGone && len(selected) == 0:
			// A group can outlast one of its topics.
		case isGone:
			return nil, fmt.Errorf("--topic: %s does not exist at %s", phrase.Escape(target.Topic), c.Label)
		case errors.Is(topic.Err, kerr.TopicAuthorizationFailed) && len(selected) == 0:
			return nil, fmt.Errorf("group %s reads a topic that this login may not describe; grant it Describe on all of "+
				"the group's topics, or name the others with --topic", phrase.Group(c.Group))
		case topic.Err != nil:
			return nil, c.WrapErr("describing topic "+target.Topic, topic.Err)
		case int(target.Partition) >= len(topic.Partitions):
			return nil, fmt.Errorf("--topic: %s has no partition %d", target.Topic, target.Partition)
		}
		all = append(all, selectPartitions(topic, target)...)
	}

	slices.SortFunc(all, func(a, b rangefile.Range) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return slices.Compact(all), nil
}

func selectPartitions(topic kadm.TopicDetail, target group.Target) (selected rangefile.Ranges) {
	for index := range topic.Partitions {
		if target.Partition == group.AllPartitions || target.Partition == index {
			selected = append(selected, rangefile.Range{Topic: topic.Topic, TopicID: rangefile.TopicID(topic.ID), Partition: index})
		}
	}
	return selected
}

// ownTopics returns the topics in which the group has an offset, or to which one of its consumers subscribes.
func (c *Client) ownTopics(ctx context.Context, s *State) (targets []group.Target, err error) {
	var names []string
	if len(s.Consumers) > 0 {
		if names, err = c.subscriptions(ctx); err != nil {
			return nil, c.DescribeError(c.Group, err)
		}
	}
	for p := range s.Offsets {
		names = append(names, p.Topic)
	}

	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		targets = append(targets, group.Target{Topic: name, Partition: group.AllPartitions})
	}
	return targets, nil
}

// subscriptions returns the topics of the group's members, with repetitions. Kafka hides those of a classic group during a
// rebalance.
func (c *Client) subscriptions(ctx context.Context) (topics []string, err error) {
	classic, err := lookup.DescribeClassic(ctx, c.Raw, c.Group, false)
	if err != nil {
		return nil, err
	}
	for _, m := range classic.Members {
		var subscription kmsg.ConsumerMemberMetadata
		if classic.ProtocolType == "consumer" && subscription.ReadFrom(m.ProtocolMetadata) == nil {
			topics = append(topics, subscription.Topics...)
		}
	}
	if len(classic.Members) > 0 {
		return topics, nil
	}

	response, err := c.Raw.Request(ctx, &kmsg.ConsumerGroupDescribeRequest{Groups: []string{c.Group}})
	if err != nil {
		return nil, err
	}
	for _, g := range response.(*kmsg.ConsumerGroupDescribeResponse).Groups {
		for _, m := range g.Members {
			topics = append(topics, m.SubscribedTopics...)

			// Only the assignment shows what a pattern matches.
			for _, assigned := range m.TargetAssignment.TopicPartitions {
				topics = append(topics, assigned.Topic)
			}
		}
	}
	return topics, nil
}

// Remaining returns the spans of a file from the group's offsets on. It fails unless they contain those offsets.
func (s *State) Remaining(file rangefile.File) (rangefile.Ranges, error) {
	spans := file.Ranges.Spans()
	rest := slices.Clone(spans)
	for i, r := range spans {
		offset, hasOffset := s.Offsets[partitionOf(r)]

		// Only a backlog's end is known to have been reached by processing it.
		isFinished := offset == r.Stop && file.Origin.IsBacklog()
		if !hasOffset || offset < r.Start || (offset >= r.Stop && !isFinished) {
			return nil, s.refuseFile(file, r)
		}
		rest[i].Start = offset
	}
	return rest.Spans(), nil
}

// refuseFile returns the error for a file with a span that does not contain the group's offset.
func (s *State) refuseFile(file rangefile.File, span rangefile.Range) error {
	problem := fmt.Sprintf("%s, but the range file has offsets %d to %d, and a backfill by key starts at the group's offsets",
		s.describeOffset(span), span.Start, span.Stop-1)
	passed := slices.DeleteFunc(file.Ranges.Spans(), func(r rangefile.Range) bool { return !s.isPast(r) })
	if file.Origin.IsBacklog() || !s.isPast(span) {
		return fmt.Errorf("%s. Replace the file with --group %s, which takes the present backlog",
			problem, phrase.ShellQuote(s.Group))
	}

	if file.Origin == rangefile.FromSeek {
		problem += ". 'groups seek --save' has moved the group past these records, so it would skip them"
	}
	return fmt.Errorf("%s.\nTo process the file by key, %s\nThen repeat this command", problem, s.seekTo(passed))
}
