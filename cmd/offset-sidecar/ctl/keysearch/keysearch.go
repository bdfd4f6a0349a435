// Package keysearch looks for a record with a key in ranges, because a backfill by offset would not keep its order.
package keysearch

import (
	"context"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/batch"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// searchTimeout limits a search for keys. It only refuses early, because the workers check every record.
	searchTimeout = 5 * time.Second
	// searchStretches is at how many places a search reads the ranges in turn.
	searchStretches = 16
	// maxSearchBytes limits one round of reading a topic.
	maxSearchBytes = 16 << 20

	// maxBatchBytes limits a batch that a worker decodes, after decompression. It keeps several copies of that.
	maxBatchBytes = 16 << 20
	// maxKeyBatchBytes replaces that by key, where a larger batch cannot be delivered whole, but little of it is copied.
	maxKeyBatchBytes = 32 << 20
)

// NewDecoder returns a decoder with a worker's limit. kgo offers such a decompressor only as part of a client.
func NewDecoder(isByKey bool) (*batch.Decoder, error) {
	limit := maxBatchBytes
	if isByKey {
		limit = maxKeyBatchBytes
	}
	client, err := kgo.NewClient(kgo.MaxDecompressBatchBytes(limit), kgo.DisableClientMetrics())
	if err != nil {
		return nil, err
	}
	defer client.Close()
	return batch.NewDecoder(client), nil
}

// Result is the result of a search for a record with a key.
type Result struct {
	Found  *part.KeyedError // nil if it has met none
	Unread int64            // how many offsets it has had no time for, or the brokers have not served
}

// Refusal returns the failure that a split by offset would meet, or nil.
func (s Result) Refusal() error {
	if s.Found == nil {
		return nil
	}
	return s.Found.Failure()
}

// stretch has what is left to read of some partitions of a topic.
type stretch struct {
	topic  string
	unread map[int32]rangefile.Range
}

// Search reads ranges until it meets a record with a key, or its time is up.
func Search(ctx context.Context, k *remote.Kafka, ranges rangefile.Ranges) (Result, error) {
	decoder, err := NewDecoder(false)
	if err != nil {
		return Result{}, err
	}
	limited, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()

	all := stretchesOf(ranges)
	for queue := slices.Clone(all); len(queue) > 0 && limited.Err() == nil; queue = queue[1:] {
		s := queue[0]
		before := s.count()
		if found := s.read(limited, k, decoder); found != nil {
			return Result{Found: found}, nil
		}
		if left := s.count(); left > 0 && left < before {
			queue = append(queue, s)
		}
	}

	var search Result
	for _, s := range all {
		search.Unread += s.count()
	}
	return search, ctx.Err()
}

// stretchesOf divides ranges. The last record of each partition comes first, because a producer may have started to set keys.
func stretchesOf(ranges rangefile.Ranges) (stretches []stretch) {
	lastRecords := ranges.Spans()
	for i, r := range lastRecords {
		lastRecords[i].Start = r.Stop - 1
	}

	for _, piece := range slices.Insert(ranges.Subtract(lastRecords).Split(searchStretches), 0, lastRecords) {
		for _, r := range piece {
			if len(stretches) == 0 || !stretches[len(stretches)-1].canTake(r) {
				stretches = append(stretches, stretch{r.Topic, map[int32]rangefile.Range{}})
			}
			stretches[len(stretches)-1].unread[r.Partition] = r
		}
	}
	return stretches
}

func (s stretch) canTake(r rangefile.Range) bool {
	_, hasPartition := s.unread[r.Partition]
	return s.topic == r.Topic && !hasPartition
}

func (s stretch) count() (offsets int64) {
	for _, r := range s.unread {
		offsets += r.Count()
	}
	return offsets
}

// read fetches once from the stretch's partitions.
func (s stretch) read(ctx context.Context, k *remote.Kafka, decoder *batch.Decoder) *part.KeyedError {
	starts := map[int32]int64{}
	for partition, r := range s.unread {
		starts[partition] = r.Start
	}
	for p := range k.FetchTails(ctx, s.topic, starts, maxSearchBytes) {
		if found := s.scan(decoder, p); found != nil {
			return found
		}
	}
	return nil
}

// scan takes the offsets that a response shows to have no key out of the stretch.
func (s stretch) scan(decoder *batch.Decoder, p *kmsg.FetchResponseTopicPartition) *part.KeyedError {
	r := s.unread[p.Partition]
	partition := group.Partition{Topic: s.topic, Index: p.Partition}

	// Expired offsets have a refusal of their own.
	err := kerr.ErrorForCode(p.ErrorCode)
	if err != nil && !kerr.IsRetriable(err) && p.ErrorCode != kerr.OffsetOutOfRange.Code {
		return &part.KeyedError{Partition: partition, Offset: r.Start, Unread: err}
	}

	for b := range batch.Split(p) {
		if b.IsLegacy || b.First < r.Stop {
			if found := part.FindKey(decoder, partition, b, r.Start, r.Stop); found != nil {
				return found
			}
		}
		r.Start = max(r.Start, b.Last+1)
		s.unread[p.Partition] = r
		if r.Start >= r.Stop {
			delete(s.unread, p.Partition)
			break
		}
	}
	return nil
}
