package topic

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Special ListOffsets timestamps.
const (
	latest        = -1
	earliest      = -2
	maxTimestamp  = -3 // KIP-734
	earliestLocal = -4 // KIP-405
	latestTiered  = -5 // KIP-1005
	pendingUpload = -6 // KIP-1023
)

// minVersionFor maps each special timestamp to the first request version that supports it.
var minVersionFor = map[int64]int16{
	latest:        0,
	earliest:      0,
	maxTimestamp:  7,
	earliestLocal: 8,
	latestTiered:  9,
	pendingUpload: 11,
}

// searchTimeout is how long the active sidecar may take to search its log.
const searchTimeout = 3 * time.Second

func failListOffsets(req *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse, code int16) {
	for _, t := range req.Topics {
		topic := kmsg.ListOffsetsResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, kmsg.ListOffsetsResponseTopicPartition{
				Partition:   p.Partition,
				ErrorCode:   code,
				Timestamp:   -1,
				Offset:      -1,
				LeaderEpoch: -1,
			})
		}
		resp.Topics = append(resp.Topics, topic)
	}
}

// listOffsets implements ReplicaManager.fetchOffset.
func listOffsets(a *call, req *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
	if a.shouldAskActive() {
		if forwarded, ok := a.askActive(req, searchTimeout).(*kmsg.ListOffsetsResponse); ok {
			*resp = *forwarded
			return
		}
	}

	// Every partition starts with an error, which stays if the log is not available.
	failListOffsets(req, resp, kerr.NotLeaderForPartition.Code)
	var ends [Partitions]int64
	if !a.log.Ends(ends[:]) {
		return
	}

	named := map[int32]int{}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			named[p.Partition]++
		}
	}

	for i, t := range req.Topics {
		for j, asked := range t.Partitions {
			p := &resp.Topics[i].Partitions[j]
			minVersion, special := minVersionFor[asked.Timestamp]
			p.ErrorCode = checkPartition(p.Partition, asked.CurrentLeaderEpoch)
			switch {
			case named[p.Partition] > 1:
				p.ErrorCode = kerr.InvalidRequest.Code
			case asked.Timestamp < 0 && (!special || req.Version < minVersion):
				p.ErrorCode = kerr.UnsupportedVersion.Code
			case p.ErrorCode == 0:
				a.findOffset(p, asked.Timestamp, ends[p.Partition])
			}
		}
	}
}

// findOffset fills in the offset for a timestamp. Records are not sorted by time, so a search scans the partition.
func (a *call) findOffset(p *kmsg.ListOffsetsResponseTopicPartition, timestamp, end int64) {
	switch timestamp {
	case latest:
		p.Offset = end
	case earliest, earliestLocal:
		p.Offset = 0
	case latestTiered, pendingUpload:
	default:
		var buf [256]byte
		p.ErrorCode = a.scan(p.Partition, 0, func(r replicate.StoredRecord) bool {
			if _, timestampMs := publicValue(buf[:], &r); timestampMs >= timestamp && timestampMs > p.Timestamp {
				p.Offset, p.Timestamp = r.Offset, timestampMs
			}
			return timestamp == maxTimestamp || p.Offset < 0
		})
	}
	if p.Offset >= 0 {
		p.LeaderEpoch, p.OldStyleOffsets = leaderEpoch, []int64{p.Offset}
	}
}

func failEpochs(req *kmsg.OffsetForLeaderEpochRequest, resp *kmsg.OffsetForLeaderEpochResponse, code int16) {
	for _, t := range req.Topics {
		topic := kmsg.OffsetForLeaderEpochResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, kmsg.OffsetForLeaderEpochResponseTopicPartition{
				Partition:   p.Partition,
				ErrorCode:   code,
				LeaderEpoch: -1,
				EndOffset:   -1,
			})
		}
		resp.Topics = append(resp.Topics, topic)
	}
}

// offsetForLeaderEpoch implements ReplicaManager.lastOffsetForLeaderEpoch. Only the active sidecar responds, because a
// lagging replica's end offset would look like log truncation to clients (KIP-320).
func offsetForLeaderEpoch(a *call, req *kmsg.OffsetForLeaderEpochRequest, resp *kmsg.OffsetForLeaderEpochResponse) {
	if a.shouldAskActive() {
		if forwarded, ok := a.askActive(req, 0).(*kmsg.OffsetForLeaderEpochResponse); ok {
			*resp = *forwarded
			return
		}
	}
	var ends [Partitions]int64
	if failEpochs(req, resp, kerr.NotLeaderForPartition.Code); a.active.Barrier() != nil || !a.log.Ends(ends[:]) {
		return
	}
	for i, t := range req.Topics {
		for j, asked := range t.Partitions {
			p := &resp.Topics[i].Partitions[j]
			p.ErrorCode = checkPartition(p.Partition, asked.CurrentLeaderEpoch)
			if p.ErrorCode == 0 && asked.LeaderEpoch == leaderEpoch {
				p.LeaderEpoch, p.EndOffset = leaderEpoch, ends[p.Partition]
			}
		}
	}
}
