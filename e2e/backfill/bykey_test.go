//go:build e2e

package backfill

import (
	"cmp"
	"fmt"
	"os/exec"
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// keyed returns values for send, with 23 keys.
func keyed(n int) (values []string) {
	for i := range n {
		values = append(values, fmt.Sprint("customer-number-", i%23))
	}
	return values
}

// moveGroupToStart commits the file's first starts.
func (s *scene) moveGroupToStart() {
	var offsets kadm.Offsets
	for _, r := range s.ranges.Spans() {
		offsets.AddOffset(r.Topic, r.Partition, r.Start, -1)
	}
	admin := s.admin()
	wait.NoError(s, func() error { return admin.CommitAllOffsets(s.Context(), s.group, offsets) })
}

func (s *scene) awaitReads(p *lab.Process, count int) {
	wait.For(s, fmt.Sprint(count, " records"), func() bool {
		counts, _ := reads(p)
		return len(counts) >= count
	})
}

// checkOrder checks that the applications have processed each key's records in order, and its newest one last. They may
// start again at any record that they have had. It ignores aborted records, which most clients read by default.
func (s *scene) checkOrder(processes ...*lab.Process) {
	s.Helper()
	type key struct {
		partition int32
		name      string
	}
	want := map[key][]int64{}
	for _, r := range s.records {
		if k := (key{r.partition, s.keys[r]}); s.isInFile(r) {
			want[k] = append(want[k], r.offset)
		}
	}

	next := map[key]int{}
	for _, r := range readsInOrder(processes) {
		k := key{r.partition, s.keys[r]}
		index := slices.Index(want[k], r.offset)
		if isAborted := index < 0 && s.isInFile(r); isAborted {
			continue
		}
		if index < 0 || index > next[k] {
			s.Fatalf("key %+v got offset %d after %v", k, r.offset, want[k][:next[k]])
		}
		next[k] = index + 1
	}
	for k, offsets := range want {
		if next[k] < len(offsets) {
			s.Fatalf("key %+v has ended before offset %d", k, offsets[next[k]])
		}
	}
}

// readsInOrder returns the processed records by their times.
func readsInOrder(processes []*lab.Process) (records []record) {
	type read struct {
		record
		micros int64
	}
	var all []read
	for _, p := range processes {
		for _, line := range p.Lines() {
			var r read
			if _, err := fmt.Sscanf(withoutPrefix(line), "read %d %d %d", &r.micros, &r.partition, &r.offset); err == nil {
				all = append(all, r)
			}
		}
	}
	slices.SortStableFunc(all, func(a, b read) int { return cmp.Compare(a.micros, b.micros) })
	for _, r := range all {
		records = append(records, r.record)
	}
	return records
}

func (s *scene) expectExactByKey(app *exec.Cmd) {
	s.moveGroupToStart()
	p := s.start(app, "--by-key", "--workers", "2", "--retries", "0")
	s.expectExact(p, "delivered in order")
	s.checkOrder(p)
}

// Partition 0 has every codec, and a gap in the file. Partition 1 has no keys, and 2 has transactions. In partition 3, one
// part scans a long way for its only record, which ends the log.
func TestEveryClientKeepsEachKeyInOrder(t *testing.T) {
	s := newScene(t, rig.SharedLiveKafka(t), 4)
	for _, codec := range []kgo.CompressionCodec{
		kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression(),
	} {
		producer := s.producer(kgo.ProducerBatchCompression(codec))
		for range 2 {
			s.records = append(s.records, s.send(producer, 0, keyed(batchSize))...)
		}
	}
	s.produce(1, make([]string, 120))
	s.transact(2, kgo.TryAbort, kgo.TryCommit, kgo.TryAbort, kgo.TryCommit, kgo.TryAbort)
	s.produce(3, append(slices.Repeat([]string{"a"}, 700), "b"))
	s.addRange(0, 25, 210)
	s.addRange(0, 215, 480)
	s.addRange(1, 0, 120)
	s.addRange(2, 10, 255)
	s.addRange(3, 1, 701)

	forEachClient(s, (*scene).expectExactByKey)
}

// The markers are dropped, so a client must not be left to tell the aborted transactions from the committed ones.
func TestReadCommittedGetsOnlyCommittedRecordsByKey(t *testing.T) {
	t.Parallel()
	s := newScene(t, rig.SharedLiveKafka(t), 1)
	s.transact(0, kgo.TryAbort, kgo.TryCommit, kgo.TryAbort, kgo.TryCommit, kgo.TryAbort)
	s.addRange(0, 10, 255)
	s.moveGroupToStart()

	p := s.start(withEnv(s.driver(rig.AllWorkers()["java-eager-auto"]), "E2E_ISOLATION=read_committed"),
		"--by-key", "--workers", "2", "--retries", "0")
	s.expectExact(p)
	if counts, _ := reads(p); len(counts) != len(s.records) {
		t.Errorf("%d records were processed, but %d are committed", len(counts), len(s.records))
	}
}

func TestEveryClientFinishesCompactedRangesByKey(t *testing.T) {
	s := compactedScene(t)
	forEachClient(s, (*scene).expectExactByKey)
}

func TestApplicationWithItsOwnPositionGetsNoRecordByKey(t *testing.T) {
	t.Parallel()
	s := simpleScene(t)
	s.moveGroupToStart()
	p := s.start(withEnv(s.app("seeks-to-stored"), "STORED_OFFSET=20"), "--by-key", "--workers", "2")
	s.expect(p, 1, "keeps its own position", "was not moved")
	if counts, _ := reads(p); len(counts) > 0 {
		t.Errorf("it has processed %d records", len(counts))
	}
}
