//go:build e2e

package backfill

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
)

func TestRecordsThatExpireDuringTheRunAreListedAndTheRestIsProcessed(t *testing.T) {
	t.Parallel()
	s := simpleScene(t)
	s.addRange(0, 200, 210)
	p := s.start(s.app("plain"), "--rate", "3", "--retries", "0")
	s.await(p, "read ")

	var upTo kadm.Offsets
	upTo.AddOffset(s.name, 0, 110, -1)
	_, err := s.admin().DeleteRecords(rig.Context(t), upTo)
	rig.Check(t, err)
	s.expect(p, 1, "offsets 20 to 109 have expired", "Missing: 90 offsets")
	s.records = s.records[110:]
	s.checkNoneMissing(p)
}

// kafkajs fetches by name, and would continue in the new topic.
func TestTopicThatIsRecreatedDuringTheRunFails(t *testing.T) {
	t.Parallel()
	s := simpleScene(t)
	p := s.start(s.driver(rig.AllWorkers()["kafkajs-eager-auto"]), "--rate", "3")
	s.await(p, "read ")

	rig.RecreateTopic(t, s.kafka, s.name)
	s.produce(0, values(300))
	s.expect(p, 1, "or the range file is for another cluster")
}

func TestInterruptedBackfillContinuesWithUnfinishedParts(t *testing.T) {
	t.Parallel()
	s := simpleScene(t)
	first := s.start(s.app("plain"), "--parts", "2")
	s.await(first, "Backfill of group")
	s.expect(s.start(s.app("plain")), 1, "already running")
	s.await(first, "Part 1 is running")
	rig.Check(t, first.Signal(syscall.SIGINT))
	s.expect(first, 1, "interrupted", "Not done: 1 of 2 parts")

	second := s.start(s.app("plain"))
	s.await(second, "read ")
	s.addRange(0, 200, 210)
	s.expect(second, 0, "Done: 50 offsets", "has grown", "Done: 10 offsets")
	s.checkNoneMissing(first, second)
	s.expect(s.start(s.app("plain")), 0, "no records left")
}

// The application commits each group of records before it processes them, and SIGTERM ends it at once.
func TestInterruptedPartResumesBeforeItsLastCommits(t *testing.T) {
	t.Parallel()
	s := newScene(t, rig.SharedLiveKafka(t), 1)
	s.produce(0, values(6000))
	s.addRange(0, 0, 6000)
	first := s.start(s.app("commits-first"), "--rate", "300")
	wait.For(t, "half of the records", func() bool {
		counts, _ := reads(first)
		return len(counts) >= 3000
	})
	rig.Check(t, first.Signal(syscall.SIGINT))
	s.expect(first, 1, "the next run will repeat")

	second := s.start(s.app("commits-first"))
	s.expect(second, 0, "Already done in an earlier run")
	s.checkNoneMissing(first, second)
}

// securedScene has three brokers, which the backfill reaches with TLS and SCRAM.
func securedScene(t *testing.T) *scene {
	const module = "org.apache.kafka.common.security.scram.ScramLoginModule required"
	dir := t.TempDir()
	rig.NewCertAuthority(t).Issue(t, dir, "broker", "localhost")
	key, keyErr := os.ReadFile(filepath.Join(dir, "broker.key"))
	certificate, certificateErr := os.ReadFile(filepath.Join(dir, "broker.crt"))
	rig.Check(t, errors.Join(keyErr, certificateErr))
	keystore := filepath.Join(dir, "broker.pem")
	rig.ReplaceFile(t, keystore, append(key, certificate...))

	port, err := loopback.Reserve(3)
	rig.Check(t, err)
	s := newScene(t, rig.OwnKafkaWith(t, lab.KafkaConfig{Brokers: 3, SecurePort: port, Props: map[string]string{
		"ssl.keystore.type": "PEM", "ssl.keystore.location": keystore, "sasl.enabled.mechanisms": "SCRAM-SHA-512",
		"listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": module + ";",
	}}), 3)
	_, err = s.admin().AlterUserSCRAMs(rig.Context(t), nil,
		[]kadm.UpsertSCRAM{{User: "app", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: "secret"}})
	rig.Check(t, err)

	config := filepath.Join(dir, "client.properties")
	rig.ReplaceFile(t, config, []byte("security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n"+
		"ssl.truststore.type=PEM\nssl.truststore.location=broker.ca\n"+
		"sasl.jaas.config="+module+` username="app" password="secret";`))
	s.upstream = []string{"--upstream", fmt.Sprintf("localhost:%d,localhost:%d", port, port+1), "--upstream-config", config}
	return s
}

// childrenOf returns the running children of some processes.
func childrenOf(parents ...int) (children []int) {
	files, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, file := range files {
		pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
		if parent, isRunning := parentOf(pid); isRunning && slices.Contains(parents, parent) {
			children = append(children, pid)
		}
	}
	return children
}

func parentOf(pid int) (parent int, isRunning bool) {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	var state string
	_, err := fmt.Sscan(string(stat[bytes.LastIndexByte(stat, ')')+1:]), &state, &parent)
	return parent, err == nil && state != "Z"
}

func TestRandomKillsLoseNoRecord(t *testing.T) {
	killAtRandom(t, false, drawClient)
}

func TestRandomKillsKeepEachKeyInOrder(t *testing.T) {
	killAtRandom(t, true, drawClient)
}

func drawClient(s *scene, random *rand.Rand) *exec.Cmd {
	names := slices.Sorted(maps.Keys(rig.AllWorkers()))
	name := names[random.IntN(len(names))]
	s.Logf("launching %s", name)
	return s.driver(rig.AllWorkers()[name])
}

func TestRandomKillsLoseNoRecordThatIsCommittedFirst(t *testing.T) {
	killAtRandom(t, false, func(s *scene, _ *rand.Rand) *exec.Cmd { return s.app("commits-first") })
}

// killAtRandom kills an application, a worker, the launcher and a broker in each round, in a random order and at random
// times. Every new launcher draws its application. By key, each has one worker less than the last, and an interruption
// comes first. TEST_SEED selects another sequence.
func killAtRandom(t *testing.T, isByKey bool, draw func(*scene, *rand.Rand) *exec.Cmd) {
	seed := testseed.One(t, 1)
	random := rand.New(rand.NewPCG(seed, 0))
	t.Logf("seed %d", seed)
	s := securedScene(t)
	for partition, count := range []int{6000, 1000, 1000} {
		s.produce(int32(partition), keyed(count))
		s.addRange(int32(partition), random.Int64N(100), int64(count)-random.Int64N(100))
	}
	s.moveGroupToStart()

	var launchers []*lab.Process
	launch := func() *lab.Process {
		flags := []string{"--workers", "4", "--parts", "12"}
		if isByKey {
			// Without the rate, so few parts would be done before most of the faults.
			flags = []string{"--by-key", "--workers", fmt.Sprint(5 - len(launchers)), "--rate", "40"}
		}
		p := s.start(draw(s, random), append(flags, "--retries", "10")...)
		launchers = append(launchers, p)
		return p
	}
	killOne := func(pids []int) {
		if choice := random.Int(); len(pids) > 0 {
			_ = syscall.Kill(pids[choice%len(pids)], syscall.SIGKILL)
		}
	}

	launcher := launch()
	s.await(launcher, "read ")
	if isByKey {
		s.awaitReads(launcher, 4000)
		rig.Check(t, launcher.Signal(syscall.SIGINT))
		s.expect(launcher, 1, "Moved group", "neither skips a record")
		launcher = launch()
		s.await(launcher, "Backfill of group")
	}
	var seen []int
	for _, fault := range slices.Concat(random.Perm(4), random.Perm(4)) {
		time.Sleep(time.Duration(2000+random.IntN(8000)) * time.Millisecond)
		if !launcher.Alive() {
			break
		}
		workers := childrenOf(launcher.Cmd.Process.Pid)
		applications := childrenOf(workers...)
		seen = slices.Concat(seen, workers, applications)

		victim := []string{"application", "worker", "launcher", "broker"}[fault]
		t.Logf("killing: %s", victim)
		switch victim {
		case "application":
			killOne(applications)
		case "worker":
			killOne(workers)
		case "launcher":
			launcher.Kill()
			launcher = launch()
			s.await(launcher, "Backfill of group")
		case "broker":
			s.kafka.Brokers[random.IntN(3)].Kill()
			rig.RestoreBrokers(t, s.kafka)
		}
	}

	s.expect(launcher, 0)
	s.checkNoneMissing(launchers...)
	if isByKey {
		s.checkOrder(launchers...)
	}
	for _, pid := range seen {
		wait.For(t, fmt.Sprintf("process %d to exit", pid), func() bool {
			_, isRunning := parentOf(pid)
			return !isRunning
		})
	}
}

func TestBackfillOutlastsTheOnlyBroker(t *testing.T) {
	s := newScene(t, rig.OwnKafka(t, lab.Newest), 1)
	s.produce(0, values(1000))
	s.addRange(0, 0, 1000)
	p := s.start(s.app("plain"), "--workers", "2", "--rate", "100")
	s.await(p, "read ")

	s.kafka.Brokers[0].Kill()
	rig.RestoreBrokers(t, s.kafka)
	s.expect(p, 0)
	s.checkNoneMissing(p)
}

// For a moment after its start, a broker with ZooKeeper denies that its topics exist.
func TestBackfillOutlastsRestartsOfABrokerWithZooKeeper(t *testing.T) {
	s := newScene(t, rig.OwnKafka(t, lab.Oldest), 1)
	s.produce(0, values(3000))
	s.addRange(0, 0, 3000)
	p := s.start(s.app("plain"), "--rate", "50", "--retries", "0")
	s.await(p, "read ")

	for range 3 {
		rig.Check(t, s.kafka.Brokers[0].Signal(syscall.SIGTERM))
		_, err := s.kafka.Brokers[0].Wait()
		rig.Check(t, err)
		rig.RestoreBrokers(t, s.kafka)
	}
	s.expect(p, 0)
	s.checkNoneMissing(p)
}
