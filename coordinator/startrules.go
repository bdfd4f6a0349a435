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
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/panics"
	"github.com/offset-sidecar/offset-sidecar/internal/listoffsets"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A --start rule supplies an offset where an OffsetFetch response has none. Rules are applied to the finished response,
// so local and upstream offsets take precedence. If the group has local members, the position is also committed;
// otherwise "latest" would move with every rebalance. A fetch alone never creates a group.

// StartRule sets the initial position of groups in topics. Group and Topic are patterns.
type StartRule struct {
	Group, Topic string
	Position     string // as the user wrote it
	Offset       int64  // -1 to use Timestamp
	// Timestamp returns the ListOffsets timestamp: listoffsets.Earliest, listoffsets.Latest or Unix milliseconds.
	Timestamp func(now time.Time) int64
}

// startPartition is a partition that has no offset in a response and matches a rule.
type startPartition struct {
	rule  *StartRule
	group string
	lag.TopicPartition
	offset *int64 // points into the response
}

// applyStartRules wraps r.Done so that the rules fill in the response's missing offsets.
func (c *Coordinator) applyStartRules(r *Request, req *kmsg.OffsetFetchRequest) {
	done := r.Done
	term := r.Term
	r.Done = func(response kmsg.Response, err error) {
		resp, _ := response.(*kmsg.OffsetFetchResponse)
		unresolved := group.UnnamedTopics(req, c.topics)
		if err != nil || len(unresolved)+len(c.matchStartRules(req, resp)) == 0 {
			done(response, err)
			return
		}
		go func() {
			defer panics.Recover(c.failOnPanic(r))
			ctx, cancel := context.WithTimeout(context.Background(), c.config.CommitTimeout)
			defer cancel()
			_ = refreshTopics(ctx, c.topics, nil, unresolved) // on failure, such a topic has local offsets or an error
			starts := c.matchStartRules(req, resp)
			if err := c.fillStarts(ctx, term, slices.Clone(starts)); err != nil {
				c.warnings.Warn("cannot look up the --start position; clients will retry",
					"group", starts[0].group, "err", err)
				response = retryResponse(req, resp, starts)
			}
			done(response, nil)
		}()
	}
}

// fillStarts resolves the positions and commits them where needed. It must not run on the event loop. Lag exporters
// fetch every topic, so topics that the group's consumers do not subscribe to get no position.
func (c *Coordinator) fillStarts(ctx context.Context, term uint64, starts []startPartition) error {
	mustCommit := false
	c.readState(func(state *group.State) {
		starts = slices.DeleteFunc(starts, func(s startPartition) bool {
			consumers, subscribed := state.Subscribes(s.group, s.Topic)
			if consumers && subscribed {
				mustCommit = true
			}
			return consumers && !subscribed
		})
	})
	if len(starts) == 0 {
		return nil
	}
	if err := c.resolveStarts(ctx, starts); err != nil || !mustCommit {
		return err
	}
	return c.changeState(term, func(now time.Time, s *group.State) group.Effects {
		return c.commitStarts(now, s, starts)
	})
}

// retryResponse makes the affected groups' clients retry. Given no offset, they would fall back to auto.offset.reset.
func retryResponse(
	req *kmsg.OffsetFetchRequest, resp *kmsg.OffsetFetchResponse, starts []startPartition,
) kmsg.Response {
	if len(resp.Groups) == 0 {
		return api.ErrorResponse(req, kerr.CoordinatorLoadInProgress.Code)
	}
	affected := map[string]bool{}
	for _, s := range starts {
		affected[s.group] = true
	}
	for i, g := range resp.Groups {
		if affected[g.Group] {
			resp.Groups[i] = kmsg.OffsetFetchResponseGroup{
				Group:     g.Group,
				ErrorCode: kerr.CoordinatorLoadInProgress.Code,
			}
		}
	}
	return resp
}

// matchStartRules returns the partitions that have no offset, each with the first rule that matches it.
func (c *Coordinator) matchStartRules(req *kmsg.OffsetFetchRequest,
	resp *kmsg.OffsetFetchResponse) (starts []startPartition) {
	api.EachFetched(resp, func(t api.FetchedTopic, p *api.FetchedPartition) {
		if t.Name == "" {
			t.Name, _ = c.topics.TopicName(t.ID)
		}
		if p.Offset != -1 || t.GroupCode != 0 || p.ErrorCode != 0 || t.Name == "" {
			return
		}
		id := cmp.Or(t.Group, req.Group)
		matches := func(r StartRule) bool { return ownership.Matches(r.Group, id) && ownership.Matches(r.Topic, t.Name) }
		if i := slices.IndexFunc(c.config.Starts, matches); i >= 0 {
			starts = append(starts, startPartition{&c.config.Starts[i], id,
				lag.TopicPartition{Topic: t.Name, Partition: p.Partition}, &p.Offset})
		}
	})
	return starts
}

// resolveStarts fills in the offsets. Partitions that do not exist get none.
func (c *Coordinator) resolveStarts(ctx context.Context, starts []startPartition) error {
	var unknown []string
	exists := func(s startPartition) bool {
		_, partitions, _ := c.topics.Topic(s.Topic)
		return s.Partition >= 0 && s.Partition < partitions
	}
	for _, s := range starts {
		if !exists(s) {
			unknown = append(unknown, s.Topic)
		}
	}
	if err := refreshTopics(ctx, c.topics, slices.Compact(unknown), nil); err != nil {
		return err
	}
	now := time.Now()
	byTime := map[int64][]startPartition{}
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
		if at >= 0 { // the end is the fallback if no record is that new; fetching it first avoids skipping any
			if err := c.listStarts(ctx, listoffsets.Latest, starts); err != nil {
				return err
			}
		}
		if err := c.listStarts(ctx, at, starts); err != nil {
			return err
		}
	}
	return nil
}

// listStarts fills in the upstream's offsets for a timestamp. Records of open transactions count as not yet written.
func (c *Coordinator) listStarts(ctx context.Context, timestamp int64, starts []startPartition) error {
	when := map[lag.TopicPartition]int64{}
	for _, s := range starts {
		when[s.TopicPartition] = timestamp
	}
	found, err := lag.ListOffsets(ctx, c.upstream, when, lag.ReadCommitted)
	for _, s := range starts {
		offset, answered := found[s.TopicPartition]
		if !answered {
			return fmt.Errorf("list upstream offsets of %s: %w", phrase.Partition(s.Topic, s.Partition),
				cmp.Or(err, errors.New("missing from the response")))
		}
		if offset >= 0 {
			*s.offset = offset
		}
	}
	return nil
}

// commitStarts commits the positions of groups that have members. An offset committed in the meantime takes precedence.
func (c *Coordinator) commitStarts(now time.Time, state *group.State, starts []startPartition) group.Effects {
	var commits []startPartition
	for i, s := range starts {
		consumers, subscribed := state.Subscribes(s.group, s.Topic)
		isConsumed := consumers && subscribed
		if *s.offset < 0 || !isConsumed {
			continue
		}
		isLocal := c.ownership.Owner(s.group) == ownership.Owner{}
		if !isLocal || c.stateMemoryFull() {
			continue
		}

		commits = append(commits, s)
		if i == 0 || starts[i-1].group != s.group || starts[i-1].Topic != s.Topic {
			c.logger.Info("group has no committed offsets; using the --start position",
				"group", s.group, "topic", s.Topic, "at", s.rule.Position)
		}
	}
	return state.Edit(now, func(e group.Editor) {
		for _, s := range commits {
			*s.offset = e.StartAt(s.group, group.Partition{Topic: s.Topic, Index: s.Partition}, *s.offset, c.topics)
		}
	})
}
