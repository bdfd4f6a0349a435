package lab

import (
	"hash/crc32"
	"slices"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/internal/listoffsets"
	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// redpandaLog is __consumer_offsets as Redpanda would have written it, for the commits that have passed through the
// stand-in. It replaces Kafka's in responses. It has no deletions, records members only when they are assigned
// partitions, and is compacted on request.
type redpandaLog struct {
	mu         sync.Mutex
	partitions int32                      // known from the first Metadata response that has the topic
	entries    []redpandaEntry            // of all partitions
	pending    map[string][]redpandaEntry // by transactional id
}

// redpandaEntry takes up one offset in its group's partition.
type redpandaEntry struct {
	group  string
	millis int64
	record *kmsg.Record // nil if compacted, and for the batches around a transaction, which Fetch never returns
}

func commitEntry(id, topic string, partition int32, offset int64) redpandaEntry {
	key := kmsg.OffsetCommitKey{Version: 1, Group: id, Topic: topic, Partition: partition}
	value := kmsg.OffsetCommitValue{Version: 3, Offset: offset, LeaderEpoch: -1}
	return redpandaEntry{group: id, record: &kmsg.Record{Key: key.AppendTo(nil), Value: value.AppendTo(nil)}}
}

// membersEntry returns a group's record after its leader's SyncGroup. Unlike in Kafka, each member has a version.
func membersEntry(req *kmsg.SyncGroupRequest) redpandaEntry {
	const version, countBytes = 3, 4
	key := kmsg.GroupMetadataKey{Version: 2, Group: req.Group}
	metadata := kmsg.GroupMetadataValue{Version: version, ProtocolType: "consumer", Generation: req.Generation}
	empty := metadata.AppendTo(nil)

	value := kbin.AppendArrayLen(empty[:len(empty)-countBytes], len(req.GroupAssignment))
	for _, m := range req.GroupAssignment {
		metadata.Members = []kmsg.GroupMetadataValueMember{{MemberID: m.MemberID, Assignment: m.MemberAssignment}}
		value = kbin.AppendInt16(value, version)
		value = append(value, metadata.AppendTo(nil)[len(empty):]...)
	}
	return redpandaEntry{group: req.Group, record: &kmsg.Record{Key: key.AppendTo(nil), Value: value}}
}

// CompactOffsets removes all but the last record of each key from the offsets topic, as after a change of leader.
func (r *Redpanda) CompactOffsets() {
	r.log.mu.Lock()
	defer r.log.mu.Unlock()

	seen := map[string]bool{}
	for i, entry := range slices.Backward(r.log.entries) {
		if entry.record == nil {
			continue
		}
		if seen[string(entry.record.Key)] {
			r.log.entries[i].record = nil
		}
		seen[string(entry.record.Key)] = true
	}
}

// observe records a commit, or replaces what a response says about the offsets topic.
func (l *redpandaLog) observe(e *Exchange) error {
	switch e.Key {
	case kmsg.Metadata, kmsg.ListOffsets, kmsg.Fetch, kmsg.OffsetCommit, kmsg.TxnOffsetCommit, kmsg.EndTxn, kmsg.SyncGroup:
	default:
		return nil
	}
	request, err := e.DecodeRequest()
	if err != nil {
		return err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	return e.EditResponse(func(response kmsg.Response) {
		switch resp := response.(type) {
		case *kmsg.MetadataResponse:
			for _, t := range resp.Topics {
				if *t.Topic == group.OffsetsTopic {
					l.partitions = int32(len(t.Partitions))
				}
			}
		case *kmsg.ListOffsetsResponse:
			l.listOffsets(request.(*kmsg.ListOffsetsRequest), resp)
		case *kmsg.FetchResponse:
			l.fetch(request.(*kmsg.FetchRequest), resp)
		case *kmsg.EndTxnResponse:
			if resp.ErrorCode == 0 {
				l.endTransaction(request.(*kmsg.EndTxnRequest))
			}
		default:
			if api.FirstError(resp) == 0 {
				l.commit(request)
			}
		}
	})
}

func (l *redpandaLog) commit(request kmsg.Request) {
	switch req := request.(type) {
	case *kmsg.SyncGroupRequest:
		if len(req.GroupAssignment) > 0 {
			l.append(membersEntry(req))
		}
	case *kmsg.OffsetCommitRequest:
		for _, t := range req.Topics {
			for _, p := range t.Partitions {
				l.append(commitEntry(req.Group, t.Topic, p.Partition, p.Offset))
			}
		}
	case *kmsg.TxnOffsetCommitRequest:
		l.append(redpandaEntry{group: req.Group})
		for _, t := range req.Topics {
			for _, p := range t.Partitions {
				entry := commitEntry(req.Group, t.Topic, p.Partition, p.Offset)
				l.pending[req.TransactionalID] = append(l.pending[req.TransactionalID], entry)
			}
		}
	}
}

// endTransaction writes a committed transaction's offsets as plain records, and then a hidden batch.
func (l *redpandaLog) endTransaction(req *kmsg.EndTxnRequest) {
	entries := l.pending[req.TransactionalID]
	if len(entries) == 0 {
		return
	}
	delete(l.pending, req.TransactionalID)

	if req.Commit {
		l.append(entries...)
	}
	l.append(redpandaEntry{group: entries[0].group})
}

func (l *redpandaLog) append(entries ...redpandaEntry) {
	for _, entry := range entries {
		entry.millis = time.Now().UnixMilli()
		l.entries = append(l.entries, entry)
	}
}

// partition returns a partition's entries, indexed by offset.
func (l *redpandaLog) partition(index int32) []redpandaEntry {
	return slices.DeleteFunc(slices.Clone(l.entries), func(e redpandaEntry) bool {
		return lookup.RedpandaPartition(e.group, l.partitions) != index
	})
}

func (l *redpandaLog) listOffsets(req *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
	if len(req.Topics) != 1 || req.Topics[0].Topic != group.OffsetsTopic {
		return
	}

	topic := kmsg.ListOffsetsResponseTopic{Topic: group.OffsetsTopic}
	for _, wanted := range req.Topics[0].Partitions {
		entries := l.partition(wanted.Partition)
		p := kmsg.NewListOffsetsResponseTopicPartition()
		p.Partition = wanted.Partition
		switch wanted.Timestamp {
		case listoffsets.Earliest:
			p.Offset = 0
		case listoffsets.Latest:
			p.Offset = int64(len(entries))
		default:
			isLateEnough := func(e redpandaEntry) bool { return e.millis >= wanted.Timestamp }
			p.Offset = int64(slices.IndexFunc(entries, isLateEnough))
		}
		topic.Partitions = append(topic.Partitions, p)
	}
	resp.Topics = []kmsg.ListOffsetsResponseTopic{topic}
}

func (l *redpandaLog) fetch(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
	if len(req.Topics) != 1 || req.Topics[0].Topic != group.OffsetsTopic {
		return
	}

	topic := kmsg.FetchResponseTopic{Topic: group.OffsetsTopic}
	for _, wanted := range req.Topics[0].Partitions {
		entries := l.partition(wanted.Partition)
		p := kmsg.NewFetchResponseTopicPartition()
		p.Partition = wanted.Partition
		p.HighWatermark = int64(len(entries))
		for offset := wanted.FetchOffset; offset < p.HighWatermark; offset++ {
			if entries[offset].record != nil {
				p.RecordBatches = append(p.RecordBatches, entries[offset].encode(offset)...)
			}
		}
		topic.Partitions = append(topic.Partitions, p)
	}
	resp.Topics = []kmsg.FetchResponseTopic{topic}
}

// encode returns a batch with the entry's record.
func (e redpandaEntry) encode(offset int64) []byte {
	// A length and a checksum cover what follows them. A record's length takes one byte while it is zero.
	const afterLength, afterChecksum = 12, 21
	record := *e.record
	record.Length = int32(len(record.AppendTo(nil)) - 1)

	batch := kmsg.RecordBatch{
		FirstOffset: offset, Magic: 2, FirstTimestamp: e.millis, MaxTimestamp: e.millis,
		ProducerID: -1, NumRecords: 1, Records: record.AppendTo(nil),
	}
	draft := batch.AppendTo(nil)
	batch.Length = int32(len(draft) - afterLength)
	batch.CRC = int32(crc32.Checksum(draft[afterChecksum:], crc32.MakeTable(crc32.Castagnoli)))
	return batch.AppendTo(nil)
}
