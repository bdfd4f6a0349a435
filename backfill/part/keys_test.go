package part

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Of two parts, these keys belong to the first and to the second.
var ownKey, otherKey = []byte("b"), []byte("a")

func pieces(bounds ...int64) (ranges rangefile.Ranges) {
	for pair := range slices.Chunk(bounds, 2) {
		ranges = append(ranges, rangefile.Range{Topic: "t", TopicID: topicID, Start: pair[0], Stop: pair[1]})
	}
	return ranges
}

// byKey returns the first of two parts. Its log is in batches of ten, and only some of the offsets 0 to 39 have its key.
func byKey(t *testing.T, ranges rangefile.Ranges, own ...int64) *harness {
	h := harnessFor(t, Task{Ranges: ranges, Share: Share{Parts: 2}}, usual)
	h.log = nil
	for first := int64(0); first < 40; first += 10 {
		h.log = append(h.log, encodeWith(keyAt(own), 1, first, first+9, span(first, first+10)...))
	}
	h.join("t")
	return h
}

func keyAt(own []int64) func(int64) kmsg.Record {
	return func(offset int64) kmsg.Record {
		if slices.Contains(own, offset) {
			return kmsg.Record{Key: ownKey}
		}
		return kmsg.Record{Key: otherKey}
	}
}

// The pods of a Job may have different versions. The hashes are those of the XXH64 specification's reference code.
func TestIndexOfKeyNeverChanges(t *testing.T) {
	for key, hash := range map[string]uint64{"": 0xef46db3751d8e999, "a": 0xd24ec4f1a98c6e5b, "abc": 0x44bc2cf5ad770999} {
		if got, want := IndexOfKey([]byte(key), 5, 1<<12), int(hash>>52); got != want {
			t.Errorf("key %q is in part %d, want %d", key, got, want)
		}
	}
	if got := IndexOfKey(nil, 21, 16); got != 5 {
		t.Errorf("the records without a key in partition 21 are in part %d of 16, want 5", got)
	}
	if IndexOfKey(ownKey, 0, 2) != 0 || IndexOfKey(otherKey, 0, 2) != 1 {
		t.Error("the keys of these tests are in other parts")
	}
}

// Random logs, files and limits: the parts together get each record of the file once, and each gets its keys in order.
func TestPartsByKeyGetEveryRecordOnceAndInOrder(t *testing.T) {
	const parts, end = 3, 120
	for seed := range testseed.Each(t, 0, tier.Size(20, 200, 2000)) {
		random := rand.New(rand.NewPCG(seed, 0))
		keyOf := func(offset int64) kmsg.Record {
			return kmsg.Record{Key: fmt.Append(nil, (offset*offset+int64(seed))%7)}
		}

		var log [][]byte
		var existing []int64
		for first := int64(0); first < end; {
			last := min(end-1, first+random.Int64N(15))
			offsets := slices.DeleteFunc(span(first, last+1), func(int64) bool { return random.IntN(4) == 0 })
			if isRemoved := random.IntN(8) == 0 && last < end-1; !isRemoved {
				log = append(log, encodeWith(keyOf, int16(random.IntN(5)), first, last, offsets...))
				existing = append(existing, offsets...)
			}
			first = last + 1
		}
		bounds := random.Perm(end + 1)[:2+2*random.IntN(3)]
		slices.Sort(bounds)
		var file rangefile.Ranges
		for pair := range slices.Chunk(bounds, 2) {
			file = append(file, pieces(int64(pair[0]), int64(pair[1]))...)
		}

		for index := range parts {
			h := harnessFor(t, Task{Ranges: file, Share: Share{index, parts}}, usual)
			h.log = log
			h.end = []int64{end, file[len(file)-1].Stop}[random.IntN(2)]
			h.room = 1 + random.Int64N(20)
			h.join("t")

			var got []int64
			position := h.described.Offsets[0].Offset
			for range 10 * end {
				offsets, next := h.fetch(position, 1+random.Int32N(600))
				got = append(got, offsets...)
				position = next
				if h.commit(position); h.phase != Reading {
					break
				}
			}

			want := slices.DeleteFunc(slices.Clone(existing), func(offset int64) bool {
				return len(file.Intersect(pieces(offset, offset+1))) == 0 || IndexOfKey(keyOf(offset).Key, 0, parts) != index
			})
			if progress := h.Progress(); !slices.Equal(got, want) || h.phase != Revoking || progress.Committed != file.Count() {
				t.Fatalf("seed %d, part %d of %v: got %v, want %v; %+v", seed, index, file, got, want, progress)
			}
		}
	}
}

func TestEmptyResponseThatHasScannedIsNotDelayed(t *testing.T) {
	h := byKey(t, pieces(0, 40), 35)
	h.version = 10
	for _, want := range []int64{0, 10, 20} {
		got, _ := h.fetch(0, 1)
		if sent := h.asked.Topics[0].Partitions[0].FetchOffset; len(got) > 0 || sent != want || h.delay > 0 {
			t.Fatalf("got %v from offset %d after %v, want nothing from %d at once", got, sent, h.delay, want)
		}
		if h.answered.HighWatermark != 0 {
			t.Errorf("the log ends at %d, so kafka-go would reconnect", h.answered.HighWatermark)
		}
	}
	h.expectFetch(0, 35)

	h.expectFetch(36)
	if h.delay == 0 {
		t.Error("a response after the range was not delayed")
	}
}

func TestRewindByKeyDeliversAgain(t *testing.T) {
	h := byKey(t, pieces(5, 40), 4, 7, 22, 31)
	h.expectFetch(4, 7, 22, 31)
	h.expectFetch(8, 22, 31)
	h.expectFetch(4, 7, 22, 31)
	h.expectPhase(Reading)
}

func TestBatchWithOnlyThePartsKeysPassesUnchanged(t *testing.T) {
	h := byKey(t, pieces(0, 20), span(10, 20)...)
	h.expectFetch(0, span(10, 20)...)
	if !bytes.Equal(h.answered.RecordBatches, h.log[1]) {
		t.Error("the response is not the second batch")
	}
}

func TestMarkersAndAbortedTransactionsAreDroppedByKey(t *testing.T) {
	h := byKey(t, pieces(0, 8))
	own := keyAt(span(0, 8))
	h.log = [][]byte{
		encodeWith(own, transactional, 0, 2, 0, 1, 2), encode(marker, 3, 3, 3),
		encodeWith(own, transactional, 4, 6, 4, 5, 6), encode(marker, 7, 7, 7),
	}
	h.aborted = []kmsg.FetchResponseTopicPartitionAbortedTransaction{{}}
	h.expectFetch(0, 4, 5, 6)
	if len(h.answered.AbortedTransactions) > 0 || !bytes.Equal(h.answered.RecordBatches, h.log[2]) {
		t.Errorf("the response has more than the committed batch: %+v", h.answered)
	}
	h.commit(7)
	h.expectPhase(Revoking)
}

func TestResponseByKeyEndsAtItsLimit(t *testing.T) {
	large := func(size int) func(int64) kmsg.Record {
		return func(int64) kmsg.Record { return kmsg.Record{Key: ownKey, Value: make([]byte, size)} }
	}
	h := byKey(t, pieces(0, 5))
	h.log = [][]byte{encodeWith(large(3<<20), 4, 0, 3, span(0, 4)...), encodeWith(large(9<<20), 4, 4, 4, 4)}
	h.expectFetch(0, 0, 1)
	h.expectFetch(2, 2, 3)
	h.expectFetch(4, 4)
}

func TestBatchThatCannotBeSplitFailsThePart(t *testing.T) {
	corrupt := encode(0, 0, 9, span(0, 10)...)
	corrupt[len(corrupt)-2]++
	legacy := encode(0, 0, 9, span(0, 10)...)
	legacy[16] = 1
	huge := func(int64) kmsg.Record { return kmsg.Record{Value: make([]byte, 33<<20)} }

	for want, b := range map[string][]byte{"corrupt": corrupt, "Kafka 0.11": legacy, "too large": encodeWith(huge, 4, 0, 0, 0)} {
		h := byKey(t, pieces(0, 10))
		h.log = [][]byte{b}
		h.expectFetch(0)
		h.expectFailure(BadRange, want)
	}

	// In a gap of the file, it does no harm.
	h := byKey(t, pieces(0, 10, 20, 30), 3, 13, 23)
	h.log[1][len(h.log[1])-2]++
	h.expectFetch(0, 3, 23)
}

func TestFirstFetchByKeyMustBeAtTheGroupsOffset(t *testing.T) {
	h := byKey(t, pieces(5, 40), 5)
	h.expectFetch(5)
	h.expectFailure(Skipped, "keeps its own position")
}

func TestSeekToTheEndOfTheLogFailsByKey(t *testing.T) {
	h := byKey(t, pieces(0, 40), 3, 20)
	h.end = 40
	h.expectFetch(0, 3, 20)
	h.expectFetch(40)
	h.expectFailure(Skipped, "skipped from offset 39 to 40")
}

func TestReadingPastTheStopDeliversOnlyThePartsKeys(t *testing.T) {
	h := byKey(t, pieces(0, 10), 3, 15)
	h.options.ReadPastStop = true
	h.expectFetch(0, 3)
	h.pass(commitWait)
	h.expectFetch(4, 15)
	h.commit(16)
	h.expectPhase(Revoking)
}

func TestOutageDelaysDeliveriesByKeyUntilTheNextCheck(t *testing.T) {
	h := byKey(t, pieces(0, 10), 3)
	h.now = h.now.Add(time.Minute)
	h.TopicsChecked(h.now, errors.New("no coordinator"))
	h.expectFetch(0)
	h.pass(0)
	h.expectFetch(0, 3)
}

// kafka-python 3 sends that epoch, and drops the response if the broker reports a divergence.
func TestFetchThatTheWorkerMovesLosesItsEpoch(t *testing.T) {
	h := byKey(t, pieces(0, 40), 3, 33)
	epoch := func() int32 { return h.asked.Topics[0].Partitions[0].LastFetchedEpoch }
	h.fetch(0, 1)
	if epoch() != clientEpoch {
		t.Errorf("a fetch that stays has the epoch %d, want %d", epoch(), clientEpoch)
	}
	h.fetch(4, 1)
	if epoch() != -1 {
		t.Errorf("a fetch that has moved has the epoch %d, want -1", epoch())
	}
}

func TestPartByKeyIsDoneOnlyIfProductionStoodStillToItsEnd(t *testing.T) {
	for _, seesExit := range []bool{false, true} {
		for want, lastCheck := range map[Phase]error{Done: nil, Failed: Failuref(Unordered, "resumed")} {
			h := byKey(t, pieces(0, 10), 3)
			h.task.SeesExit = seesExit
			h.fetch(0, 1<<20)
			h.commit(4)
			h.pause(group.MemberName{ID: "a"})

			h.now = h.now.Add(time.Second)
			h.described.Control.Holding = nil
			h.described.Members[0].LastSeen = h.now
			h.Observe(h.now, &h.described)
			if seesExit {
				h.Exited(h.now, terminated)
				h.described.Members = nil
				h.Observe(h.now, &h.described)
			}
			if h.phase.IsFinal() {
				t.Fatalf("the part is %s before the last check", h.phase)
			}

			h.TopicsChecked(h.now, lastCheck)
			h.Observe(h.now, &h.described)
			h.expectPhase(want)
		}
	}
}

func TestPartByKeySettlesOnlyOffsetsOfTheFile(t *testing.T) {
	h := byKey(t, pieces(0, 10, 20, 40), 3, 23, 33)
	h.task.SeesExit = true
	h.fetch(0, 1<<20)
	h.commit(24)
	h.pass(usual.FinalWait)
	h.commit(30)
	h.Fail(Failuref(Interrupted, "stopped"))
	h.Exited(h.now, terminated)
	if got, want := h.Progress().Settled, pieces(0, 10, 20, 24); !slices.Equal(got, want) {
		t.Errorf("%v are settled, want %v", got, want)
	}
}
