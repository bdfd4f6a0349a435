package backfill

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/preflight"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// maxTailBytes limits one round of reading the first records of a topic's ranges.
const maxTailBytes = 16 << 20

// oldestRecord returns the earliest time among the first records of a topic's ranges, or zero if it can read none.
func oldestRecord(ctx context.Context, k *remote.Kafka, topic string, ranges rangefile.Ranges) (oldest time.Time) {
	starts := map[int32]int64{}
	for _, r := range slices.Backward(ranges) {
		if r.Topic == topic {
			starts[r.Partition] = r.Start
		}
	}

	// A response may have space for only some of the partitions.
	for len(starts) > 0 {
		tails, _ := k.Tails(ctx, topic, starts, maxTailBytes)
		if len(tails) == 0 {
			break
		}
		for partition, tail := range tails {
			delete(starts, partition)
			if len(tail.Records) == 0 || tail.Records[0].At.Unix() <= 0 {
				continue
			}
			if at := tail.Records[0].At; oldest.IsZero() || at.Before(oldest) {
				oldest = at
			}
		}
	}
	return oldest
}

// describeRetention says how long a topic's oldest record is safe.
func describeRetention(now time.Time, topic string, oldest time.Time, cleanups preflight.Cleanups) string {
	cleanup := cleanups[topic]
	left := oldest.Add(cleanup.Retention).Sub(now)

	var text string
	switch {
	case cleanup.Err != nil:
		text = "unknown, because the login lacks DescribeConfigs"
	case cleanup.Retention == 0:
		text = "records do not expire with age"
	case oldest.IsZero():
		text = phrase.Duration(cleanup.Retention) + "; the age of the oldest record is unknown"
	case left <= 0:
		text = "the oldest record can expire at any moment; raise retention.ms first"
	default:
		text = "the oldest record has " + phrase.Duration(left) + " left before it can expire"
	}
	if cleanup.HasSizeLimit {
		text += "; retention.bytes can delete records at any age"
	}
	return fmt.Sprintf("Retention of %s: %s.", topic, text)
}
