package coordinator

import (
	"context"
	"time"
	"uuid"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/panics"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A paused partition without an offset is not resumed. The sidecars give it one where no operator has to choose: the
// position of a --start rule, or the start of a log that has no record from before the pause. The latter covers an
// empty partition, and one that was added meanwhile.

// pausedStarts is the state of that search. It belongs to the event loop.
type pausedStarts struct {
	isRunning bool
	nextAt    time.Time
}

// startPausedPartitions begins a search if one is due.
func (c *Coordinator) startPausedPartitions(now time.Time) {
	search := &c.activation.pausedStarts
	if search.isRunning || now.Before(search.nextAt) {
		return
	}
	search.nextAt = now.Add(group.StartSearchInterval)

	groups := c.state.UnstartedPartitions()
	if len(groups) == 0 {
		return
	}
	search.isRunning = true
	term := c.activation.term
	go func() {
		defer c.post(func() { search.isRunning = false })
		defer panics.Recover(func(cause error) {
			c.logger.Error("internal error; paused partitions get no offset", "err", cause)
		})

		for id, partitions := range groups {
			c.startPaused(term, id, partitions)
		}
	}()
}

// startPaused is the search in one group. Whatever fails is left to the next one.
func (c *Coordinator) startPaused(term uint64, id string, partitions []group.Unstarted) {
	ctx, cancel := context.WithTimeout(context.Background(), c.config.CommitTimeout)
	defer cancel()

	var starts []group.Target
	pausedAt := map[group.Partition]int64{}
	fetched := c.fetchAsConsumer(ctx, term, id, partitions)
	for _, p := range partitions {
		offset, isFetched := fetched[p.Partition]
		switch {
		case isFetched && offset >= 0:
			starts = append(starts, group.Target{Topic: p.Topic, Partition: p.Index, Offset: offset})
		case isFetched:
			pausedAt[p.Partition] = p.PausedAt.UnixMilli()
		}
	}

	for p, start := range lag.FindStarts(ctx, c.upstream, pausedAt, group.Beginnings{}) {
		starts = append(starts, group.Target{Topic: p.Topic, Partition: p.Index, Offset: start})
	}
	if len(starts) == 0 {
		return
	}
	_ = c.changeState(term, func(now time.Time, s *group.State) group.Effects {
		isLocal := c.ownership.Owner(id) == ownership.Owner{}
		return s.Edit(now, func(e group.Editor) {
			if isLocal && !c.stateMemoryFull() {
				e.StartPaused(id, starts, c.topics)
			}
		})
	})
}

// fetchAsConsumer returns the offsets that a consumer would get, with -1 for none. So the --start rules apply, and only
// where the upstream cluster has no offset either. A partition with an error is left out.
func (c *Coordinator) fetchAsConsumer(
	ctx context.Context, term uint64, id string, partitions []group.Unstarted,
) map[group.Partition]int64 {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Version = 7
	req.Group = id
	for _, p := range partitions {
		if n := len(req.Topics); n == 0 || req.Topics[n-1].Topic != p.Topic {
			req.Topics = append(req.Topics, kmsg.OffsetFetchRequestTopic{Topic: p.Topic})
		}
		topic := &req.Topics[len(req.Topics)-1]
		topic.Partitions = append(topic.Partitions, p.Index)
	}

	responses := make(chan kmsg.Response, 1)
	c.Submit(&Request{
		Body:   req,
		Client: group.Client{Session: group.Session(uuid.NewV4())},
		Term:   term,
		Done:   func(response kmsg.Response, _ error) { responses <- response },
	})

	offsets := map[group.Partition]int64{}
	select {
	case response := <-responses:
		if resp, ok := response.(*kmsg.OffsetFetchResponse); ok {
			api.EachFetched(resp, func(t api.FetchedTopic, p *api.FetchedPartition) {
				if t.GroupCode == 0 && p.ErrorCode == 0 {
					offsets[group.Partition{Topic: t.Name, Index: p.Partition}] = p.Offset
				}
			})
		}
	case <-ctx.Done():
	}
	return offsets
}
