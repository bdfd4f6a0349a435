//go:build e2e

package backfill

import (
	"cmp"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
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

// moveGroupToEnd commits the file's last stops, as 'groups seek --save' does.
func (s *scene) moveGroupToEnd() {
	var offsets kadm.Offsets
	for _, r := range s.ranges.Spans() {
		offsets.AddOffset(r.Topic, r.Partition, r.Stop, -1)
	}
	admin := s.admin()
	wait.NoError(s, func() error { return admin.CommitAllOffsets(s.Context(), s.name, offsets) })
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
	s.moveGroupToEnd()

	forEachClient(s, (*scene).expectExactByKey)
}

// The markers are dropped, so a client must not be left to tell the aborted transactions from the committed ones.
func TestReadCommittedGetsOnlyCommittedRecordsByKey(t *testing.T) {
	t.Parallel()
	s := newScene(t, rig.SharedLiveKafka(t), 1)
	s.transact(0, kgo.TryAbort, kgo.TryCommit, kgo.TryAbort, kgo.TryCommit, kgo.TryAbort)
	s.addRange(0, 10, 255)
	s.moveGroupToEnd()

	p := s.start(withEnv(s.driver(rig.AllWorkers()["java-eager-auto"]), "E2E_ISOLATION=read_committed"),
		"--by-key", "--workers", "2", "--retries", "0")
	s.expectExact(p)
	if counts, _ := reads(p); len(counts) != len(s.records) {
		t.Errorf("%d records were processed, but %d are committed", len(counts), len(s.records))
	}
}

func TestEveryClientFinishesCompactedRangesByKey(t *testing.T) {
	s := compactedScene(t)
	s.moveGroupToEnd()
	forEachClient(s, (*scene).expectExactByKey)
}

func TestApplicationWithItsOwnPositionGetsNoRecordByKey(t *testing.T) {
	t.Parallel()
	s := simpleScene(t)
	s.moveGroupToEnd()
	p := s.start(withEnv(s.app("seeks-to-stored"), "STORED_OFFSET=20"), "--by-key", "--workers", "2")
	s.expect(p, 1, "keeps its own position", "--topic "+s.name+":0 --to 20")
	if counts, _ := reads(p); len(counts) > 0 {
		t.Errorf("it has processed %d records", len(counts))
	}
}

// production is a scene whose group runs behind a sidecar. The scene's ranges are the whole topic.
type production struct {
	*scene
	sidecar  *lab.Sidecar
	consumer *lab.Process
}

func startProduction(t *testing.T, records int) *production {
	p := &production{scene: newScene(t, rig.SharedLiveKafka(t), 1)}
	p.produce(0, keyed(records))
	p.ranges = rangefile.Ranges{{Topic: p.name, Stop: int64(records)}}
	rig.SeedOffset(t, p.admin(), p.name, 0, p.name)

	p.sidecar = rig.StartSidecar(t, p.kafka)
	p.consumer = rig.StartBackground(t, "production", withEnv(p.app("plain"), "KAFKA_BOOTSTRAP_SERVERS="+p.sidecar.Addr()))
	p.await(p.consumer, "read ")
	return p
}

// groups runs a subcommand of 'groups' at the sidecar.
func (p *production) groups(args ...string) {
	p.Helper()
	p.expect(p.command([]string{"OFFSET_SIDECAR_LISTEN=" + p.sidecar.Addr()}, append([]string{"groups"}, args...)...), 0)
}

func (p *production) follow(heading string, replacements ...string) *lab.Process {
	replacements = append(replacements, "--workers 16", "--workers 3",
		"offset-sidecar groups", "OFFSET_SIDECAR_LISTEN="+p.sidecar.Addr()+" offset-sidecar groups")
	return p.followGuide(heading, map[string]string{}, replacements...)
}

// awaitNewRecords checks that production reads again.
func (p *production) awaitNewRecords() {
	p.produce(0, keyed(batchSize))
	p.ranges[0].Stop += batchSize
	wait.For(p, "production to read the newest record", func() bool {
		counts, _ := reads(p.consumer)
		return counts[p.records[len(p.records)-1]] > 0
	})
}

func TestGuideKeepsEachKeyInOrderWithProduction(t *testing.T) {
	t.Parallel()
	p := startProduction(t, 9000)
	p.expect(p.command(nil, "backfill", p.writeWholeFile(), "--by-key", "--force", "--upstream", p.kafka.Addrs()), 0,
		"would be refused", "groups pause")

	guide := p.follow("Keeping each key in order")
	p.expect(guide, 0, "--by-key can keep each key in order", "while production stood still", "Now resume the group", "Resumed")
	if counts, _ := reads(guide); len(counts) == 0 {
		t.Fatal("production has left nothing for the workers")
	}
	p.awaitNewRecords()
	p.checkOrder(p.consumer, guide)
}

// writeWholeFile returns a range file of its own with the scene's ranges.
func (p *production) writeWholeFile() string {
	path := filepath.Join(p.TempDir(), "whole.json")
	rig.Check(p.T, rangefile.Write(path, rangefile.File{Group: p.name, Ranges: p.ranges}))
	return path
}

func TestGuideReplaysInOrderAfterABadRelease(t *testing.T) {
	t.Parallel()
	p := startProduction(t, 500)
	admin := rig.NewAdmin(t, p.sidecar.Addr())
	rig.WaitOffset(t, admin, p.name, p.name, 500)
	release := time.Now()
	p.produce(0, keyed(1000))
	p.ranges[0].Stop = 1500
	rig.WaitOffset(t, admin, p.name, p.name, 1500)

	guide := p.follow("A fast replay after a bad release", "14:05", release.Format(time.RFC3339Nano))
	p.expect(guide, 0, "Done: 1,000 offsets", "Resumed")
	replay := *p.scene
	replay.ranges = rangefile.Ranges{{Topic: p.name, Start: 500, Stop: 1500}}
	replay.checkOrder(guide)

	p.awaitNewRecords()
	p.checkOrder(p.consumer, guide)
}

func TestGuideKeepsEachKeyInOrderWithoutSidecars(t *testing.T) {
	t.Parallel()
	s := newScene(t, rig.SharedLiveKafka(t), 1)
	s.produce(0, keyed(1000))
	s.ranges = rangefile.Ranges{{Topic: s.name, Start: 100, Stop: 1000}}
	rig.SeedOffset(t, s.admin(), s.name, 100, s.name)

	guide := s.followGuide("Without sidecars", map[string]string{}, "--workers 16", "--workers 3")
	s.expectExact(guide, "--by-key can keep each key in order", "Now start the consumers")
	s.checkOrder(guide)
}

// The second seek adds the records that have arrived meanwhile to the file.
func TestGuidesStepsCanBeRepeatedAfterAFailure(t *testing.T) {
	t.Parallel()
	p := startProduction(t, 6000)
	failed := p.follow("Keeping each key in order", "./app", "false")
	p.expect(failed, 1, "Either repeat this command")

	p.produce(0, keyed(batchSize))
	p.ranges[0].Stop += batchSize
	repeated := p.follow("Keeping each key in order")
	p.expect(repeated, 0, "Resumed")
	p.awaitNewRecords()
	p.checkOrder(p.consumer, repeated)
}

func TestGroupThatIsResumedHalfwayStopsTheWorkersAndThePrintedStepsRepairIt(t *testing.T) {
	t.Parallel()
	p := startProduction(t, 6000)
	p.groups("pause", p.name, "--execute")
	p.groups("seek", p.name, "--all-topics", "--to", "latest", "--live", "--save", p.path, "--execute")
	launcher := p.start(p.app("plain"), "--by-key", "--workers", "2", "--rate", "20")
	p.await(launcher, "read ")

	p.groups("resume", p.name, "--execute")
	p.expect(launcher, 1, "is not paused", "Order is no longer certain")
	printed := regexp.MustCompile(`(?m)^  offset-sidecar groups (.* --execute)`).
		FindAllStringSubmatch(strings.Join(launcher.Lines(), "\n"), -1)
	if len(printed) != 2 {
		t.Fatalf("want a seek and a resume:\n%s", launcher.Tail(10))
	}
	for _, command := range printed {
		p.groups(strings.Fields(command[1])...)
	}
	p.awaitNewRecords()
	p.checkOrder(p.consumer, launcher)
}

func TestStoppedGroupThatGetsAMemberStopsTheWorkers(t *testing.T) {
	t.Parallel()
	s := simpleScene(t)
	s.moveGroupToEnd()
	launcher := s.start(s.app("plain"), "--by-key", "--rate", "1")
	s.await(launcher, "read ")

	rig.StartBackground(t, "production", withEnv(s.app("plain"), "KAFKA_BOOTSTRAP_SERVERS="+s.kafka.Addrs()))
	s.expect(launcher, 1, "has members", "Order is no longer certain", "--to 20 --bootstrap")
}
