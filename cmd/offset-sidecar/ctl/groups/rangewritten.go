package groups

import (
	"context"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/timeline"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/peek"
	"github.com/twmb/franz-go/pkg/kadm"
)

// listWindowLogs returns a function that finds the log of a partition of the topics.
func (q *rangeQuery) listWindowLogs(
	ctx context.Context, topics []string,
) (func(group.Partition) (*timeline.Log, error), error) {
	placesIn := func(log *timeline.Log) (timestamps []int64, places []*int64) {
		timestamps, places = []int64{remote.LogStart, remote.LogEnd}, []*int64{&log.Start, &log.End}
		for t, place := range log.Lookups(q.Window) {
			timestamps = append(timestamps, max(0, t.UnixMilli()))
			places = append(places, place)
		}
		return timestamps, places
	}

	var lookups []remote.OffsetLookup
	timestamps, _ := placesIn(&timeline.Log{})
	for _, timestamp := range timestamps {
		lookup, err := q.client.Kafka.ListOffsets(ctx, timestamp, topics...)
		if err != nil {
			return nil, err
		}
		lookups = append(lookups, lookup)
	}

	return func(p group.Partition) (log *timeline.Log, err error) {
		log = &timeline.Log{Partition: p, Read: q.pagesOf(ctx, p)}
		_, places := placesIn(log)
		for i, place := range places {
			*place, err = lookups[i](p.Topic, p.Index)
			if err != nil {
				return nil, err
			}
		}
		return log, nil
	}, nil
}

// pagesOf returns a reader of a partition's timestamps.
func (q *rangeQuery) pagesOf(ctx context.Context, p group.Partition) func(timeline.Query) (timeline.Page, error) {
	return func(query timeline.Query) (timeline.Page, error) {
		read, err := readPage(ctx, q.client.Kafka, peek.Query{
			Topic: p.Topic, Partition: p.Index, Offset: query.Offset, Count: query.Count, SkipAborted: query.SkipAborted,
		})

		page := timeline.Page{Next: read.Next}
		for _, r := range read.Records {
			page.Records = append(page.Records, timeline.Record{Offset: r.Offset, Time: r.Time})
		}
		return page, err
	}
}

// findWritten implements --written.
func (q *rangeQuery) findWritten(ctx context.Context) (*rangeResult, error) {
	topics, err := q.writtenTopics(ctx)
	if err != nil {
		return nil, err
	}

	result := &rangeResult{}
	return result, q.eachLog(ctx, topics, result, func(log *timeline.Log) (timeline.Range, error) {
		return timeline.Written(log, q.Window), nil
	})
}

// writtenTopics describes the topics of --topic, or else those in which the group has an offset.
func (q *rangeQuery) writtenTopics(ctx context.Context) (kadm.TopicDetails, error) {
	if len(q.topics) > 0 {
		return describeSelected(ctx, q.client.Kafka, q.topics)
	}
	committed, err := offsetsOfExistingGroup(ctx, q.client.Kafka, q.group)
	if err != nil || len(committed) == 0 {
		return nil, err
	}
	return q.client.Kafka.DescribeTopics(ctx, offsets.TopicsOf(offsets.PositionsOf(q.group, committed)))
}

func readPage(ctx context.Context, k *remote.Kafka, query peek.Query) (*peek.Page, error) {
	ctx, cancel := context.WithTimeout(ctx, remote.RetryTimeout)
	defer cancel()
	query.Leaders = &k.Raw.Leaders
	return peek.Read(ctx, k.Raw, query)
}
