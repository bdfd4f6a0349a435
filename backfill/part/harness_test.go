package part

import (
	"bytes"
	"cmp"
	"hash/crc32"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/batch"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var topicID = rangefile.TopicID{1}

// clientEpoch is the leader epoch of the last record that the application has fetched.
const clientEpoch = 3

// harness plays the broker, the coordinator and the application, for one range of partition t-0 in group g.
type harness struct {
	*testing.T
	*Machine
	now       time.Time
	described group.Description
	log       [][]byte // batches
	end       int64
	logStart  int64
	aborted   []kmsg.FetchResponseTopicPartitionAbortedTransaction
	version   int16
	room      int64 // replaces the number of records in a response, unless it is 0
	// duringFetch is called between a request and its response, unless it is nil.
	duringFetch func()

	asked    *kmsg.FetchRequest // what the broker got last
	answered kmsg.FetchResponseTopicPartition
	delay    time.Duration
}

// usual is for the tests that are not about the application's activity.
var usual = Options{TrustCommits: true, FinalWait: 30 * time.Second, JoinTimeout: time.Minute, StallTimeout: 10 * time.Minute}

// newHarness has a log of the offsets 0 to 39 in batches of ten. The application has not joined yet.
func newHarness(t *testing.T, start, stop int64, options Options) *harness {
	ranges := rangefile.Ranges{{Topic: "t", TopicID: topicID, Start: start, Stop: stop}}
	return harnessFor(t, Task{Ranges: ranges}, options)
}

func harnessFor(t *testing.T, task Task, options Options) *harness {
	client, err := kgo.NewClient(kgo.MaxDecompressBatchBytes(32 << 20))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	task.Group = "g"
	task.FileTopics = map[string]rangefile.TopicID{"other": {2}}
	start := task.Origins()[group.Partition{Topic: "t"}]
	h := &harness{T: t, Machine: New(task, options, batch.NewDecoder(client)), now: time.Unix(1e9, 0), version: 15}
	h.end = 1000
	h.described = group.Description{State: "Stable", Offsets: []group.OffsetDescription{{Topic: "t", Offset: start}}}
	for first := int64(0); first < 40; first += 10 {
		h.log = append(h.log, encode(0, first, first+9, span(first, first+10)...))
	}
	return h
}

func joined(t *testing.T, start, stop int64, options Options) *harness {
	h := newHarness(t, start, stop, options)
	h.join("t")
	return h
}

// child is like joined, for an application that is the worker's child.
func child(t *testing.T, start, stop int64, options Options) *harness {
	h := joined(t, start, stop, options)
	h.task.SeesExit = true
	return h
}

func (h *harness) leave() {
	h.send(&kmsg.LeaveGroupRequest{Group: "g", Members: []kmsg.LeaveGroupRequestMember{{MemberID: "a"}}})
	h.described.Members = nil
}

func span(from, stop int64) (offsets []int64) {
	for offset := from; offset < stop; offset++ {
		offsets = append(offsets, offset)
	}
	return offsets
}

// Attributes of a batch, besides its codec.
const (
	transactional = 1 << 4
	marker        = 1<<5 | transactional
)

// encode returns a batch that covers the offsets from first to last, and has records at some of them.
func encode(attributes int16, first, last int64, offsets ...int64) []byte {
	record := kmsg.Record{Value: make([]byte, 4)}
	if attributes&marker == marker {
		// The key is that of an abort marker.
		record = kmsg.Record{Key: make([]byte, 4)}
	}
	return encodeWith(func(int64) kmsg.Record { return record }, attributes, first, last, offsets...)
}

func encodeWith(content func(offset int64) kmsg.Record, attributes int16, first, last int64, offsets ...int64) []byte {
	b := kmsg.RecordBatch{
		FirstOffset: first, Magic: 2, Attributes: attributes,
		LastOffsetDelta: int32(last - first), NumRecords: int32(len(offsets)),
	}
	for _, offset := range offsets {
		r := content(offset)
		r.OffsetDelta = int32(offset - first)
		r.Length = int32(len(r.AppendTo(nil)) - 1)
		b.Records = r.AppendTo(b.Records)
	}
	if codec := attributes & 7; codec > 0 {
		codecs := []kgo.CompressionCodec{
			kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression(),
		}
		compressor, _ := kgo.DefaultCompressor(codecs[codec-1])
		b.Records, _ = compressor.Compress(new(bytes.Buffer), b.Records)
	}

	encoded := b.AppendTo(nil)
	b.Length = int32(len(encoded) - 12)
	b.CRC = int32(crc32.Checksum(encoded[21:], crc32.MakeTable(crc32.Castagnoli)))
	return b.AppendTo(nil)
}

func (h *harness) send(req kmsg.Request) (pauseGroup string, ok bool) {
	if !Inspects(kmsg.Key(req.Key())) {
		return "", true
	}
	return h.Admit(h.now, kmsg.Key(req.Key()), req)
}

func (h *harness) join(topic string) {
	h.Connected()
	h.send(&kmsg.JoinGroupRequest{Group: "g", ProtocolType: "consumer"})
	h.described.Members = []group.MemberDescription{{MemberName: group.MemberName{ID: "a"}, Topics: []string{topic}}}
	h.described.Members[0].Partitions = []group.TopicPartitions{{Topic: topic, Partitions: []int32{0}}}
	h.pass(0)
}

// pass lets time pass, at the end of which the members and the upstream cluster respond.
func (h *harness) pass(d time.Duration) {
	h.now = h.now.Add(d)
	for i := range h.described.Members {
		h.described.Members[i].LastSeen = h.now
	}
	h.TopicsChecked(h.now, nil)
	h.Observe(h.now, &h.described)
}

// fetch returns the offsets that a consumer receives, and its next position.
func (h *harness) fetch(offset int64, maxBytes int32) (offsets []int64, next int64) {
	h.asked = &kmsg.FetchRequest{MaxBytes: maxBytes, Topics: []kmsg.FetchRequestTopic{
		{TopicID: topicID, Partitions: []kmsg.FetchRequestTopicPartition{{FetchOffset: offset, LastFetchedEpoch: clientEpoch}}},
	}}
	pending := h.Fetch(h.now, h.asked)
	pending.room = cmp.Or(h.room, pending.room)
	if h.duringFetch != nil {
		h.duringFetch()
	}

	resp := &kmsg.FetchResponse{Version: h.version}
	for _, t := range h.asked.Topics {
		partitions := []kmsg.FetchResponseTopicPartition{h.read(t.Partitions[0].FetchOffset)}
		resp.Topics = []kmsg.FetchResponseTopic{{TopicID: topicID, Partitions: partitions}}
	}
	h.delay = h.Deliver(h.now, pending, resp)
	h.answered = resp.Topics[0].Partitions[0]
	if h.answered.ErrorCode == 0 && h.answered.RecordBatches == nil && h.task.IsByKey() {
		h.Fatal("the records are null, which crashes kafka-python")
	}

	opts := kgo.ProcessFetchPartitionOpts{Offset: offset, IsolationLevel: kgo.ReadCommitted()}
	decoded, next := kgo.ProcessFetchPartition(opts, &h.answered, kgo.DefaultDecompressor(), nil)
	for _, r := range decoded.Records {
		offsets = append(offsets, r.Offset)
	}
	return offsets, next
}

// read responds as a broker does: with one whole batch, and then up to the limit, wherever that ends.
func (h *harness) read(offset int64) kmsg.FetchResponseTopicPartition {
	p := kmsg.FetchResponseTopicPartition{HighWatermark: h.end, LastStableOffset: h.end, LogStartOffset: h.logStart}
	if offset < h.logStart {
		p.ErrorCode = kerr.OffsetOutOfRange.Code
		return p
	}

	limit := 0
	for b := range batch.Split(&kmsg.FetchResponseTopicPartition{RecordBatches: slices.Concat(h.log...)}) {
		if b.Last >= offset {
			limit = cmp.Or(limit, max(int(h.asked.MaxBytes), len(b.Bytes())))
			p.RecordBatches = append(p.RecordBatches, b.Bytes()...)
		}
	}
	p.RecordBatches = p.RecordBatches[:min(limit, len(p.RecordBatches))]
	p.AbortedTransactions = slices.Clone(h.aborted)
	return p
}

func (h *harness) expectFetch(offset int64, want ...int64) {
	h.Helper()
	if got, _ := h.fetch(offset, 50<<20); !slices.Equal(got, want) {
		h.Fatalf("a fetch at %d got %v, want %v", offset, got, want)
	}
}

func (h *harness) commit(offset int64) {
	h.send(&kmsg.OffsetCommitRequest{Group: "g", Topics: []kmsg.OffsetCommitRequestTopic{
		{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset}}},
	}})
	h.described.Offsets[0].Offset = offset
	h.pass(0)
}

func (h *harness) pause(holding ...group.MemberName) {
	h.described.Control = &group.Control{Pauses: group.Pauses{{Partition: group.AllPartitions}}, Holding: holding}
	h.pass(0)
}

func (h *harness) expectPhase(want Phase) {
	h.Helper()
	if got := h.Progress(); got.Phase != want {
		h.Fatalf("the phase is %s (%v), want %s", got.Phase, got.Failure, want)
	}
}

func (h *harness) expectFailure(cause Cause, text string) {
	h.Helper()
	h.expectPhase(Failed)
	if got := h.Progress().Failure; got.Cause != cause || !strings.Contains(got.Message, text) {
		h.Fatalf("the failure is %s: %v; want %s: %s", got.Cause, got, cause, text)
	}
}
