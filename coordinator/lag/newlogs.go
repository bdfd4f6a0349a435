package lag

import (
	"context"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/listoffsets"
)

// newLogsTimeout limits each request of StartsOfNewLogs, so that a leader that hangs does not cost the other logs.
const newLogsTimeout = 3 * time.Second

// StartsOfNewLogs returns the start of each log that is empty, or whose first record is no older than its time in Unix
// milliseconds, if that is positive. A log whose leader does not respond is left out.
func StartsOfNewLogs(
	ctx context.Context, upstream api.Requester, times map[TopicPartition]int64,
) map[TopicPartition]int64 {
	list := func(timestamps map[TopicPartition]int64) map[TopicPartition]int64 {
		ctx, cancel := context.WithTimeout(ctx, newLogsTimeout)
		defer cancel()
		found, _ := ListOffsets(ctx, upstream, timestamps, ReadCommitted)
		return found
	}
	oldest := list(withTimestamp(times, listoffsets.Earliest))

	starts := map[TopicPartition]int64{}
	withRecords := map[TopicPartition]int64{}
	for p, end := range list(withTimestamp(oldest, listoffsets.Latest)) {
		switch {
		case end >= 0 && end == oldest[p]:
			starts[p] = end
		case times[p] > 0:
			withRecords[p] = times[p]
		}
	}

	for p, firstNew := range list(withRecords) {
		if firstNew >= 0 && firstNew == oldest[p] {
			starts[p] = firstNew
		}
	}
	return starts
}

// withTimestamp returns the same partitions, each with the given timestamp.
func withTimestamp(partitions map[TopicPartition]int64, timestamp int64) map[TopicPartition]int64 {
	timestamps := make(map[TopicPartition]int64, len(partitions))
	for p := range partitions {
		timestamps[p] = timestamp
	}
	return timestamps
}
