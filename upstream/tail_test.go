package upstream

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"runtime"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	inTransaction = 0x10
	endMarker     = 0x30
)

// encodeBatch returns a zstd batch of the offsets first to last. Each record has a value of the given size, and a header.
func encodeBatch(t *testing.T, attributes int16, first, last int64, size int, offsets ...int64) []byte {
	var records []byte
	for _, offset := range offsets {
		r := kmsg.Record{OffsetDelta: int32(offset - first), Key: make([]byte, 4), Value: make([]byte, size)}
		r.Headers = []kmsg.Header{{Key: "trace"}}
		body := r.AppendTo(nil)[1:]
		records = append(binary.AppendVarint(records, int64(len(body))), body...)
	}
	compressor, err := kgo.DefaultCompressor(kgo.ZstdCompression())
	if err != nil {
		t.Fatal(err)
	}
	compressed, codec := compressor.Compress(new(bytes.Buffer), records)
	b := kmsg.RecordBatch{
		FirstOffset: first, LastOffsetDelta: int32(last - first), Length: int32(49 + len(compressed)), Magic: 2,
		Attributes: attributes | int16(codec), NumRecords: int32(len(offsets)), Records: compressed,
	}
	b.CRC = int32(crc32.Checksum(b.AppendTo(nil)[21:], crc32.MakeTable(crc32.Castagnoli)))
	return b.AppendTo(nil)
}

func TestBatchesAreReadInBoundedMemory(t *testing.T) {
	c, err := New(Config{Seeds: []string{"127.0.0.1:1"}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	const huge = 16 << 20
	p := &kmsg.FetchResponseTopicPartition{
		LastStableOffset:    100,
		AbortedTransactions: []kmsg.FetchResponseTopicPartitionAbortedTransaction{{FirstOffset: 10}},
		RecordBatches: slices.Concat(
			encodeBatch(t, 0, 0, 1, 1, 0, 1),
			encodeBatch(t, 0, 2, 6, 1, 3, 5), // compacted
			encodeBatch(t, 0, 7, 7, huge, 7),
			encodeBatch(t, 0, 8, 9, huge, 9), // compacted, and too large to find the hole
			encodeBatch(t, inTransaction, 10, 10, huge, 10),
			encodeBatch(t, endMarker, 11, 11, 1, 11),
			encodeBatch(t, inTransaction, 12, 12, 1, 12),
			encodeBatch(t, endMarker, 13, 13, 1, 13),
			encodeBatch(t, 0, 14, 14, 1, 14)[:30],
		),
	}

	var before, after runtime.MemStats
	var waiting, traced []int64
	runtime.ReadMemStats(&before)
	records, next, _ := c.decoder.Tail(p, 1)
	for offset := range records {
		waiting = append(waiting, offset)
	}
	c.VisitHeaders(p, "trace", func(offset int64, _ []byte) { traced = append(traced, offset) })
	runtime.ReadMemStats(&after)

	if want := []int64{1, 3, 5, 7, 8, 9, 12}; !slices.Equal(waiting, want) || next != 14 {
		t.Errorf("the waiting records are %v up to %d, want %v up to 14", waiting, next, want)
	}
	if want := []int64{0, 1, 3, 5, 12}; !slices.Equal(traced, want) {
		t.Errorf("found headers at %v, want %v", traced, want)
	}
	if allocated := after.TotalAlloc - before.TotalAlloc; allocated >= huge {
		t.Errorf("reading %d bytes allocated %d", len(p.RecordBatches), allocated)
	}
}
