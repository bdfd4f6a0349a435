package topic

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Timestamps of ListOffsets with another meaning.
const (
	latest        = -1
	earliest      = -2
	newestTime    = -3 // KIP-734
	earliestLocal = -4 // KIP-405
	latestTiered  = -5 // KIP-1005
	pendingUpload = -6 // KIP-1023
)

// knownSince has the first version of each.
var knownSince = map[int64]int16{latest: 0, earliest: 0, newestTime: 7, earliestLocal: 8, latestTiered: 9, pendingUpload: 11}

// searchWithin is the active sidecar's time to look through its log.
const searchWithin = 3 * time.Second

func failListOffsets(req *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse, code int16) {
	for _, t := range req.Topics {
		of := kmsg.ListOffsetsResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			of.Partitions = append(of.Partitions, kmsg.ListOffsetsResponseTopicPartition{Partition: p.Partition, ErrorCode: code, Timestamp: -1, Offset: -1, LeaderEpoch: -1})
		}
		resp.Topics = append(resp.Topics, of)
	}
}

// listOffsets is ReplicaManager.fetchOffset.
func listOffsets(a *asking, req *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
	if a.asksActive() {
		if there, ok := a.askActive(req, searchWithin).(*kmsg.ListOffsetsResponse); ok {
			*resp = *there
			return
		}
	}
	var ends [Partitions]int64
	if failListOffsets(req, resp, kerr.NotLeaderForPartition.Code); !a.log.Ends(ends[:]) {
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
			since, special := knownSince[asked.Timestamp]
			switch p.ErrorCode = check(p.Partition, asked.CurrentLeaderEpoch); {
			case named[p.Partition] > 1:
				p.ErrorCode = kerr.InvalidRequest.Code
			case asked.Timestamp < 0 && (!special || req.Version < since):
				p.ErrorCode = kerr.UnsupportedVersion.Code
			case p.ErrorCode == 0:
				a.find(p, asked.Timestamp, ends[p.Partition])
			}
		}
	}
}

// find fills in the offset for a timestamp. Records are not in the order of their times, so a search reads the partition.
func (a *asking) find(p *kmsg.ListOffsetsResponseTopicPartition, timestamp, end int64) {
	switch timestamp {
	case latest:
		p.Offset = end
	case earliest, earliestLocal:
		p.Offset = 0
	case latestTiered, pendingUpload:
	default:
		var buf [256]byte
		p.ErrorCode = a.scan(p.Partition, 0, func(r replicate.Placed) bool {
			if _, made := public(buf[:], &r); made >= timestamp && made > p.Timestamp {
				p.Offset, p.Timestamp = r.Offset, made
			}
			return timestamp == newestTime || p.Offset < 0
		})
	}
	if p.Offset >= 0 {
		p.LeaderEpoch, p.OldStyleOffsets = leaderEpoch, []int64{p.Offset}
	}
}

func failEpochs(req *kmsg.OffsetForLeaderEpochRequest, resp *kmsg.OffsetForLeaderEpochResponse, code int16) {
	for _, t := range req.Topics {
		of := kmsg.OffsetForLeaderEpochResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			of.Partitions = append(of.Partitions, kmsg.OffsetForLeaderEpochResponseTopicPartition{Partition: p.Partition, ErrorCode: code, LeaderEpoch: -1, EndOffset: -1})
		}
		resp.Topics = append(resp.Topics, of)
	}
}

// endsOfEpochs is ReplicaManager.lastOffsetForLeaderEpoch. Only the active sidecar answers: after the end of a copy that is behind,
// clients would take the log for truncated (KIP-320).
func endsOfEpochs(a *asking, req *kmsg.OffsetForLeaderEpochRequest, resp *kmsg.OffsetForLeaderEpochResponse) {
	if a.asksActive() {
		if there, ok := a.askActive(req, 0).(*kmsg.OffsetForLeaderEpochResponse); ok {
			*resp = *there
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
			if p.ErrorCode = check(p.Partition, asked.CurrentLeaderEpoch); p.ErrorCode == 0 && asked.LeaderEpoch == leaderEpoch {
				p.LeaderEpoch, p.EndOffset = leaderEpoch, ends[p.Partition]
			}
		}
	}
}
