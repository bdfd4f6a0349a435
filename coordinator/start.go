package coordinator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/phrase"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Where the answer to an offset fetch has no offset, a rule may give one (--start). That is done to the finished answer, so offsets
// here and at the upstream come first. A group with members here keeps the position as a commit: otherwise "latest" would move
// with each rebalance. A mere look makes no group.

// StartRule says where groups begin in topics. Both are patterns.
type StartRule struct {
	Group, Topic string
	Position     string // as it was written
	Offset       int64  // -1: by Timestamp
	// Timestamp gives the question for ListOffsets: Earliest, Latest, or Unix ms.
	Timestamp func(now time.Time) int64
}

// start is a partition without an offset in an answer.
type start struct {
	rule  *StartRule
	group string
	topicPartition
	offset *int64 // in the answer
}

// startByRule lets the rules complete the answer to a request.
func (c *Coordinator) startByRule(r *Request, req *kmsg.OffsetFetchRequest) {
	done, term := r.Done, r.Term
	r.Done = func(response kmsg.Response, err error) {
		resp, _ := response.(*kmsg.OffsetFetchResponse)
		unnamed := group.UnnamedTopics(req, c.topics)
		if err != nil || len(unnamed)+len(c.startsIn(req, resp)) == 0 {
			done(response, err)
			return
		}
		go func() {
			ctx, cancel := context.WithTimeout(context.Background(), c.config.CommitTimeout)
			defer cancel()
			_ = refresh(ctx, c.topics, nil, unnamed) // without the upstream, such a topic has offsets here or an error
			starts := c.startsIn(req, resp)
			if err := c.fillStarts(ctx, term, slices.Clone(starts)); err != nil {
				c.warnings.Warn("a group waits for its position by --start, and its clients retry", "group", starts[0].group, "err", err)
				response = withoutStarts(req, resp, starts)
			}
			done(response, nil)
		}()
	}
}

// fillStarts does that beside the loop. Exporters of lag ask for every topic, so the topics that a group's consumers do not read
// get no position.
func (c *Coordinator) fillStarts(ctx context.Context, term uint64, starts []start) error {
	keeps := false
	c.look(func(state *group.State) {
		starts = slices.DeleteFunc(starts, func(s start) bool {
			consumers, subscribed := state.Subscribes(s.group, s.Topic)
			keeps = keeps || consumers && subscribed
			return consumers && !subscribed
		})
	})
	if len(starts) == 0 {
		return nil
	}
	if err := c.findStarts(ctx, starts); err != nil || !keeps {
		return err
	}
	return c.change(term, func(now time.Time, s *group.State) group.Effects { return c.keepStarts(now, s, starts) })
}

// withoutStarts has the clients of those groups ask again: after "no offset" they would begin elsewhere.
func withoutStarts(req *kmsg.OffsetFetchRequest, resp *kmsg.OffsetFetchResponse, starts []start) kmsg.Response {
	if len(resp.Groups) == 0 {
		return api.ErrorResponse(req, kerr.CoordinatorLoadInProgress.Code)
	}
	waits := map[string]bool{}
	for _, s := range starts {
		waits[s.group] = true
	}
	for i, g := range resp.Groups {
		if waits[g.Group] {
			resp.Groups[i] = kmsg.OffsetFetchResponseGroup{Group: g.Group, ErrorCode: kerr.CoordinatorLoadInProgress.Code}
		}
	}
	return resp
}

// startsIn finds the partitions for which a rule holds: the first that matches.
func (c *Coordinator) startsIn(req *kmsg.OffsetFetchRequest, resp *kmsg.OffsetFetchResponse) (starts []start) {
	add := func(id, topic string, partition int32, offset *int64, code int16) {
		if *offset != -1 || code != 0 || topic == "" {
			return
		}
		if i := slices.IndexFunc(c.config.Starts, func(r StartRule) bool { return mirror.Matches(r.Group, id) && mirror.Matches(r.Topic, topic) }); i >= 0 {
			starts = append(starts, start{&c.config.Starts[i], id, topicPartition{topic, partition}, offset})
		}
	}
	for _, t := range resp.Topics {
		for i, p := range t.Partitions {
			add(req.Group, t.Topic, p.Partition, &t.Partitions[i].Offset, cmp.Or(resp.ErrorCode, p.ErrorCode))
		}
	}
	for _, g := range resp.Groups {
		for _, t := range g.Topics {
			if t.Topic == "" {
				t.Topic, _ = c.topics.TopicName(t.TopicID)
			}
			for i, p := range t.Partitions {
				add(g.Group, t.Topic, p.Partition, &t.Partitions[i].Offset, cmp.Or(g.ErrorCode, p.ErrorCode))
			}
		}
	}
	return starts
}

// findStarts fills in the offsets. Partitions that do not exist get none.
func (c *Coordinator) findStarts(ctx context.Context, starts []start) error {
	var unknown []string
	exists := func(s start) bool {
		_, partitions, _ := c.topics.Topic(s.Topic)
		return s.Partition >= 0 && s.Partition < partitions
	}
	for _, s := range starts {
		if !exists(s) {
			unknown = append(unknown, s.Topic)
		}
	}
	if err := refresh(ctx, c.topics, slices.Compact(unknown), nil); err != nil {
		return err
	}
	now, byTime := time.Now(), map[int64][]start{}
	for _, s := range starts {
		switch {
		case !exists(s):
		case s.rule.Offset >= 0:
			*s.offset = s.rule.Offset
		default:
			at := s.rule.Timestamp(now)
			byTime[at] = append(byTime[at], s)
		}
	}
	for at, starts := range byTime {
		if at >= 0 { // the end stands where no record is that new; asked first, it skips none
			if err := c.listStarts(ctx, Latest, starts); err != nil {
				return err
			}
		}
		if err := c.listStarts(ctx, at, starts); err != nil {
			return err
		}
	}
	return nil
}

// listStarts fills in the offsets that the upstream has for a timestamp. An open transaction's records count as yet to come.
func (c *Coordinator) listStarts(ctx context.Context, timestamp int64, starts []start) error {
	when := map[topicPartition]int64{}
	for _, s := range starts {
		when[s.topicPartition] = timestamp
	}
	found, err := listOffsets(ctx, c.upstream, when, readCommitted)
	for _, s := range starts {
		offset, answered := found[s.topicPartition]
		if !answered {
			return fmt.Errorf("asking your Kafka for %s: %w", phrase.Partition(s.Topic, s.Partition), cmp.Or(err, errors.New("no answer")))
		}
		if offset >= 0 {
			*s.offset = offset
		}
	}
	return nil
}

// keepStarts commits the positions of groups with members. An offset that was committed meanwhile replaces the rule's.
func (c *Coordinator) keepStarts(now time.Time, state *group.State, starts []start) group.Effects {
	var kept []group.Start
	for i, s := range starts {
		if consumers, subscribed := state.Subscribes(s.group, s.Topic); *s.offset < 0 || !consumers || !subscribed || c.homeOf(s.group) != group.Here || c.isCrowded() {
			continue
		}
		kept = append(kept, group.Start{Group: s.group, Topic: s.Topic, Partition: s.Partition, Offset: s.offset})
		if i == 0 || starts[i-1].group != s.group || starts[i-1].Topic != s.Topic {
			c.logger.Info("a group without offsets begins where --start says", "group", s.group, "topic", s.Topic, "at", s.rule.Position)
		}
	}
	return state.Start(now, kept, c.topics)
}
