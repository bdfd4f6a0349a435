package batch

import (
	"bytes"
	"encoding/binary"
	"reflect"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// wrap returns a batch with a valid checksum around any bytes, which it compresses.
func wrap(records []byte, count, lastDelta int32, codec uint8) []byte {
	header := kmsg.RecordBatch{
		FirstOffset: 100, Magic: currentMagic, LastOffsetDelta: lastDelta, NumRecords: count, Records: records,
		FirstTimestamp: 1000, MaxTimestamp: 2000, ProducerID: 7,
	}
	codecs := []kgo.CompressionCodec{
		kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression(),
	}
	if compressor, _ := kgo.DefaultCompressor(codecs[int(codec)%len(codecs)]); compressor != nil {
		compressed, used := compressor.Compress(new(bytes.Buffer), records)
		header.Records = compressed
		header.Attributes = int16(used)
	}

	encoded := header.AppendTo(nil)
	binary.BigEndian.PutUint32(encoded[lengthAt:], uint32(len(encoded)-prefixBytes))
	binary.BigEndian.PutUint32(encoded[checksumAt:], checksum(encoded))
	return encoded
}

func encodeRecords(records ...kmsg.Record) (encoded []byte) {
	for _, r := range records {
		r.Length = int32(len(r.AppendTo(nil)) - 1)
		encoded = r.AppendTo(encoded)
	}
	return encoded
}

// FuzzSelect checks that franz-go decodes from a selection exactly the chosen ones of the records that it decodes from the
// whole batch. Bit I of choice chooses the Ith record.
func FuzzSelect(f *testing.F) {
	sample := encodeRecords(
		kmsg.Record{Key: []byte("a"), Value: []byte("first")},
		kmsg.Record{OffsetDelta: 1, Value: []byte("no key"), Headers: []kmsg.Header{{Key: "h", Value: []byte("v")}}},
		kmsg.Record{OffsetDelta: 3, TimestampDelta64: 9, Key: []byte{}},
		kmsg.Record{OffsetDelta: 4, Key: []byte("a")})
	for codec := range uint8(5) {
		for _, choice := range []uint64{0, 0b0110, 0b1001, 0b1111} {
			f.Add(sample, int32(4), int32(4+codec%2), codec, choice)
		}
	}
	f.Add(sample, int32(3), int32(4), uint8(0), uint64(1))
	f.Add(sample, int32(5), int32(4), uint8(0), uint64(1))

	client, err := kgo.NewClient(kgo.MaxDecompressBatchBytes(1 << 20))
	if err != nil {
		f.Fatal(err)
	}
	defer client.Close()
	decoder := NewDecoder(client)

	f.Fuzz(func(t *testing.T, records []byte, count, lastDelta int32, codec uint8, choice uint64) {
		whole := parseHeader(wrap(records, count, lastDelta, codec))
		var seen []Record
		selected, err := decoder.Select(whole, func(r Record) bool {
			r.Key = bytes.Clone(r.Key)
			seen = append(seen, r)
			return choice>>((len(seen)-1)%64)&1 == 1
		})
		if err != nil {
			if bytes.Equal(records, sample) && count == 4 && lastDelta >= 4 {
				t.Fatalf("a valid batch was rejected: %v", err)
			}
			return
		}

		// A record that is broken after its key is passed on, for the client to reject.
		all, err := decoder.Records(whole, 0)
		if err != nil || len(all) < len(seen) {
			return
		}
		sameRecord := func(a *kgo.Record, b Record) bool { return a.Offset == b.Offset && reflect.DeepEqual(a.Key, b.Key) }
		if !slices.EqualFunc(all, seen, sameRecord) {
			t.Fatalf("Select has seen %v, but franz-go decodes %v", seen, all)
		}

		var want []*kgo.Record
		for i, r := range all {
			if choice>>(i%64)&1 == 1 {
				want = append(want, r)
			}
		}
		got, err := decoder.Records(selected, 0)
		if err != nil || !slices.EqualFunc(got, want, isSameContent) {
			t.Fatalf("the selection has %v (%v), want %v", got, err, want)
		}
		if len(want) > 0 && selected.Last != want[len(want)-1].Offset {
			t.Fatalf("the selection ends at %d, after its last record", selected.Last)
		}
	})
}

func isSameContent(a, b *kgo.Record) bool {
	content := func(r *kgo.Record) []any {
		return []any{r.Offset, r.Key, r.Value, r.Headers, r.Timestamp, r.ProducerID, r.Attrs.TimestampType()}
	}
	return reflect.DeepEqual(content(a), content(b))
}
