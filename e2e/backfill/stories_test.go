//go:build e2e

package backfill

import (
	"os"
	"os/exec"
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

// behindShell returns a command in which a shell starts app, and waits for it.
func behindShell(app *exec.Cmd) *exec.Cmd {
	cmd := exec.Command("sh", append([]string{"-c", `"$@"; exit $?`, "sh"}, app.Args...)...)
	cmd.Env = app.Env
	return cmd
}

func withEnv(app *exec.Cmd, env ...string) *exec.Cmd {
	app.Env = append(app.Environ(), env...)
	return app
}

func (s *scene) checkNothingRead(p *lab.Process) {
	s.Helper()
	if counts, _ := reads(p); len(counts) > 0 {
		s.Errorf("%d records were processed, want none", len(counts))
	}
}

func TestSinkWhoseFinalUploadFailsIsNotDone(t *testing.T) {
	t.Parallel()
	s := simpleScene(t)
	s.expect(s.start(behindShell(s.app("fails-at-sigterm")), "--retries", "0"), 1, "exit status 1", "--accept-any-exit")
	s.expect(s.start(s.app("ignores-sigterm"), "--retries", "0", "--max-drain", "1s"), 1, "killed after --max-drain")
	if _, err := os.Stat(s.path + ".done"); err == nil {
		t.Error("the part was recorded as done")
	}
	s.expectExact(s.start(behindShell(s.app("plain"))))
}

func TestLookupGroupIsRefusedUntilItMayRead(t *testing.T) {
	t.Parallel()
	s := simpleScene(t)
	table := newScene(t, s.kafka, 1)
	table.produce(0, values(100))
	app := withEnv(s.app("looks-up"), "TABLE_TOPIC="+table.name)
	s.expect(s.start(app), 1, "--read-group "+s.name+"-table", "--pause-other-groups")
	s.expectExact(s.start(app, "--read-group", "*-table"), "table has 100")
}

func TestSlowLastRecordDoesNotBringTheNextOne(t *testing.T) {
	t.Parallel()
	s := newScene(t, rig.SharedLiveKafka(t), 1)
	s.produce(0, slices.Concat(values(16), []string{"slow", "crash"}))
	s.addRange(0, 10, 17)
	s.expectExact(s.start(s.app("plain"), "--retries", "0"))
}

func TestApplicationThatAssignsGetsNothing(t *testing.T) {
	t.Parallel()
	s := newScene(t, rig.SharedLiveKafka(t), 2)
	s.produce(0, values(40))
	s.produce(1, values(40))
	s.addRange(0, 0, 40)
	p := s.start(s.app("assigns"), "--join-timeout", "20s")
	s.expect(p, 1, "assign()")
	s.checkNothingRead(p)
}

func TestCopyThatJoinsProductionIsStoppedBeforeTheJoinTimeout(t *testing.T) {
	t.Parallel()
	s := simpleScene(t)
	app := s.app("plain")
	own := exec.Command("env", append([]string{"KAFKA_BOOTSTRAP_SERVERS=" + s.kafka.Addrs()}, app.Args...)...)
	own.Env = app.Env
	s.expect(s.start(own, "--join-timeout", "1h"), 1, "has joined production's group")
}

func TestApplicationWithTLSOrSASLIsRefusedBeforeTheJoinTimeout(t *testing.T) {
	t.Parallel()
	s := simpleScene(t)
	s.expect(s.start(s.app("tls"), "--join-timeout", "1h"), 1, "TLS handshake")
	s.expect(s.start(s.app("sasl"), "--join-timeout", "1h"), 1, "SASL request, which the broker has refused")
}

func TestJobThatEndsByItselfRunsOnce(t *testing.T) {
	t.Parallel()
	s := newScene(t, rig.SharedLiveKafka(t), 2)
	for partition := range int32(2) {
		s.produce(partition, values(700))
		s.addRange(partition, 20, 700)
	}
	kcat := exec.Command("sh", "-c", `exec kcat -b "$KAFKA_BOOTSTRAP_SERVERS" -G "$0" -e -f 'read 1 %p %o\n' "$0"`, s.name)
	s.expectExact(s.start(kcat, "--retries", "0", "--final-wait", "1h"))
}

func TestCommitOnRevocationFinishesAStalledPart(t *testing.T) {
	t.Parallel()
	s := simpleScene(t)
	s.expectExact(s.start(s.app("commits-on-revocation"), "--retries", "0", "--stall-timeout", "15s"))
}

func TestIdleConsumerMayBeRenewed(t *testing.T) {
	t.Parallel()
	s := newScene(t, rig.SharedLiveKafka(t), 1)
	s.produce(0, values(1000))
	s.addRange(0, 0, 1000)
	retry := newScene(t, s.kafka, 1)
	p := s.start(withEnv(s.app("renews-idle-consumer"), "RETRY_TOPIC="+retry.name), "--retries", "0")
	s.expect(p, 0, "the idle consumer has joined")
	s.checkNoneMissing(p)
}

func TestTopicThatIsNotReadIsListedAndTheRestIsProcessed(t *testing.T) {
	t.Parallel()
	s := simpleScene(t)
	retired := newScene(t, s.kafka, 1)
	retired.produce(0, values(10))
	retired.addRange(0, 0, 10)
	rig.Check(t, rangefile.Write(s.path, rangefile.File{Group: s.name, Ranges: s.ranges.Union(retired.ranges)}))

	p := s.start(s.app("plain"), "--parts", "2", "--join-timeout", "20s")
	s.expect(p, 1, "did not subscribe to "+retired.name, "Missing: 10 offsets")
	s.checkNoneMissing(p)
}

// Clients must follow a batch that arrives in several pieces, each without the records before it.
func TestEveryClientReadsALargeBatchInPieces(t *testing.T) {
	s := newScene(t, rig.SharedLiveKafka(t), 1)
	s.records = s.send(s.producer(), 0, values(1500))
	s.addRange(0, 100, 1250)
	forEachClient(s, func(s *scene, app *exec.Cmd) { s.expectExact(s.start(app, "--retries", "0")) })
}
