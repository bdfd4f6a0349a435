package observe

import (
	"context"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kadm"
)

// No request returns a broker's time, but brokers stamp the records in __consumer_offsets. Without a correction, a
// healthy group would seem to have stopped as long ago as the brokers' clock is behind.

const (
	clockTolerance = 10 * time.Second

	// commitWait is how long to wait for any group's commit. Most clients commit every 5 seconds.
	commitWait         = 5500 * time.Millisecond
	commitPollInterval = 500 * time.Millisecond
)

// brokerSkew returns how far the brokers' clock is ahead of ours. It returns 0 if they agree or nothing shows otherwise.
func brokerSkew(ctx context.Context, cluster source) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, commitWait)
	defer cancel()

	topics, err := cluster.DescribeTopics(ctx, []string{group.OffsetsTopic})
	if err != nil || isStampedByOurClock(ctx, cluster, topics) {
		return 0
	}
	endOf, err := cluster.ListOffsets(ctx, remote.LogEnd, group.OffsetsTopic)
	if err != nil {
		return 0
	}
	ends := map[int32]int64{}
	for index := range topics[group.OffsetsTopic].Partitions {
		if end, err := endOf(group.OffsetsTopic, index); err == nil {
			ends[index] = end
		}
	}

	for sleepUntil(ctx, time.Now().Add(commitPollInterval)) {
		tails, _ := cluster.Tails(ctx, group.OffsetsTopic, ends, maxTailBytes)
		for _, tail := range tails {
			if len(tail.Records) == 0 || tail.Denied {
				continue
			}
			if skew := time.Until(tail.Records[0].At); skew.Abs() > clockTolerance {
				return skew
			}
			return 0
		}
	}
	return 0
}

// isStampedByOurClock reports whether the newest record in some topics has about the present time.
func isStampedByOurClock(ctx context.Context, cluster source, topics kadm.TopicDetails) bool {
	hasRecordAfter := func(d time.Duration) bool {
		for _, r := range cluster.FirstRecords(ctx, topics, time.Now().Add(d)) {
			if r.Offset >= 0 {
				return true
			}
		}
		return false
	}
	return hasRecordAfter(-clockTolerance) && !hasRecordAfter(clockTolerance)
}
