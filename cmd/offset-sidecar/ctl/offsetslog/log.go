package offsetslog

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/internal/listoffsets"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	fetchBytes      = 1 << 20
	fetchWaitMillis = 500
	requestTimeout  = 15 * time.Second // including retries
	retryInterval   = 250 * time.Millisecond
)

// ErrHidden means that the cluster has no offsets topic, or does not show it to clients.
var ErrHidden = errors.New("the topic is hidden or does not exist")

// Client is the part of a [kgo.Client] that a Log uses.
type Client interface {
	kmsg.Requestor
	Broker(id int) *kgo.Broker
	OptValue(opt any) any
}

// Log is a group's partition of the offsets topic, up to where it ended when it was opened.
type Log struct {
	Partition int32
	// Progress, if set, is called after each fetch with the offsets read so far, and the most that may be needed.
	Progress func(done, total int)

	client           Client
	group            string
	topicID          [16]byte
	leader           *kgo.Broker // nil if it must be looked up
	start, end, done int64
	fetchedBytes     int
	buffer           recordBuffer
	isRedpanda       bool
	seenGroup        bool
}

// recordBuffer is a kgo.PoolRecords that each fetch reuses. A kgo.Record is larger than the commit in it.
type recordBuffer []kgo.Record

func (b *recordBuffer) GetRecords(n int) []kgo.Record {
	if cap(*b)-len(*b) < n {
		*b = make(recordBuffer, 0, 2*cap(*b)+n)
	}
	*b = (*b)[:len(*b)+n]
	return slices.Clip((*b)[len(*b)-n:])
}

func (b *recordBuffer) PutRecords([]kgo.Record) {}

// Open finds the partition that holds a group's commits.
func Open(ctx context.Context, client Client, id string) (l *Log, err error) {
	l = &Log{client: client, group: id}
	if l.start, err = l.listOffset(ctx, listoffsets.Earliest); err == nil {
		l.end, err = l.listOffset(ctx, listoffsets.Latest)
	}
	return l, err
}

func (l *Log) findLeader(ctx context.Context) error {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: new(group.OffsetsTopic)}}
	resp, err := req.RequestWith(ctx, l.client)
	if err != nil || len(resp.Topics) != 1 || resp.Topics[0].ErrorCode == kerr.UnknownTopicOrPartition.Code {
		return cmp.Or(err, ErrHidden)
	}
	topic := &resp.Topics[0]
	if topic.ErrorCode != 0 || len(topic.Partitions) == 0 {
		return cmp.Or(kerr.ErrorForCode(topic.ErrorCode), ErrHidden)
	}

	l.topicID = topic.TopicID
	l.Partition = lookup.OffsetsPartition(resp, l.group)
	l.isRedpanda = lookup.IsRedpanda(resp.ClusterID)
	for _, p := range topic.Partitions {
		if p.Partition == l.Partition && p.Leader >= 0 {
			l.leader = l.client.Broker(int(p.Leader))
			return nil
		}
	}
	return kerr.LeaderNotAvailable
}

// withLeader repeats request through broken connections and changes of the leader.
func (l *Log) withLeader(ctx context.Context, request func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	for ; ; l.leader = nil {
		var err error
		if l.leader == nil {
			err = l.findLeader(ctx)
		}
		if err == nil {
			err = request(ctx)
		}
		refused := errors.As(err, new(*kerr.Error)) && !kerr.IsRetriable(err)
		if err == nil || refused || errors.Is(err, ErrHidden) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(retryInterval):
		}
	}
}

// listOffset returns the first offset with at least this timestamp, or else the end.
func (l *Log) listOffset(ctx context.Context, timestamp int64) (offset int64, err error) {
	err = l.withLeader(ctx, func(ctx context.Context) error {
		offset, err = listoffsets.One(ctx, l.leader, group.OffsetsTopic, l.Partition, timestamp)
		return err
	})
	if offset < 0 {
		offset = l.end
	}
	return offset, err
}

// fetch returns records and markers from offset on, which are valid until its next call, and where to continue.
func (l *Log) fetch(ctx context.Context, offset int64) (records []*kgo.Record, next int64, err error) {
	err = l.withLeader(ctx, func(ctx context.Context) error {
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition = l.Partition
		p.FetchOffset = offset
		p.PartitionMaxBytes = fetchBytes

		req := kmsg.NewPtrFetchRequest()
		req.ReplicaID = -1
		req.SessionEpoch = -1
		req.MinBytes = 1
		req.MaxWaitMillis = fetchWaitMillis
		req.Topics = []kmsg.FetchRequestTopic{
			{Topic: group.OffsetsTopic, TopicID: l.topicID, Partitions: []kmsg.FetchRequestTopicPartition{p}},
		}
		resp, err := req.RequestWith(ctx, l.leader)
		if err != nil {
			return err
		}
		if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
			return cmp.Or(kerr.ErrorForCode(resp.ErrorCode), errors.New("the broker is throttling this client"))
		}
		l.fetchedBytes += len(resp.Topics[0].Partitions[0].RecordBatches)

		var decoded kgo.FetchPartition
		clear(l.buffer)
		l.buffer = l.buffer[:0]
		decoded, next = kgo.ProcessFetchPartition(
			kgo.ProcessFetchPartitionOpts{Offset: offset, KeepControlRecords: true, Pools: []kgo.Pool{&l.buffer}},
			&resp.Topics[0].Partitions[0], l.client.OptValue(kgo.WithDecompressor).(kgo.Decompressor), nil)
		records = decoded.Records
		switch {
		case decoded.Err != nil || next > offset:
			return decoded.Err
		case l.isRestHidden(resp):
			next = l.end
			return nil
		}
		return errors.New("the broker returned no records")
	})

	l.seenGroup = l.seenGroup || slices.ContainsFunc(records, l.isCommitOfGroup)
	return records, next, err
}

// isRestHidden reports whether a response without records means that the log has no more. Redpanda begins and ends a
// transaction with batches that take up offsets, but that it never returns.
func (l *Log) isRestHidden(resp *kmsg.FetchResponse) bool {
	partition := &resp.Topics[0].Partitions[0]
	hadNothingToSend := len(partition.RecordBatches) == 0 && resp.ThrottleMillis == 0
	return l.isRedpanda && hadNothingToSend && partition.HighWatermark >= l.end
}
