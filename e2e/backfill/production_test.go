//go:build e2e

package backfill

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// production is a scene whose group runs, by default behind a sidecar. The scene's ranges are the whole topic.
type production struct {
	*scene
	sidecar   *lab.Sidecar // nil without one
	consumer  *lab.Process
	processes []*lab.Process // all that have processed records
}

func newProduction(t *testing.T, records int) *production {
	p := &production{scene: newScene(t, rig.SharedLiveKafka(t), 1)}
	p.produce(0, keyed(records))
	p.ranges = rangefile.Ranges{{Topic: p.name, Stop: int64(records)}}
	rig.SeedOffset(t, p.admin(), p.name, 0, p.name)
	return p
}

func startProduction(t *testing.T, records int, sidecarFlags ...string) *production {
	p := newProduction(t, records)
	p.sidecar = rig.StartSidecar(t, p.kafka, sidecarFlags...)
	p.startConsumer()
	p.await(p.consumer, "read ")
	return p
}

func (p *production) addr() string {
	if p.sidecar == nil {
		return p.kafka.Addrs()
	}
	return p.sidecar.Addr()
}

func (p *production) startConsumer() {
	p.consumer = rig.StartBackground(p.T, "production", withEnv(p.app("plain"), "KAFKA_BOOTSTRAP_SERVERS="+p.addr()))
	p.processes = append(p.processes, p.consumer)
}

// stopConsumer kills the consumer, and removes its member, as the end of its session would.
func (p *production) stopConsumer() {
	p.consumer.Kill()
	described, err := rig.NewAdmin(p.T, p.addr()).DescribeGroups(p.Context(), p.name)
	rig.Check(p.T, err)

	leave := &kmsg.LeaveGroupRequest{Group: p.name}
	for _, m := range described[p.name].Members {
		leave.Members = append(leave.Members, kmsg.LeaveGroupRequestMember{MemberID: m.MemberID})
	}
	_, err = leave.RequestWith(p.Context(), rig.NewClient(p.T, p.addr()))
	rig.Check(p.T, err)
}

// groups runs a subcommand of 'groups' at the sidecar.
func (p *production) groups(args ...string) {
	p.Helper()
	p.expect(p.command([]string{"OFFSET_SIDECAR_LISTEN=" + p.addr()}, append([]string{"groups"}, args...)...), 0)
}

// follow runs a block of the guide. Its kubectl only prints its arguments.
func (p *production) follow(heading string, replacements ...string) *lab.Process {
	replacements = append(replacements, "--workers 16", "--workers 3", "127.0.0.1:19092", p.addr(),
		"offset-sidecar groups", "OFFSET_SIDECAR_LISTEN="+p.addr()+" offset-sidecar groups")
	guide := p.followGuide(heading, map[string]string{"kubectl": `echo kubectl "$@"`}, replacements...)
	p.processes = append(p.processes, guide)
	return guide
}

// backfill starts a backfill of the group by key.
func (p *production) backfill(flags ...string) *lab.Process {
	byGroup := *p.scene
	byGroup.path = "--group=" + p.name
	launcher := byGroup.start(p.app("plain"), append(flags, "--by-key", "--workers", "2", "--trust-commits")...)
	p.processes = append(p.processes, launcher)
	return launcher
}

// runPrinted runs the commands that a process has printed, of which there must be so many.
func (p *production) runPrinted(printer *lab.Process, count int) {
	p.Helper()
	printed := regexp.MustCompile(`(?m)^  offset-sidecar groups (.* --execute)`).
		FindAllStringSubmatch(strings.Join(printer.Lines(), "\n"), -1)
	if len(printed) != count {
		p.Fatalf("want %d commands:\n%s", count, printer.Tail(10))
	}
	for _, command := range printed {
		p.groups(strings.Fields(command[1])...)
	}
}

// expectToContinue checks that production reads new records, and that every key was in order all along.
func (p *production) expectToContinue() {
	p.Helper()
	p.produce(0, keyed(batchSize))
	p.ranges[0].Stop += batchSize
	wait.For(p, "production to read the newest record", func() bool {
		counts, _ := reads(p.consumer)
		return counts[p.records[len(p.records)-1]] > 0
	})
	p.checkOrder(p.processes...)
}

// expectOnlyNewRecords is expectToContinue for a consumer that has started after the group was moved.
func (p *production) expectOnlyNewRecords() {
	p.Helper()
	p.expectToContinue()
	if counts, _ := reads(p.consumer); len(counts) != batchSize {
		p.Errorf("production has read %d records, want only the %d new ones", len(counts), batchSize)
	}
}

// scaleToZero stops the consumer and its sidecar once the guide has asked for that.
func (p *production) scaleToZero(guide *lab.Process) {
	p.await(guide, "kubectl scale")
	p.stopConsumer()
	rig.TerminateCleanly(p.T, p.sidecar)
}

func (p *production) scaleUp() {
	p.sidecar = rig.StartSidecar(p.T, p.kafka)
	p.startConsumer()
}

func TestGuideKeepsEachKeyInOrder(t *testing.T) {
	t.Parallel()
	p := startProduction(t, 9000)
	p.expect(p.follow("Planning"), 0, "Speed-up", "Stop its consumers", "add --execute")

	guide := p.follow("Keeping each key in order")
	p.scaleToZero(guide)
	p.expect(guide, 0, "delivered in order", "Moved group", "Now start the consumers")
	p.expect(p.follow("Keeping each key in order"), 0, "no records left")

	p.scaleUp()
	p.expectOnlyNewRecords()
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
	p.scaleToZero(guide)
	p.expect(guide, 0, "Done: 1,000 offsets", "still paused")
	replay := *p.scene
	replay.ranges = rangefile.Ranges{{Topic: p.name, Start: 500, Stop: 1500}}
	replay.checkOrder(guide)

	p.scaleUp()
	wait.For(t, "the new sidecar has claimed the group", func() bool {
		described, _ := p.admin().DescribeGroups(t.Context(), p.name)
		return len(described[p.name].Members) > 0
	})
	p.runPrinted(guide, 1)
	p.expectOnlyNewRecords()
}

func TestGuideMovesTheGroupThroughASidecarThatStays(t *testing.T) {
	for _, mode := range []string{"mirror", "import"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			p := startProduction(t, 6000, "--upstream-offsets", mode)
			p.groups("pause", p.name, "--execute")
			p.stopConsumer()

			guide := p.follow("If sidecars keep running")
			p.expect(guide, 0, "while the group was stopped", "Moved group")
			p.startConsumer()
			p.runPrinted(guide, 1)
			p.expectOnlyNewRecords()
		})
	}
}

func TestBackfillWaitsUntilTheSidecarsHaveReleasedTheGroup(t *testing.T) {
	t.Parallel()
	p := startProduction(t, 6000)
	p.stopConsumer()
	p.expect(p.backfill(), 0, "is claimed by sidecar cluster", "Moved group")
	p.startConsumer()
	p.expectOnlyNewRecords()
}

func TestGuideWorksOffAPausedPartition(t *testing.T) {
	t.Parallel()
	p := startProduction(t, 9000)
	guide := p.follow("One hot partition, while the others keep running")
	p.expect(guide, 0, "as --assume-paused says", "Moved group", "Resumed")
	p.expectToContinue()
}

func TestPausedGroupWithMembersNeedsTheOperatorsWord(t *testing.T) {
	t.Parallel()
	p := startProduction(t, 6000)
	p.groups("pause", p.name, "--execute")
	p.expect(p.backfill("--wait", "0s"), 1, "add --assume-paused")
	p.expect(p.backfill("--wait", "0s", "--bootstrap", p.addr()), 1, "add --assume-paused")

	// Kafka itself cannot move a claimed group.
	launcher := p.backfill("--assume-paused")
	p.expect(launcher, 0, "groups advance", "groups resume")
	p.runPrinted(launcher, 2)
	p.expectToContinue()
}

func TestOldRecipeIsRefusedAndThePrintedSeekRepairsIt(t *testing.T) {
	t.Parallel()
	p := startProduction(t, 6000)
	p.groups("pause", p.name, "--execute")
	p.groups("seek", p.name, "--all-topics", "--to", "latest", "--live", "--save", p.path, "--execute")
	refused := p.start(p.app("plain"), "--by-key")
	p.expect(refused, 1, "would skip them")
	p.checkNothingRead(refused)

	p.runPrinted(refused, 1)
	launcher := p.start(p.app("plain"), "--by-key", "--workers", "2", "--trust-commits", "--assume-paused", "--bootstrap", p.addr())
	p.processes = append(p.processes, launcher)
	p.expect(launcher, 0, "Moved group")
	p.runPrinted(launcher, 1)
	p.expectToContinue()
}

func TestGroupThatIsResumedHalfwayKillsTheCopiesAndThePrintedSeekRepairsIt(t *testing.T) {
	t.Parallel()
	p := startProduction(t, 6000)
	p.groups("pause", p.name, "--execute")
	launcher := p.backfill("--assume-paused", "--rate", "20")
	p.await(launcher, "read ")

	p.groups("resume", p.name, "--execute")
	p.expect(launcher, 1, "is not paused", "the copies were killed")
	p.runPrinted(launcher, 1)
	p.expectToContinue()
}

func TestStoppedGroupThatGetsAMemberKillsTheCopiesAndSkipsNothing(t *testing.T) {
	t.Parallel()
	p := newProduction(t, 1000)
	launcher := p.backfill("--rate", "1")
	p.await(launcher, "read ")

	p.startConsumer()
	p.expect(launcher, 1, "has members", "the copies were killed", "--to 0 --bootstrap")
	p.processes = []*lab.Process{p.consumer}
	p.expectToContinue()
}

func TestBacklogEndsBeforeAnOpenTransaction(t *testing.T) {
	t.Parallel()
	p := newProduction(t, 100)
	producer := p.producer(kgo.TransactionalID(p.name))
	rig.Check(t, producer.BeginTransaction())
	p.send(producer, 0, keyed(batchSize))

	p.expect(p.command(nil, "groups", "range", p.name, "--backlog", "--bootstrap", p.addr()), 0, `"start": 0, "stop": 100}`)
	p.expectExact(p.backfill())
	rig.WaitOffset(t, p.admin(), p.name, p.name, 100)
}
