package pace

import (
	"encoding/binary"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/batch"
	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// marker returns the batch that ends a transaction.
func marker(offset int64) []byte {
	const attributesAt, controlAndTransactional = 21, 0b11 << 4
	encoded := encode(offset, offset, []int64{offset})
	binary.BigEndian.PutUint16(encoded[attributesAt:], controlAndTransactional)
	binary.BigEndian.PutUint32(encoded[attributesAt-4:], crc32.Checksum(encoded[attributesAt:], crc32.MakeTable(crc32.Castagnoli)))
	return encoded
}

// The log has holes, empty batches and markers, and the response ends in a partial batch.
func TestStopAtLeavesExactlyTheRecordsBeforeTheStop(t *testing.T) {
	decoder := newDecoder(t)
	for seed := range testseed.Each(t, 0, 2000) {
		random := rand.New(rand.NewPCG(seed, 0))
		from := random.Int64N(10)
		stop := from + 1 + random.Int64N(30)
		var p kmsg.FetchResponseTopicPartition
		var all []int64
		for first := int64(0); first < 50; first += 10 {
			var offsets []int64
			for offset, density := first, random.IntN(4); offset < first+9; offset++ {
				if random.IntN(3) < density {
					offsets = append(offsets, offset)
				}
			}
			p.RecordBatches = slices.Concat(p.RecordBatches, encode(first, first+8, offsets), marker(first+9))
			all = append(all, offsets...)
		}
		p.RecordBatches = append(p.RecordBatches, encode(50, 50, []int64{50})[:30]...)
		all = slices.DeleteFunc(all, func(offset int64) bool { return offset < from })
		want := slices.DeleteFunc(slices.Clone(all), func(offset int64) bool { return offset >= stop })

		if first := FirstRecord(decoder, &p, from); first != append(all, 50)[0] {
			t.Fatalf("seed %d: the first record from %d on is given as %d, in %v", seed, from, first, all)
		}

		stopped, isHeld := StopAt(decoder, &p, from, stop)
		decoded, next := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Offset: from}, &p, kgo.DefaultDecompressor(), nil)
		var got []int64
		for _, r := range decoded.Records {
			got = append(got, r.Offset)
		}
		if !slices.Equal(got, want) || next > stop || stopped != stop {
			t.Fatalf("seed %d: got %v, the next offset %d and the stop %d, want %v before %d", seed, got, next, stopped, want, stop)
		}
		if isHeld != (len(want) == 0) || isHeld && len(p.RecordBatches) > 0 {
			t.Fatalf("seed %d: isHeld is %v, with %v in %d bytes", seed, isHeld, got, len(p.RecordBatches))
		}
		if batches := slices.Collect(batch.Split(&p)); len(batches) > 0 && batches[len(batches)-1].Count() == 0 {
			t.Fatalf("seed %d: the response ends in an empty batch", seed)
		}
	}
}

func TestStopGivesWayToABatchThatCannotBeCut(t *testing.T) {
	corrupt := encode(0, 2, []int64{0, 1, 2})
	corrupt[len(corrupt)-1]++
	p := kmsg.FetchResponseTopicPartition{RecordBatches: slices.Concat(corrupt, encode(3, 3, []int64{3}))}
	if stopped, isHeld := StopAt(newDecoder(t), &p, 0, 1); stopped != 3 || isHeld || !slices.Equal(p.RecordBatches, corrupt) {
		t.Errorf("it has stopped at %d with %d bytes, want the first batch as it was", stopped, len(p.RecordBatches))
	}
}
