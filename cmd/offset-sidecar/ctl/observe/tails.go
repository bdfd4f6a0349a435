package observe

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// The limits on reading records, for each scan of the present and for all scans of the past together.
const (
	maxTailBytes = 8 << 20
	maxTailTime  = 3 * time.Second
)

var errTailLimit = errors.New("the limit on reading records is reached")

// tailReader reads the records after committed offsets, to tell lag from transaction markers.
type tailReader struct {
	cluster source
	skew    time.Duration   // of the records' timestamps
	denied  map[string]bool // the topics that the login may not read

	// passed has the offsets before which nothing is read. A scan of the past needs no proof of a stall that has ended.
	passed map[group.Partition]int64

	cache      map[logPosition]remote.Tail
	spentBytes int
	spentTime  time.Duration
}

type logPosition struct {
	group.Partition
	offset int64
}

// reset renews the limits, and forgets what was read.
func (t *tailReader) reset() {
	t.passed = map[group.Partition]int64{}
	t.cache = map[logPosition]remote.Tail{}
	t.spentBytes = 0
	t.spentTime = 0
}

// read implements lag.Config.Tails.
func (t *tailReader) read(
	ctx context.Context, topic string, from map[int32]int64,
	yield func(partition int32, records iter.Seq2[int64, time.Time], next int64),
) error {
	positionIn := func(index int32) logPosition {
		return logPosition{group.Partition{Topic: topic, Index: index}, from[index]}
	}

	missing := map[int32]int64{}
	for index, offset := range from {
		position := positionIn(index)
		if tail, found := t.cache[position]; found {
			yield(index, t.recordsOf(tail), tail.Next)
		} else if offset >= t.passed[position.Partition] {
			missing[index] = offset
		}
	}
	if len(missing) == 0 {
		return nil
	}
	if t.spentBytes >= maxTailBytes || t.spentTime >= maxTailTime {
		return errTailLimit
	}

	began := time.Now()
	tails, size := t.cluster.Tails(ctx, topic, missing, maxTailBytes-t.spentBytes)
	t.spentBytes += size
	t.spentTime += time.Since(began)
	for index, tail := range tails {
		if tail.Denied {
			t.denied[topic] = true
		}
		t.cache[positionIn(index)] = tail
		yield(index, t.recordsOf(tail), tail.Next)
	}
	return nil
}

func (t *tailReader) recordsOf(tail remote.Tail) iter.Seq2[int64, time.Time] {
	return func(yield func(int64, time.Time) bool) {
		for _, r := range tail.Records {
			if !yield(r.Offset, r.At.Add(-t.skew)) {
				return
			}
		}
	}
}
