package observe

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsetslog"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/twmb/franz-go/pkg/kadm"
)

// source is the cluster that is observed. The exported methods are those of [remote.Kafka].
type source interface {
	ListOffsets(ctx context.Context, timestamp int64, topics ...string) (remote.OffsetLookup, error)
	DescribeTopics(ctx context.Context, names []string) (kadm.TopicDetails, error)
	FirstRecords(ctx context.Context, topics kadm.TopicDetails, at time.Time) map[group.Partition]remote.Record
	Tails(ctx context.Context, topic string, from map[int32]int64, maxBytes int) (map[int32]remote.Tail, int)

	// readGroups returns a result for each group, sorted by name. They are invalid if ctx is done.
	readGroups(ctx context.Context, listed kadm.ListedGroups, read groupReader) []Result
	readHistory(ctx context.Context, r *report.Report, topics kadm.TopicDetails) (*offsetslog.Timeline, error)
}

// groupReader is report.FromBroker or report.MembersFromBroker.
type groupReader func(ctx context.Context, broker api.Upstream, id string) (*report.Report, error)

// Result is the report on a group, which is incomplete if Err is set.
type Result struct {
	*report.Report
	Err error
}

// kafkaSource is the source for a real cluster.
type kafkaSource struct{ *remote.Kafka }

func (k kafkaSource) readGroups(ctx context.Context, listed kadm.ListedGroups, read groupReader) []Result {
	ids := listed.Groups()
	results := make([]Result, len(ids))
	_ = k.ReadGroups(ctx, listed, func(int, int) {}, func(i int, coordinator api.Upstream) {
		r, err := read(ctx, coordinator, ids[i])
		if err != nil {
			err = k.DescribeError(ids[i], err)
		}
		results[i] = Result{Report: r, Err: err}
	})
	return results
}

func (k kafkaSource) readHistory(
	ctx context.Context, r *report.Report, topics kadm.TopicDetails,
) (*offsetslog.Timeline, error) {
	log, err := offsetslog.Open(ctx, k.Raw, r.Group)
	if err != nil {
		return nil, err
	}

	names := offsetslog.TopicNames{}
	for name, topic := range topics {
		names[topic.ID] = name
	}
	return log.Recent(ctx, laggingPartitions(r), names)
}

func partitionOf(o *group.OffsetDescription) group.Partition {
	return group.Partition{Topic: o.Topic, Index: o.Partition}
}

// laggingPartitions returns the partitions in which a group is known to have lag.
func laggingPartitions(r *report.Report) (lagging []group.Partition) {
	for _, o := range r.Offsets {
		if o.Lag != nil && *o.Lag > 0 {
			lagging = append(lagging, partitionOf(&o))
		}
	}
	return lagging
}

func hasCommitted(r *report.Report) bool {
	return slices.ContainsFunc(r.Offsets, func(o group.OffsetDescription) bool { return o.Offset >= 0 })
}

// topicsOf returns the topics of the reports' offsets.
func topicsOf(reports ...*report.Report) []string {
	topics := map[string]bool{}
	for _, r := range reports {
		for _, o := range r.Offsets {
			topics[o.Topic] = true
		}
	}
	return slices.Sorted(maps.Keys(topics))
}

// sleepUntil waits for a time, and reports false if ctx is done first.
func sleepUntil(ctx context.Context, then time.Time) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(time.Until(then)):
		return ctx.Err() == nil
	}
}
