//go:build e2e

package backfill

import (
	"os/exec"
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

// startAsItIs is like start, without --any-order.
func (s *scene) startAsItIs(app *exec.Cmd, flags ...string) *lab.Process {
	keyless := *s
	keyless.keys = nil
	return keyless.start(app, flags...)
}

// Production has read the newest record of each key by the time of the refusal.
func TestRecordsWithKeysAreRefusedAndTheAdviceKeepsTheirOrder(t *testing.T) {
	t.Parallel()
	p := newProduction(t, 500)
	seek := p.command(nil, "groups", "seek", p.name, "--all-topics", "--to", "latest", "--save", p.path,
		"--bootstrap", p.addr(), "--execute")
	p.expect(seek, 0)
	p.produce(0, keyed(batchSize))
	p.ranges[0].Stop += batchSize
	p.startConsumer()
	rig.WaitOffset(t, p.admin(), p.name, p.name, 500+batchSize)

	refused := p.startAsItIs(p.app("plain"))
	p.expect(refused, 1, "has records with keys", "--by-key", "groups undo", "--any-order")
	p.checkNothingRead(refused)
	p.expect(seek, 0, "has records with keys", p.path+" --by-key")

	p.stopConsumer()
	refused = p.start(p.app("plain"), "--by-key")
	p.expect(refused, 1, "would skip them")
	p.runPrinted(refused, 1)
	launcher := p.start(p.app("plain"), "--by-key", "--workers", "2", "--trust-commits")
	p.expect(launcher, 0, "Moved group")
	p.processes = []*lab.Process{launcher}
	p.startConsumer()
	p.expectToContinue()
}

// A plan has time to read only some of a large range, so a worker must not depend on it.
func TestWorkerDeliversNoKeyThatThePlanHasMissed(t *testing.T) {
	t.Parallel()
	s := newScene(t, rig.SharedLiveKafka(t), 1)
	s.produce(0, slices.Concat(make([]string, 175), []string{"key"}, make([]string, 24)))
	s.addRange(0, 0, 200)

	// A worker stops when its stdin closes.
	app := s.app("plain")
	binary, err := lab.Binary()
	rig.Check(t, err)
	dir := rig.TempDir(t, "worker")
	script := `mkfifo "$0/stdin" && exec "$@" <>"$0/stdin"`
	cmd := exec.Command("sh", slices.Concat([]string{"-c", script, dir, binary, "worker", "run", s.path, "--state-dir", dir,
		"--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--trust-commits"}, s.upstream, []string{"--"}, app.Args)...)
	cmd.Env = app.Environ()
	worker := rig.StartBackground(t, "worker", cmd)
	s.expect(worker, 4)
	if counts, _ := reads(worker); counts[record{0, 175}] > 0 {
		t.Error("the record with a key was processed")
	}
}

func TestRecordsWithoutKeysNeedNoFlag(t *testing.T) {
	t.Parallel()
	s := newScene(t, rig.SharedLiveKafka(t), 1)
	s.produce(0, slices.Concat(keyed(20), make([]string, 100), keyed(30)))
	s.addRange(0, 20, 120)
	s.expectExact(s.startAsItIs(s.app("plain"), "--workers", "2", "--trust-commits"))
}

func TestPrivateOffsetsAreRefusedWithoutTheSidecarsAddress(t *testing.T) {
	for _, mode := range []string{"off", "import"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			p := newProduction(t, 3000)
			p.sidecar = rig.StartSidecar(t, p.kafka, "--upstream-offsets", mode, "--start", "*/*=earliest")
			p.startConsumer()
			p.await(p.consumer, "read ")

			byGroup := *p.scene
			byGroup.path = "--group=" + p.name
			for _, variable := range []string{"OFFSET_SIDECAR_LISTEN=" + p.addr(), "OFFSET_SIDECAR_ADMIN=" + p.sidecar.AdminAddr()} {
				refused := byGroup.start(withEnv(p.app("plain"), variable), "--by-key", "--trust-commits")
				p.expect(refused, 1, "has private offsets", "--bootstrap "+p.addr())
				p.checkNothingRead(refused)
			}

			launcher := p.backfill("--bootstrap", p.addr())
			p.await(launcher, "Waiting up to")
			p.stopConsumer()
			p.expect(launcher, 0, "Moved group")
			p.startConsumer()
			p.expectOnlyNewRecords()
		})
	}
}

// The records that arrive in the empty partitions stand for those that a copy writes to a retry topic.
func TestEmptyPartitionAndRetryTopicFailNothingAndLoseNothing(t *testing.T) {
	t.Parallel()
	s := newScene(t, rig.SharedLiveKafka(t), 2)
	s.produce(0, keyed(300))
	s.addRange(0, 0, 300)
	s.moveGroupToStart()
	retry := newScene(t, s.kafka, 1)

	byGroup := *s
	byGroup.path = "--group=" + s.name
	app := withEnv(s.app("plain"), "MORE_TOPICS="+retry.name)
	launcher := byGroup.start(app, "--by-key", "--workers", "2", "--trust-commits", "--rate", "50")
	s.await(launcher, "read ")
	s.send(s.producer(), 1, keyed(10))
	retry.produce(0, keyed(10))
	s.expectExact(launcher, "Moved group")

	offsets, err := s.admin().FetchOffsets(rig.Context(t), s.name)
	rig.Check(t, err)
	for topic, partition := range map[string]int32{s.name: 1, retry.name: 0} {
		if o, exists := offsets.Lookup(topic, partition); !exists || o.At != 0 {
			t.Errorf("the group would skip the new records of %s-%d", topic, partition)
		}
	}
}
