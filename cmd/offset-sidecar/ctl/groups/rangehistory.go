package groups

import (
	"cmp"
	"context"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsetslog"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/timeline"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
)

// windowHistory is what has been read of a group for a window.
type windowHistory struct {
	*timeline.Consumption
	// start has the offsets at the window's start.
	start      *undoPlan
	hasMembers bool
}

// readWindowHistory reads the group's commits from the window's start on.
func (q *rangeQuery) readWindowHistory(ctx context.Context) (*windowHistory, error) {
	// The members are read first, so that the history has the last commit of one that leaves meanwhile.
	members, err := offsets.Members(ctx, q.client.Kafka, q.group)
	if err != nil {
		return nil, err
	}
	plan, err := planUndo(ctx, q.invocation, q.client, &q.historyQuery, q.From)
	if err != nil {
		return nil, err
	}
	if plan.Sidecars == nil && len(plan.Offsets) == 0 && len(q.topics) == 0 {
		return nil, noKafkaHistoryError(ctx, q.client.Kafka, q.group)
	}

	usesKafka := q.source != sourceSidecars && !plan.IsPrivate
	if usesKafka && plan.Kafka == nil && timeline.HasGaps(plan.Histories, q.Window) {
		plan.kafkaErr = addKafkaHistory(ctx, q.invocation, q.client, &q.historyQuery, plan)
	}

	var read timeline.CommitsFunc
	if usesKafka && plan.kafkaErr == nil {
		read = q.kafkaCommits(ctx, plan.Sidecars)
	}
	consumption, err := timeline.ReadConsumption(plan.Histories, q.Window, read)
	if consumption == nil {
		return nil, err
	}
	plan.kafkaErr = cmp.Or(plan.kafkaErr, err)
	return &windowHistory{Consumption: consumption, start: plan, hasMembers: len(members) > 0}, nil
}

// kafkaCommits returns a reader of Kafka's commits in the selected partitions. local is the sidecars' history, or nil.
func (q *rangeQuery) kafkaCommits(ctx context.Context, local *lag.CommitHistory) timeline.CommitsFunc {
	return func(after time.Time, yield func(group.Commit)) error {
		return readKafkaHistory(ctx, q.invocation, q.client, &q.historyQuery, local, func(log *offsetslog.Log) error {
			return log.EachAfter(ctx, after, func(commit group.Commit) {
				if q.selects(commit.TopicPartition()) {
					yield(commit)
				}
			})
		})
	}
}
