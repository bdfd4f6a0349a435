package production

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// A partition without an offset has no backlog if its log is empty. But it may get records while the group is stopped, as
// a retry topic does from the copies, and a consumer that starts at the newest record would skip those. So it gets its
// log's start as an offset.

// Uncommitted is a partition in which a group has no offset.
type Uncommitted struct {
	group.Partition
	IsEmpty  bool
	logStart int64
}

// WithRecords returns the partitions whose backlog is unknown.
func WithRecords(all []Uncommitted) (partitions []group.Partition) {
	for _, u := range all {
		if !u.IsEmpty {
			partitions = append(partitions, u.Partition)
		}
	}
	return partitions
}

// uncommittedAmong returns those of some partitions in which the group has no offset.
func (c *Client) uncommittedAmong(ctx context.Context, s *State, partitions []group.Partition) (all []Uncommitted, err error) {
	var topics []string
	for _, p := range partitions {
		if _, hasOffset := s.Offsets[p]; !hasOffset {
			all = append(all, Uncommitted{Partition: p})
			topics = append(topics, p.Topic)
		}
	}
	if len(all) == 0 {
		return nil, nil
	}

	topics = slices.Compact(topics)
	startOf, err := c.ListOffsets(ctx, remote.LogStart, topics...)
	if err != nil {
		return nil, err
	}
	endOf, err := c.ListOffsets(ctx, remote.LogEnd, topics...)
	if err != nil {
		return nil, err
	}
	for i, u := range all {
		start, startErr := startOf(u.Topic, u.Index)
		end, endErr := endOf(u.Topic, u.Index)
		if err := cmp.Or(startErr, endErr); err != nil {
			return nil, c.WrapErr("listing the offsets of "+phrase.Partition(u.Topic, u.Index), err)
		}
		all[i].logStart = start
		all[i].IsEmpty = start == end
	}
	return all, nil
}

// StartEmptyLogs gives a stopped group an offset in each empty partition without one, of its own topics and of those that a
// copy subscribes to.
//
// isWhole means that the backlog was taken from all of the group's topics. Their partitions without an offset were empty
// then, so they get one too. But the backlog lacks a topic that only the copy shows, and it is a failure if that has records.
func (c *Client) StartEmptyLogs(ctx context.Context, s *State, subscribed []string, isWhole bool) error {
	own := map[string]bool{}
	names := slices.Clone(subscribed)
	for p := range s.Offsets {
		own[p.Topic] = true
		names = append(names, p.Topic)
	}
	slices.Sort(names)
	topics, err := c.DescribeTopics(ctx, slices.Compact(names))
	if err != nil {
		return err
	}

	var partitions []group.Partition
	var unknown []string
	for _, topic := range topics.Sorted() {
		for _, p := range topic.Partitions.Sorted() {
			partitions = append(partitions, group.Partition{Topic: topic.Topic, Index: p.Partition})
		}
		if topic.Err != nil && !errors.Is(topic.Err, kerr.UnknownTopicOrPartition) && !own[topic.Topic] {
			unknown = append(unknown, topic.Topic)
		}
	}
	all, err := c.uncommittedAmong(ctx, s, partitions)
	if err != nil {
		return err
	}

	var starts kadm.Offsets
	for _, u := range all {
		if u.IsEmpty || (isWhole && own[u.Topic]) {
			starts.AddOffset(u.Topic, u.Index, u.logStart, -1)
		} else {
			unknown = append(unknown, u.Topic)
		}
	}
	if isWhole && len(unknown) > 0 {
		return s.refuseSubscribed(slices.Compact(unknown))
	}

	// A group with members is paused, which has stored these offsets, or else reads those partitions itself.
	if len(starts) == 0 || s.HasMembers() {
		return nil
	}
	return c.commitStarts(ctx, s, starts)
}

func (s *State) refuseSubscribed(topics []string) error {
	return part.Failuref(part.NoOffset, "the application subscribes to %s, in which group %s has no offset, so its backlog "+
		"there is unknown. Take the backlog again after you have selected the other topics with --topic, or given the "+
		"group a start, such as the oldest record:\n  %s", phrase.ShortList(topics, " and "), phrase.Group(s.Group),
		s.seekToEarliest(topics))
}

// commitStarts commits the starts of logs. If production has started meanwhile, that is rejected or only repeats records.
func (c *Client) commitStarts(ctx context.Context, s *State, starts kadm.Offsets) error {
	responses, err := c.CommitOffsets(ctx, c.Group, starts)
	err = cmp.Or(err, responses.Error())
	if err == nil {
		return nil
	}
	if !errors.Is(err, kerr.GroupAuthorizationFailed) && !errors.Is(err, kerr.TopicAuthorizationFailed) {
		return c.WrapErr("giving group "+phrase.Group(c.Group)+" offsets in its empty partitions", err)
	}

	var partitions []group.Partition
	for _, o := range starts.Sorted() {
		partitions = append(partitions, group.Partition{Topic: o.Topic, Index: o.Partition})
	}
	return part.Failuref(part.NoOffset, "group %s has no offset in %s, so it could skip the records that arrive there "+
		"while it is stopped, and this login may not commit one (%v). With a login that may, run:\n  %s",
		phrase.Group(c.Group), ListPartitions(partitions), err, s.seekToEarliest(topicArgs(partitions)))
}
