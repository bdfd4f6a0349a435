package incidents

import (
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/listoffsets"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// resetMissing applies auto.offset.reset to the partitions without an offset. Like a real client, it asks the broker. It
// reports whether that has succeeded.
func (c *consumer) resetMissing(offsets map[int32]int64) bool {
	timestamp := int64(listoffsets.Earliest)
	if c.app.startsLatest {
		timestamp = listoffsets.Latest
	}

	req := &kmsg.ListOffsetsRequest{Version: 7, ReplicaID: -1}
	for _, p := range slices.Sorted(maps.Keys(offsets)) {
		hasOwnOffset := c.app.keepsOwnOffsets && c.app.lastProcessed(p) >= 0
		if offsets[p] < 0 && !hasOwnOffset {
			listoffsets.Add(req, c.app.topic.name, p, timestamp)
		}
	}
	if len(req.Topics) == 0 {
		return true
	}

	broker := c.newFetcher().conn
	defer broker.close()
	resp, err := call[*kmsg.ListOffsetsResponse](broker, req, requestTimeout)
	if err != nil {
		return false
	}

	listed := resp.Topics[0].Partitions
	if slices.ContainsFunc(listed, func(p kmsg.ListOffsetsResponseTopicPartition) bool { return p.ErrorCode != 0 }) {
		return false
	}
	for _, p := range listed {
		offsets[p.Partition] = p.Offset
		if c.app.startsLatest {
			c.app.noteReset(p.Partition, reset{time.Now(), p.Offset, noOffset})
		}
	}
	return true
}
