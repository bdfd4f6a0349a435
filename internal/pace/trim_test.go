package pace

import (
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/batch"
	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// encode returns a batch that covers the offsets from first to last, and has records at some of them.
func encode(first, last int64, offsets []int64) []byte {
	b := kmsg.RecordBatch{FirstOffset: first, Magic: 2, LastOffsetDelta: int32(last - first), NumRecords: int32(len(offsets))}
	for _, offset := range offsets {
		r := kmsg.Record{OffsetDelta: int32(offset - first)}
		r.Length = int32(len(r.AppendTo(nil)) - 1)
		b.Records = r.AppendTo(b.Records)
	}
	encoded := b.AppendTo(nil)
	b.Length = int32(len(encoded) - 12)
	b.CRC = int32(crc32.Checksum(encoded[21:], crc32.MakeTable(crc32.Castagnoli)))
	return b.AppendTo(nil)
}

func newDecoder(t *testing.T) *batch.Decoder {
	client, err := kgo.NewClient(kgo.MaxDecompressBatchBytes(1 << 20))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	return batch.NewDecoder(client)
}

// The log has holes and empty batches, and the response ends in a partial batch.
func TestTrimLeavesExactlyTheNextRecords(t *testing.T) {
	decoder := newDecoder(t)
	for seed := range testseed.Each(t, 0, 2000) {
		random := rand.New(rand.NewPCG(seed, 0))
		from, room := random.Int64N(10), 1+random.Int64N(25)
		var p kmsg.FetchResponseTopicPartition
		var want []int64
		for first := int64(0); first < 50; first += 10 {
			var offsets []int64
			for offset, density := first, random.IntN(4); offset < first+10; offset++ {
				if random.IntN(3) < density {
					offsets = append(offsets, offset)
				}
			}
			p.RecordBatches = append(p.RecordBatches, encode(first, first+9, offsets)...)
			want = append(want, offsets...)
		}
		p.RecordBatches = append(p.RecordBatches, encode(50, 50, []int64{50})[:30]...)
		want = slices.DeleteFunc(want, func(offset int64) bool { return offset < from })
		left := want[min(int(room), len(want)):]
		want = want[:len(want)-len(left)]

		kept := Trim(decoder, &p, from, room)
		decoded, next := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Offset: from}, &p, kgo.DefaultDecompressor(), nil)
		var got []int64
		for _, r := range decoded.Records {
			got = append(got, r.Offset)
		}
		if !slices.Equal(got, want) || kept != int64(len(want)) || len(left) > 0 && next > left[0] {
			t.Fatalf("seed %d: got %v (counted as %d) and the next offset %d, want %v and then %v", seed, got, kept, next, want, left)
		}
		if batches := slices.Collect(batch.Split(&p)); len(batches) > 0 && batches[len(batches)-1].Count() == 0 {
			t.Fatalf("seed %d: the response ends in an empty batch", seed)
		}
	}
}

func TestBatchThatCannotBeCutPassesWhole(t *testing.T) {
	corrupt := encode(0, 2, []int64{0, 1, 2})
	corrupt[len(corrupt)-1]++
	p := kmsg.FetchResponseTopicPartition{RecordBatches: slices.Concat(corrupt, encode(3, 3, nil), encode(4, 4, []int64{4}))}
	if kept := Trim(newDecoder(t), &p, 0, 1); kept != 3 || !slices.Equal(p.RecordBatches, corrupt) {
		t.Errorf("%d records were kept in %d bytes, want the first batch as it was", kept, len(p.RecordBatches))
	}
}
