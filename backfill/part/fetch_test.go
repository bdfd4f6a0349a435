package part

import (
	"bytes"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/internal/pace"
	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestLastBatchIsCutAtTheStopInEveryCodec(t *testing.T) {
	for codec := range int16(5) {
		h := joined(t, 5, 13, usual)
		h.log[1] = encode(codec, 10, 19, span(10, 20)...)
		h.expectFetch(5, span(5, 13)...)
	}
}

func TestCorruptBatchGetsNoNewChecksum(t *testing.T) {
	h := joined(t, 0, 5, anyOrder)
	h.log[0][67]++ // in the first value
	h.expectFetch(0)
	h.commit(0)
	h.expectPhase(Reading)
}

// A compressed message of the older format states only its last offset.
func TestOlderFormatIsDeliveredIfItMayBeginBeforeTheStop(t *testing.T) {
	message := func(m kmsg.MessageV0) []byte {
		encoded := m.AppendTo(nil)
		m.MessageSize = int32(len(encoded) - 12)
		m.CRC = int32(crc32.ChecksumIEEE(encoded[16:]))
		return m.AppendTo(nil)
	}
	compressor, _ := kgo.DefaultCompressor(kgo.GzipCompression())
	inner, _ := compressor.Compress(new(bytes.Buffer),
		append(message(kmsg.MessageV0{Offset: 0}), message(kmsg.MessageV0{Offset: 1})...))

	h := joined(t, 0, 1, usual)
	h.log = [][]byte{message(kmsg.MessageV0{Offset: 1, Attributes: 1, Value: inner})}
	h.expectFetch(0, 0, 1)
	h.commit(0)
	h.expectPhase(Reading)
}

func TestFinishedPartitionIsNotFetched(t *testing.T) {
	h := joined(t, 0, 10, usual)
	h.expectFetch(0, span(0, 10)...)
	for version, wantEnd := range map[int16]int64{10: 10, 11: 1000} {
		h.version = version
		h.expectFetch(10)
		if len(h.asked.Topics) > 0 || h.delay != emptyDelay || h.answered.HighWatermark != wantEnd {
			t.Errorf("version %d: asked for %v, and responded after %v with %+v", version, h.asked.Topics, h.delay, h.answered)
		}
	}

	// A rebalance makes the consumer go back to its commit.
	h.commit(7)
	h.expectFetch(7, 7, 8, 9)
}

func TestMarkersAndAbortedRecordsNeedNoCommit(t *testing.T) {
	h := joined(t, 0, 5, usual)
	h.log = [][]byte{encode(0, 0, 1, 0, 1), encode(transactional, 2, 3, 2, 3), encode(marker, 4, 4, 4)}
	h.aborted = []kmsg.FetchResponseTopicPartitionAbortedTransaction{{FirstOffset: 2}}
	h.expectFetch(0, 0, 1)
	h.commit(1)
	h.expectPhase(Reading)
	h.commit(2)
	h.expectPhase(Revoking)
}

func TestSkippingFails(t *testing.T) {
	for text, skip := range map[string]func(*harness){
		"skipped from offset 5 to 6":   func(h *harness) { h.expectFetch(6) },
		"its range starts at 5":        func(h *harness) { h.expectFetch(4) },
		"committed offset 15":          func(h *harness) { h.commit(15) },
		"skipped from offset 15 to 40": func(h *harness) { h.fetch(5, 1<<20); h.expectFetch(40) },
	} {
		h := joined(t, 5, 15, usual)
		skip(h)
		h.expectFailure(Skipped, text)
	}
}

func TestSeekToTheEndOfAQuietPartitionFails(t *testing.T) {
	h := joined(t, 0, 40, usual)
	h.end = 40
	h.expectFetch(0, span(0, 39)...)
	h.commit(5)
	h.expectFetch(39)
	h.expectFetch(40)
	h.expectFailure(Skipped, "from offset 39 to 40")
}

func TestEndOfAQuietPartitionIsDeliveredEvenWithoutACommit(t *testing.T) {
	h := joined(t, 0, 40, usual)
	h.end = 40
	h.fetch(0, 1<<20)
	h.pass(commitWait)
	h.expectFetch(39, 39)
}

func TestRecordsThatExpireAfterAClientHasDiscardedThemFail(t *testing.T) {
	for _, offset := range []int64{0, 10} {
		h := joined(t, 0, 20, usual)
		h.fetch(0, 1<<20)
		h.logStart = 10
		h.expectFetch(offset)
		h.expectFailure(Unavailable, "expired")
	}
}

func TestCommitOfTheLastRecordsOwnOffsetIsNotEnough(t *testing.T) {
	h := joined(t, 0, 15, usual)
	h.fetch(0, 1<<20)
	h.commit(14)
	h.expectFetch(15)
	h.pass(commitWait)
	h.expectFetch(15)
	h.pass(usual.StallTimeout)
	h.pass(lastChance)
	h.expectFailure(Stalled, "--accept-last-offset")
}

func TestAcceptLastOffsetStillNeedsACommit(t *testing.T) {
	options := usual
	options.AcceptLastOffset = true
	h := joined(t, 7, 8, options)
	h.expectFetch(7, 7)
	h.pass(time.Second)
	h.expectPhase(Reading)
	h.commit(7)
	h.expectPhase(Revoking)
}

// The log has holes, empty batches and markers. The consumer discards any suffix of what it gets, and asks again.
func TestRandomLogIsFinishedExactlyWhenItsRecordsAreCommitted(t *testing.T) {
	for seed := range testseed.Each(t, 0, 500) {
		random := rand.New(rand.NewPCG(seed, 0))
		start := random.Int64N(30)
		stop := start + 1 + random.Int64N(30)
		h := joined(t, start, stop, usual)
		h.end = stop + random.Int64N(2)
		want := slices.DeleteFunc(h.fillLog(random), func(offset int64) bool { return offset < start || offset >= stop })

		var got []int64
		position := start
		for step := 0; step < 1000 && h.phase == Reading; step++ {
			h.room = random.Int64N(8)
			offsets, _ := h.fetch(position, random.Int32N(400))
			for _, offset := range offsets[:random.IntN(len(offsets)+1)] {
				got = append(got, offset)
				position = offset + 1
			}
			h.commit(position)
		}
		if h.phase != Revoking || !slices.Equal(got, want) {
			t.Fatalf("seed %d: %s (%v) after %v, want revoking after %v", seed, h.phase, h.failure, got, want)
		}
	}
}

// fillLog replaces the log with a random one, and returns the offsets of its records.
func (h *harness) fillLog(random *rand.Rand) (all []int64) {
	h.log = nil
	for next := int64(0); next < 70; {
		first := next + random.Int64N(3)
		if random.IntN(5) == 0 {
			h.log = append(h.log, encode(marker, first, first, first))
			next = first + 1
			continue
		}
		next = first + 1 + random.Int64N(6)
		offsets := slices.DeleteFunc(span(first, next), func(int64) bool { return random.IntN(3) == 0 })
		h.log = append(h.log, encode(0, first, next-1, offsets...))
		all = append(all, offsets...)
	}
	return all
}

func TestLargeBatchArrivesInSmallResponses(t *testing.T) {
	for codec := range int16(5) {
		h := joined(t, 100, 1300, usual)
		h.end = 5000
		h.log = [][]byte{encode(codec, 0, 1999, span(0, 2000)...)}
		h.expectFetch(100, span(100, 600)...)
		h.expectFetch(600, span(600, 1100)...)
		h.expectFetch(1100, span(1100, 1300)...)
		if size := len(h.answered.RecordBatches); size > 200*20 {
			t.Errorf("200 records take %d bytes, so the earlier ones were sent again", size)
		}
	}
}

func TestResponsesAreLargeOnlyWhileTheClientIsFast(t *testing.T) {
	h := joined(t, 0, 100_000, usual)
	h.end = 200_000
	h.log = nil
	for first := int64(0); first < 100_000; first += 100 {
		h.log = append(h.log, encode(0, first, first+99, span(first, first+100)...))
	}

	var offsets []int64
	var position int64
	for position < 50_000 {
		offsets, position = h.fetch(position, 1<<20)
	}
	if len(offsets) < 4000 {
		t.Errorf("a fast client gets %d records at a time", len(offsets))
	}
	h.pass(2 * time.Second)
	h.expectFetch(position, span(position, position+smallResponse)...)
}

func TestReadingPastTheStopWaitsForTheWholePartAndIsPaced(t *testing.T) {
	options := usual
	options.ReadPastStop = true
	h := joined(t, 0, 10, options)
	h.log = [][]byte{encode(0, 0, 999, span(0, 1000)...)}
	other := newCursor(rangefile.Ranges{{Topic: "t", Partition: 1, Stop: 5}}, 0)
	h.cursors = append(h.cursors, other)

	h.expectFetch(0, span(0, 10)...)
	h.pass(commitWait)
	h.expectFetch(10)
	other.isDelivered = true
	h.expectFetch(10, span(10, 110)...)
	h.expectFetch(110)
	h.pass(emptyDelay)
	h.expectFetch(110, span(110, 210)...)

	h.commit(200)
	h.pass(commitWait)
	h.expectFetch(210)
}

func fetchOf(id rangefile.TopicID, partition int32) *kmsg.FetchRequest {
	return &kmsg.FetchRequest{MaxBytes: pace.MaxFetchBytes, Rack: "a", Topics: []kmsg.FetchRequestTopic{
		{TopicID: id, Partitions: []kmsg.FetchRequestTopicPartition{{Partition: partition}}},
	}}
}

func TestNothingOutsideThePartIsFetchedInTheFilesTopics(t *testing.T) {
	h := joined(t, 0, 10, usual)
	for _, req := range []*kmsg.FetchRequest{fetchOf(topicID, 1), fetchOf(rangefile.TopicID{2}, 0)} {
		resp := &kmsg.FetchResponse{Version: 15}
		h.Deliver(h.now, h.Fetch(h.now, req), resp)
		if len(req.Topics) > 0 || len(resp.Topics) != 1 {
			t.Errorf("the broker was asked for %v, and the client got %v", req.Topics, resp.Topics)
		}
	}
}

func TestRateDoesNotSlowATopicOutsideTheFile(t *testing.T) {
	h := joined(t, 0, 40, Options{Rate: 1, StallTimeout: time.Hour})
	h.fetch(0, 1<<20)
	req := fetchOf(rangefile.TopicID{3}, 0)
	delay := h.Deliver(h.now, h.Fetch(h.now, req), &kmsg.FetchResponse{})
	if len(req.Topics) != 1 || req.MaxBytes != pace.MaxFetchBytes || delay > 0 {
		t.Errorf("the request became %+v, and its response was delayed by %v", req, delay)
	}
}

func TestOnlyLeadersAreAsked(t *testing.T) {
	h := joined(t, 0, 10, usual)
	req := fetchOf(topicID, 0)
	h.Fetch(h.now, req)
	if req.Rack != "" {
		t.Errorf("the request names the rack %q", req.Rack)
	}
}

func TestEmptyThrottledResponseIsUnchanged(t *testing.T) {
	h := joined(t, 0, 10, usual)
	h.fetch(0, 1<<20)
	req := fetchOf(topicID, 0)
	req.Topics[0].Partitions[0].FetchOffset = 10
	resp := &kmsg.FetchResponse{ThrottleMillis: 100}
	h.Deliver(h.now, h.Fetch(h.now, req), resp)
	if warnings := h.Progress().Warnings; len(resp.Topics) > 0 || len(warnings) != 1 {
		t.Errorf("the client got %v, and the user %q", resp.Topics, warnings)
	}
}
