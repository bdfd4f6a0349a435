//go:build e2e

package seek

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Each story misleads a diagnosis that looks only at the group's present state. They run side by side.
func TestVerdictsOnMisleadingGroups(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	k := rig.SharedLiveKafka(t)

	stories := map[string]func(probed){
		"closes-classic": func(p probed) { p.closesAsItCrashes("librdkafka-eager-batch") },
		"closes-kip848":  func(p probed) { p.closesAsItCrashes("librdkafka-kip848-batch") },
		"one-partition":  probed.stopsInOnePartition,
		"relayed":        probed.crashesWhileRelayed,
		"no-rates":       probed.hasBacklogWithoutRates,
		"expired":        probed.losesRecordsToRetention,
	}
	rig.RunEach(t, stories, len(stories), func(t *testing.T, name string, story func(probed)) {
		story(probed{t, k, rig.StartSidecar(t, k), "verdict-" + name})
	})
}

func (p probed) closesAsItCrashes(variant string) {
	g := p.busyTopic()
	worker := rig.AllWorkers()[variant]
	running := g.Start(p.T, worker)[0]
	g.Poison(p.T, 3, "close")

	// The history of rebalances shows only five crashes.
	moreThanFive := regexp.MustCompile(`crashed or left ([6-9]|\d\d+) times`)
	p.awaitReport(func(r *report.Report) bool {
		if !running.Alive() {
			time.Sleep(3 * time.Second)
			running = g.Join(p.T, worker)
		}
		return r.Status == "crashing" && r.Progress == "stalled" && r.State == "Empty" &&
			moreThanFive.MatchString(r.Verdict)
	})
	rig.CheckContains(p.T, p.list(), "crashing")
}

func (p probed) stopsInOnePartition() {
	var isStuck atomic.Bool
	g := p.busyTopic()
	hung := p.consume(func(r *kgo.Record) bool { return r.Partition > 0 || !isStuck.Load() })
	g.WaitCommitted(p.T)

	isStuck.Store(true)
	p.await("stalled", "1 of 4 partitions")
	p.awaitFailure()

	hung.Close()
	p.consume(readAll)
	g.WaitCommitted(p.T)
	if passes, body := probeConsumers(p.T, p.sidecar); !passes {
		p.Errorf("after the restart: %s", body)
	}
}

func (p probed) crashesWhileRelayed() {
	g := p.busyTopic()
	worker := rig.AllWorkers()["librdkafka-eager-batch"]
	direct := rig.NewClient(p.T, p.kafka.Addrs(), kgo.ConsumerGroup(p.name), kgo.ConsumeTopics(p.name),
		kgo.Balancers(kgo.RangeBalancer()), kgo.DisableAutoCommit())
	direct.PollRecords(p.Context(), 1)
	running := g.Join(p.T, worker)
	p.awaitReport(func(r *report.Report) bool {
		return r.State == "Stable" && len(r.Members) == 2 && len(r.DirectMembers) == 1
	})

	g.Append(p.T, 3, 1, "crash")
	direct.Close()

	// Each successor waits in its join until the crashed member's session has expired.
	crashes := 0
	p.awaitReport(func(r *report.Report) bool {
		if len(r.DirectMembers) > 0 {
			p.Fatal(r.Summary)
		}
		if !running.Alive() {
			crashes++
			time.Sleep(5 * time.Second)
			running = g.Join(p.T, worker)
		}
		return crashes == 2
	})
}

func (p probed) hasBacklogWithoutRates() {
	p.oldTopic(3000)
	p.consume(readSlowly)
	p.await("moving", "is catching up")

	// The rates start again after a seek.
	rig.RunCLI(p.T, []string{"groups", "seek", p.name, "--topic", p.name, "--to", "1000", "--live", "--execute",
		"--bootstrap", p.sidecar.Addr()})
	r := p.awaitReport(func(r *report.Report) bool { return strings.Contains(r.Summary, "Its rates are not known") })
	rig.CheckContains(p.T, r.Summary, "whether it will catch up is not known yet")
}

func (p probed) losesRecordsToRetention() {
	p.oldTopic(100)
	rig.CommitEventually(p.T, p.sidecar, p.name, p.name, 10)
	var start kadm.Offsets
	start.AddOffset(p.name, 0, 60, -1)
	_, err := rig.NewAdmin(p.T, p.kafka.Addrs()).DeleteRecords(p.Context(), start)
	rig.Check(p.T, err)

	r := p.awaitReport(func(r *report.Report) bool { return strings.Contains(r.Summary, "were deleted") })
	if !strings.Contains(r.Steps[0].Text, "auto.offset.reset=latest") {
		p.Fatalf("the first step is: %s", r.Steps[0])
	}
	rig.RunCLI(p.T, r.Steps[0].Command.Args[1:])

	consumer := rig.NewClient(p.T, p.sidecar.Addr(), kgo.ConsumerGroup(p.name), kgo.ConsumeTopics(p.name),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()))
	fetches := consumer.PollRecords(p.Context(), 1)
	rig.Check(p.T, fetches.Err())
	if first := fetches.Records()[0].Offset; first != 60 {
		p.Errorf("the consumer starts at offset %d, want 60", first)
	}
}

func TestVerdictsAfterFailover(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "a group is unread only 100 s after the failover")
	rig.UseDefaults(t)
	k := rig.SharedLiveKafka(t)
	cluster := rig.StartCluster(t, k, 3, 3)
	active := rig.ActiveSidecar(t, cluster)
	follower := rig.RunningExcept(cluster, active)[0]

	healthy := probed{t, k, follower, "failover-a-healthy"}
	healthy.quietTopic()
	healthy.consume(readAll)
	for name, records := range map[string]int{"failover-b-far": 3000, "failover-c-further": 6000} {
		slow := probed{t, k, follower, name}
		slow.oldTopic(records)
		slow.consume(readSlowly)
	}

	hung := probed{t, k, follower, "failover-hung"}
	g := hung.busyTopic()
	worker := rig.AllWorkers()["librdkafka-eager-auto"]
	worker.Client = worker.WithMode(worker.Mode, "E2E_MAX_POLL_MS=20000")
	g.Start(t, worker)
	g.Append(t, 3, 1, "hang")
	hung.awaitReport(func(r *report.Report) bool { return r.State == "Empty" })

	active.Kill()
	rig.ActiveSidecar(t, cluster)
	var list string
	wait.For(t, "the first scan", func() bool {
		list = healthy.list()
		return regexp.MustCompile(`a-healthy.*(idle|moving)`).MatchString(list)
	})
	if !regexp.MustCompile(`(?s)c-further.*b-far.*a-healthy.*being measured again`).MatchString(list) {
		t.Errorf("the backlogs should come first, with a note:\n%s", list)
	}

	r := hung.awaitReport(func(r *report.Report) bool { return r.Status == "unread" })
	hung.awaitFailure()
	advice := strings.Join(r.Advice, "\n")
	if strings.Contains(advice, "delete") || !strings.Contains(advice, "hangs") {
		t.Errorf("the advice for a hung consumer is:\n%s", advice)
	}
}

func readAll(*kgo.Record) bool { return true }

func readSlowly(*kgo.Record) bool {
	time.Sleep(time.Second / 3)
	return true
}

// oldTopic creates a topic of one partition, whose records are 11 minutes old.
func (p probed) oldTopic(count int) {
	topic := rig.CreateTopic(p.T, p.kafka, p.name, 1)
	records := make([]*kgo.Record, count)
	for i := range records {
		records[i] = &kgo.Record{Topic: topic, Timestamp: time.Now().Add(-11 * time.Minute)}
	}
	rig.Check(p.T, rig.NewClient(p.T, p.kafka.Addrs()).ProduceSync(p.Context(), records...).FirstErr())
}

// list returns the output of 'groups list', or its error.
func (p probed) list() string {
	out, err := rig.TryCLI(p.T, "groups", "list", "--admin", p.sidecar.AdminAddr())
	if err != nil {
		return err.Error()
	}
	return out
}

// awaitReport returns the first report that matches.
func (p probed) awaitReport(matches func(*report.Report) bool) (r *report.Report) {
	p.Helper()
	wait.NoError(p.T, func() error {
		// Each report asks the broker.
		time.Sleep(time.Second)
		resp, err := http.Get("http://" + p.sidecar.AdminAddr() + "/groups/" + p.name + "?format=json")
		if err != nil {
			return err
		}
		defer func() { _ = resp.Body.Close() }()

		r = &report.Report{}
		if err := json.NewDecoder(resp.Body).Decode(r); err != nil {
			return err
		}
		if !matches(r) {
			return fmt.Errorf("the status is %q: %s %+v", r.Status, r.Summary, r.Stuck)
		}
		return nil
	})
	p.Log(r.Status, r.Verdict, r.Evidence)
	return r
}
