package topic

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// sidecar is a Topic with an in-memory log that the test fills and compacts.
type sidecar struct {
	*Topic
	t       *testing.T
	leader  *sidecar // the sidecar that this one believes is active, or nil
	deposed bool
	noCopy  bool
	cluster byte
	reads   atomic.Int32

	mu       sync.Mutex
	records  []replicate.StoredRecord
	ends     [Partitions]int64
	follower func(replicate.StoredRecord)
}

func newSidecar(t *testing.T) *sidecar {
	s := &sidecar{t: t, cluster: 1}
	s.leader, s.Topic = s, New(s, s, slog.New(slog.DiscardHandler), new(tracing.Metrics))
	return s
}

func (s *sidecar) LogID() [16]byte { return [16]byte{s.cluster} }
func (s *sidecar) IsHere() bool    { return s.leader == s }

func (s *sidecar) Barrier() error {
	if !s.IsHere() || s.deposed {
		return errors.New("not active")
	}
	return nil
}

func (s *sidecar) Ask(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if s.leader == nil {
		return nil, errors.New("none is active")
	}
	response, done := s.leader.AnswerPeer(ctx, req)
	done()
	return response, nil
}

func (s *sidecar) Ends(ends []int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	copy(ends, s.ends[:])
	return !s.noCopy
}

func (s *sidecar) Follow(f func(replicate.StoredRecord)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.follower = f
}

func (s *sidecar) Read(partition int32, from int64, yield func(replicate.StoredRecord) bool) error {
	s.reads.Add(1)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.records {
		if r.Partition == partition && r.Offset >= from && !yield(r) {
			break
		}
	}
	return nil
}

func (s *sidecar) put(partition int32, value []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	key := kmsg.OffsetCommitKey{Version: 1, Group: "g", Topic: "t"}
	r := replicate.StoredRecord{
		Record: replicate.Record{Partition: partition, Key: key.AppendTo(nil), Value: value},
		Offset: s.ends[partition],
		Time:   time.Now(),
	}
	s.records = append(s.records, r)
	if s.ends[partition]++; s.follower != nil {
		s.follower(r)
	}
}

// commit adds a record to partition 0 for each time.
func (s *sidecar) commit(times ...int64) {
	for _, at := range times {
		s.put(0, (&kmsg.OffsetCommitValue{Version: 4, Offset: 7, CommitTimestamp: at}).AppendTo(nil))
	}
}

func (s *sidecar) compact(offsets ...int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.records = slices.DeleteFunc(s.records, func(r replicate.StoredRecord) bool { return slices.Contains(offsets, r.Offset) })
}

func (s *sidecar) ask(req kmsg.Request) kmsg.Response {
	response, done := s.Answer(s.t.Context(), req, func(int32) int32 { return 1 })
	done()
	return response
}

// from returns a fetch of partitions 0, 1, ... at the given offsets, with a wait of one second.
func from(offsets ...int64) *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.Version, req.MinBytes, req.MaxWaitMillis, req.Topics = 12, 1, 1000, []kmsg.FetchRequestTopic{{Topic: Name}}
	for i, offset := range offsets {
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition, p.FetchOffset, p.PartitionMaxBytes = int32(i), offset, 1<<20
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
	}
	return req
}

// recordsOf decodes as a client does, checksums included.
func recordsOf(t *testing.T, p *kmsg.FetchResponseTopicPartition) []*kgo.Record {
	t.Helper()
	fetched, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{}, p, kgo.DefaultDecompressor(), nil)
	if fetched.Err != nil {
		t.Error(fetched.Err)
	}
	return fetched.Records
}

func errorName(code int16) string { return kerr.TypedErrorForCode(code).Message }

// expectFetch checks each partition's offsets and high watermark, or its error, and how long the fetch took.
func (s *sidecar) expectFetch(req *kmsg.FetchRequest, want string) {
	s.t.Helper()
	began := time.Now()
	resp := s.ask(req).(*kmsg.FetchResponse)
	var got []string
	if resp.ErrorCode != 0 {
		got = append(got, errorName(resp.ErrorCode))
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if p.ErrorCode != 0 {
				got = append(got, errorName(p.ErrorCode))
				continue
			}
			offsets := []int64{}
			for _, r := range recordsOf(s.t, &p) {
				offsets = append(offsets, r.Offset)
			}
			got = append(got, fmt.Sprintf("%v to %d", offsets, p.HighWatermark))
		}
	}
	if text := fmt.Sprintf("%s after %v", strings.Join(got, ", "), time.Since(began)); text != want {
		s.t.Errorf("got %q, want %q", text, want)
	}
}

func inBubble(t *testing.T, test func(t *testing.T, s *sidecar)) {
	synctest.Test(t, func(t *testing.T) { test(t, newSidecar(t)) })
}

func TestRecordsKeepOffsetsAcrossGaps(t *testing.T) {
	inBubble(t, func(_ *testing.T, s *sidecar) {
		s.commit(1, 2, 3, 4, 5, 6)
		s.compact(0, 2, 3)
		s.expectFetch(from(0, 0), "[1 4 5] to 6, [] to 0 after 0s")
		s.expectFetch(from(2), "[4 5] to 6 after 0s")
		s.expectFetch(from(6), "[] to 6 after 1s")
	})
}

func TestRecordsUseKafkasFormat(t *testing.T) {
	inBubble(t, func(t *testing.T, s *sidecar) {
		value := kmsg.OffsetCommitValue{Version: 4, Offset: 7, LeaderEpoch: 3, Metadata: strings.Repeat("m", 300), CommitTimestamp: 5000, TopicID: [16]byte{1}}
		s.put(0, value.AppendTo(nil))
		expiring := kmsg.OffsetCommitValue{Version: 4, Offset: 8, CommitTimestamp: 4000}
		expiring.UnknownTags.Set(10002, []byte{0, 0, 0, 0, 0, 0, 0, 99})
		s.put(0, expiring.AppendTo(nil))
		s.put(0, nil)
		value.Version, expiring.Version, expiring.ExpireTimestamp = 3, 1, 99
		values, times := [][]byte{value.AppendTo(nil), expiring.AppendTo(nil), nil}, []int64{5000, 4000, time.Now().UnixMilli()}
		records := recordsOf(t, &s.ask(from(0)).(*kmsg.FetchResponse).Topics[0].Partitions[0])
		for i := range values {
			if r := records[i]; !slices.Equal(r.Value, values[i]) || (r.Value == nil) != (values[i] == nil) || r.Timestamp.UnixMilli() != times[i] {
				t.Errorf("record %d: %x at %d, want %x at %d", i, r.Value, r.Timestamp.UnixMilli(), values[i], times[i])
			}
		}
	})
}

func TestInvalidFetchesGetKafkasErrors(t *testing.T) {
	type request = *kmsg.FetchRequest
	type partition = *kmsg.FetchRequestTopicPartition
	for _, c := range []struct {
		change func(request, partition)
		want   string
	}{
		{func(_ request, p partition) { p.FetchOffset = 3 }, "OFFSET_OUT_OF_RANGE, [0] to 1"},
		{func(_ request, p partition) { p.FetchOffset = -1 }, "OFFSET_OUT_OF_RANGE, [0] to 1"},
		{func(_ request, p partition) { p.Partition = 50 }, "UNKNOWN_TOPIC_OR_PARTITION, [0] to 1"},
		{func(_ request, p partition) { p.Partition = -1 }, "UNKNOWN_TOPIC_OR_PARTITION, [0] to 1"},
		{func(_ request, p partition) { p.CurrentLeaderEpoch = 1 }, "UNKNOWN_LEADER_EPOCH, [0] to 1"},
		{func(_ request, p partition) { p.CurrentLeaderEpoch = -2 }, "FENCED_LEADER_EPOCH, [0] to 1"},
		{func(_ request, p partition) { p.PartitionMaxBytes = 1 }, "[0] to 2, [0] to 1"},
		{func(r request, _ partition) { r.MaxBytes = 1 }, "[0] to 2, [] to 1"},
		{func(r request, _ partition) { r.MaxBytes, r.MinBytes = -5, 1<<30 }, "[0] to 2, [] to 1"},
		{func(r request, _ partition) { r.SessionID, r.SessionEpoch, r.IsolationLevel = 77, 0, 1 }, "[0 1] to 2, [0] to 1"},
		{func(r request, _ partition) { r.SessionID, r.SessionEpoch = 77, 5 }, "FETCH_SESSION_ID_NOT_FOUND"},
		{func(r request, _ partition) { r.SessionEpoch = -9 }, "FETCH_SESSION_ID_NOT_FOUND"},
		{func(r request, _ partition) { r.Version = 3 }, "UNSUPPORTED_VERSION, UNSUPPORTED_VERSION"},
		{func(r request, _ partition) { r.Topics[0].Topic, r.Topics[0].TopicID = "", [16]byte{9} }, "UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_ID"},
	} {
		inBubble(t, func(_ *testing.T, s *sidecar) {
			s.commit(1, 2)
			s.put(1, nil)
			req := from(0, 0)
			c.change(req, &req.Topics[0].Partitions[0])
			s.expectFetch(req, c.want+" after 0s")
		})
	}
}

func TestFetchWaitsForMinBytes(t *testing.T) {
	inBubble(t, func(_ *testing.T, s *sidecar) {
		for i := range 3 {
			time.AfterFunc(time.Duration(i+1)*110*time.Millisecond, func() { s.commit(1) })
		}
		s.expectFetch(from(0), "[0] to 1 after 110ms")
		req := from(1)
		req.MinBytes = 150
		s.expectFetch(req, "[1 2] to 3 after 220ms")
	})
}

// Under load a flush drops superseded records. Readers that keep up still receive them.
func TestReadersAtHeadNeverReadStore(t *testing.T) {
	inBubble(t, func(t *testing.T, s *sidecar) {
		var readers sync.WaitGroup
		for range 20 {
			readers.Go(func() { s.expectFetch(from(0), "[0] to 1 after 0s") })
		}
		synctest.Wait()
		s.commit(1)
		readers.Wait()
		time.Sleep(time.Second)
		s.commit(2, 3, 4)
		s.compact(0, 1, 2)
		time.Sleep(time.Second)
		s.expectFetch(from(2), "[2 3] to 4 after 0s")
		if n := s.reads.Load(); n > 0 {
			t.Errorf("the store was read %d times", n)
		}
		synctest.Sleep(2 * followIdleTimeout)
		if s.follower != nil || s.head.bytes > 0 {
			t.Error("the log is still followed without readers")
		}
		s.expectFetch(from(0), "[3] to 4 after 0s")
	})
}

func TestReaderMovesFromStoreToHeadWithoutLosingRecords(t *testing.T) {
	inBubble(t, func(t *testing.T, s *sidecar) {
		const many = 40_000
		s.expectFetch(from(0), "[] to 0 after 1s")
		s.commit(make([]int64, many)...)
		for next := int64(0); next < many; {
			for _, r := range recordsOf(t, &s.ask(from(next)).(*kmsg.FetchResponse).Topics[0].Partitions[0]) {
				if r.Offset != next {
					t.Fatalf("got offset %d, want %d", r.Offset, next)
				}
				next++
			}
		}
		if synctest.Wait(); s.head.bytes > maxHeadBytes || s.head.partitions[0].from == 0 {
			t.Errorf("the head has %d bytes, from offset %d", s.head.bytes, s.head.partitions[0].from)
		}
	})
}

func TestOnlyActiveSidecarReportsOutOfRange(t *testing.T) {
	inBubble(t, func(t *testing.T, active *sidecar) {
		behind := newSidecar(t)
		behind.leader = active
		active.commit(1, 2, 3, 4)
		behind.commit(1, 2)
		behind.expectFetch(from(0), "[0 1] to 2 after 0s") // from its own replica
		behind.expectFetch(from(2), "[2 3] to 4 after 0s")
		behind.expectFetch(from(3), "[3] to 4 after 0s")
		behind.expectFetch(from(5), "OFFSET_OUT_OF_RANGE after 0s")
		long := from(4)
		long.MaxWaitMillis = 12_000
		behind.expectFetch(long, "[] to 4 after 12s")

		active.deposed = true
		behind.expectFetch(from(5), "[] to 5 after 1s")
		behind.leader = nil
		behind.expectFetch(from(3), "[] to 3 after 1s")
		behind.expectFetch(from(1), "[1] to 2 after 0s")

		behind.noCopy = true
		behind.expectFetch(from(0), "NOT_LEADER_FOR_PARTITION after 1s")
		behind.leader = active
		behind.expectFetch(from(0), "[0 1 2 3] to 4 after 0s")
	})
}

func TestUnreadResponsesUseBoundedMemory(t *testing.T) {
	for name, value := range map[string][]byte{"small": make([]byte, 1<<10), "large": make([]byte, 800<<10)} {
		inBubble(t, func(t *testing.T, s *sidecar) {
			value[0] = 0xff // not a known offset value version, so it is served unchanged
			for range 2000 {
				s.put(0, value)
			}
			var dones []func()
			for range 200 {
				_, done := s.Answer(t.Context(), from(0), nil)
				dones = append(dones, done)
			}
			if held := s.bufferedBytes.Load(); held > 24<<20 || held < responseBudget {
				t.Errorf("%s records: 200 responses hold %d bytes", name, held)
			}
			for _, done := range dones {
				done()
			}
			if s.bufferedBytes.Load() != 0 || s.activeFetches.Load() != 0 {
				t.Errorf("%s records: %d fetches with %d bytes are left", name, s.activeFetches.Load(), s.bufferedBytes.Load())
			}
		})
	}
}

func TestListOffsetsByTimestamp(t *testing.T) {
	active, client := newSidecar(t), newSidecar(t)
	client.leader, client.noCopy = active, true
	active.commit(50, 100, 300, 200, 300)
	active.compact(0)
	for timestamp, want := range map[int64]string{
		earliest: "0 at -1", earliestLocal: "0 at -1", latest: "5 at -1", maxTimestamp: "2 at 300", latestTiered: "-1 at -1",
		0: "1 at 100", 100: "1 at 100", 150: "2 at 300", 301: "-1 at -1", pendingUpload: "UNSUPPORTED_VERSION", -99: "UNSUPPORTED_VERSION",
	} {
		req := &kmsg.ListOffsetsRequest{
			Version: 9,
			Topics:  []kmsg.ListOffsetsRequestTopic{{Topic: Name, Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: timestamp}}}},
		}
		p := client.ask(req).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0]
		got := fmt.Sprintf("%d at %d", p.Offset, p.Timestamp)
		if p.ErrorCode != 0 {
			got = errorName(p.ErrorCode)
		}
		if got != want {
			t.Errorf("timestamp %d: %s, want %s", timestamp, got, want)
		}
	}
}

func TestLaggingReplicaNeverReportsEpochEnd(t *testing.T) {
	active, behind := newSidecar(t), newSidecar(t)
	active.commit(1, 2)
	req := &kmsg.OffsetForLeaderEpochRequest{
		Version: 4,
		Topics:  []kmsg.OffsetForLeaderEpochRequestTopic{{Topic: Name, Partitions: make([]kmsg.OffsetForLeaderEpochRequestTopicPartition, 1)}},
	}
	for leader, want := range map[*sidecar]int64{active: 2, nil: -1} {
		behind.leader = leader
		if p := behind.ask(req).(*kmsg.OffsetForLeaderEpochResponse).Topics[0].Partitions[0]; p.EndOffset != want || (p.ErrorCode == 0) != (want >= 0) {
			t.Errorf("%+v, want the end %d", p, want)
		}
	}
}

// All sidecar versions must derive the same ID.
func TestTopicIDFollowsCluster(t *testing.T) {
	s := newSidecar(t)
	first := s.ID()
	if got := fmt.Sprintf("%x", first); got != "3287e21d4d844b3d4b282bf56fa1c030" {
		t.Errorf("the id is %s", got)
	}
	if s.cluster = 2; s.ID() == first {
		t.Error("another cluster has the same id")
	}
	if s.cluster = 0; s.ID() != [16]byte{} || s.matches("", [16]byte{}) {
		t.Error("the topic has an id before the cluster is known")
	}
}

func TestPanicWhileCachingLosesNoRecord(t *testing.T) {
	inBubble(t, func(_ *testing.T, s *sidecar) {
		s.commit(1)
		s.expectFetch(from(0), "[0] to 1 after 0s")
		s.head.readers = nil // publish panics after it has taken the records
		s.commit(2)
		synctest.Wait()
		s.head.readers = &s.activeFetches
		s.commit(3)
		s.expectFetch(from(0), "[0 1 2] to 3 after 0s")
	})
}
