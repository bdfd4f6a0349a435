package incidents

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kadm"
)

const (
	ruleQuietSkip    = "a command skips no record in a partition without an offset, unless it names the partition"
	ruleQuietKnown   = "a command names a partition without an offset only for a reason that the manual gives"
	ruleQuietStart   = "a partition's first offset is where a consumer began, or the start of an empty log"
	ruleQuietRepeat  = "a consumer that does not commit gets no offset that repeats a long log"
	ruleQuietAtRest  = "without a command, only consumers store offsets"
	ruleQuietRelease = "a release's range starts where it began"
)

const (
	busyPartition      = 0
	emptyPartition     = 9 // gets no record during a command
	maxRepeatedRecords = 1000
)

// quietStory is a group in which only busyPartition is sure to get records. The others may have old ones, and get new
// ones while commands run.
type quietStory struct {
	*operator
	// mayBeUnknown is set once an event may have hidden a beginning from the sidecars.
	mayBeUnknown bool
	// excused has the partitions in which a skip is not the fault of a later command.
	excused map[int32]bool
}

// An operator works on the one busy partition of a group. The others have no offset.
func TestQuietPartitions(t *testing.T) {
	forEachSeed(t, tier.Size(2, 24, 300), func(t *testing.T, random *rand.Rand) {
		playQuietStory(newWorld(t, random, oneOf(random, 1, 1, 1, 1, 1, 3)))
	})
}

func playQuietStory(w *world) {
	app := drawQuietApplication(w)
	s := &quietStory{operator: w.newOperator("ann", app), excused: map[int32]bool{}}
	for i := range oneOf(w.random, 1, 2, 3) {
		app.startReplica(w.Pods[i%len(w.Pods)])
	}
	time.Sleep(30*time.Second + upTo(w.random, time.Minute))

	if len(app.neverCommitsIn) > 0 && w.random.IntN(2) == 0 {
		app.topic.produce(1, maxRepeatedRecords+1, time.Now())
		time.Sleep(30 * time.Second)
	}
	switch w.random.IntN(4) {
	case 0:
		w.play(event{"a sidecar restarts, while its consumers run on", (*world).restartSidecar})
		s.mayBeUnknown = true
	case 1:
		e := oneOf(w.random, restart, replace)
		w.play(e)

		// A replacement runs beside its predecessor, in the same pod and under the same client id.
		s.mayBeUnknown = e.name == replace.name
	}
	time.Sleep(20 * time.Second)
	s.checkAtRest()

	// Otherwise a rebalance would take no time, and no record could arrive during it.
	latency := memnet.Link{Delay: oneOf(w.random, 100*time.Millisecond, 400*time.Millisecond)}
	for _, pod := range w.Pods {
		w.Network.SetLink(w.KafkaHost, pod.Host, latency)
	}
	for range oneOf(w.random, 0, 1, 1, 1, 1, 2) {
		s.change(s.drawCommand()...)
		time.Sleep(20*time.Second + upTo(w.random, 20*time.Second))
	}
	s.checkRelease()
}

func drawQuietApplication(w *world) *application {
	t := &topic{name: "orders", interval: produceInterval, traffic: []traffic{busy}}
	for range 8 {
		t.traffic = append(t.traffic, oneOf(w.random, traffic{name: "empty"}, traffic{name: "quiet", initial: 1},
			traffic{name: "quiet", initial: 40}))
	}
	t.traffic = append(t.traffic, traffic{name: "empty"})

	// The other kinds commit a position in each partition, or have their own.
	candidates := slices.DeleteFunc(slices.Clone(kinds), func(k kind) bool {
		commitsWork := k.commits == afterBatch && k.rebalancesInPoll || k.commits == changes
		isPlain := k.work == inLoop && !k.keepsOwnOffsets && !k.isJob && !k.commitsRarely && !k.fetchesAsOther
		return !commitsWork || !isPlain
	})
	app := &application{
		kind: oneOf(w.random, candidates...), group: "billing", topic: w.startTopic(t, 0), clientID: "app",
		protocol: oneOf(w.random, eager, eager, eager, cooperative, kip848), startsLatest: w.random.IntN(4) > 0,
		cost: time.Millisecond,
	}
	app.neverCommitsIn = oneOf(w.random, nil, nil, t.all()[1:], t.all()[1:], t.all())
	w.tell("the application never commits in %v", app.neverCommitsIn)
	return w.addApplication(app, 0)
}

func (w *world) restartSidecar() {
	pod := w.apps[0].replicas[0].pod
	w.updateTerminals(pod)
	pod.Stop()
	pod.Start()
}

func (s *quietStory) drawCommand() []string {
	name, busy := s.app.group, fmt.Sprintf("--topic=%s:%d", s.app.topic.name, busyPartition)
	commands := [][]string{
		{"groups", "pause", name, busy, "--execute"},
		{"groups", "seek", name, busy, "--to=-5", "--live", "--execute"},
		{"groups", "throttle", name, "--rate=5000", "--execute"},
	}
	return oneOf(s.random, commands...)
}

// storedOffsets returns the group's offsets, as a consumer would get them.
func (s *quietStory) storedOffsets() map[int32]int64 {
	client := s.w.terminal(s.random).Client()
	defer client.Close()
	fetched, err := kadm.NewClient(client).FetchOffsets(s.w.t.Context(), s.app.group)
	if err != nil {
		s.w.t.Errorf("fetching the offsets: %v", err)
	}

	offsets := map[int32]int64{}
	for p, o := range fetched[s.app.topic.name] {
		if o.At >= 0 {
			offsets[p] = o.At
		}
	}
	return offsets
}

func (s *quietStory) checkAtRest() {
	for p, offset := range s.storedOffsets() {
		s.app.with(p, func(l *partitionLedger) {
			if !l.sent[offset] {
				s.w.fail(ruleQuietAtRest, "partition %d has the offset %d, which no consumer has committed", p, offset)
			}
		})
	}
}

// quietLog is a partition without an offset, as it was before a command.
type quietLog struct {
	end       int64
	beginning int64 // of its present consumer
	first     int64 // the first beginning of any consumer, which a later reset does not replace
}

// change runs a command, and ends a pause again. Meanwhile, each quiet partition but one gets a record.
func (s *quietStory) change(args ...string) {
	stored := s.storedOffsets()
	hasCommitted := stored[busyPartition] > 0
	before := map[int32]quietLog{}
	for _, p := range s.app.topic.all()[1:] {
		end := s.app.topic.end(p)
		s.app.with(p, func(l *partitionLedger) {
			if _, hasOffset := stored[p]; !hasOffset && len(l.tenures) > 0 {
				before[p] = quietLog{end, l.tenures[len(l.tenures)-1].start, l.tenures[0].start}
			}
		})
	}

	var producers sync.WaitGroup
	for _, p := range s.app.topic.all()[1:emptyPartition] {
		delay := 2*time.Second + upTo(s.random, 3*heartbeatInterval)
		producers.Go(func() {
			time.Sleep(delay)
			s.app.topic.produce(p, 1, time.Now())
		})
	}
	run := s.operator.change
	if args[1] == "seek" {
		run = s.moveOffsets
	}
	r := run(args...)
	named := namedBy(r)
	producers.Wait()

	for _, p := range named {
		s.excused[p] = true
	}
	time.Sleep(15 * time.Second)

	after := s.storedOffsets()
	for p, log := range before {
		s.checkNotSkipped(p, log.end, r)
		if offset, hasOffset := after[p]; hasOffset {
			s.checkStart(p, offset, log, hasCommitted)
		}

		isFarBehind := s.app.startsLatest && log.end-log.first > maxRepeatedRecords
		hasReason := p != emptyPartition && (s.mayBeUnknown || s.app.startsLatest && !hasCommitted || isFarBehind)
		if slices.Contains(named, p) && !hasReason {
			s.w.fail(ruleQuietKnown, "partition %d is named:\n%s", p, r.text)
		}
	}
	if args[1] == "pause" {
		for _, p := range namedBy(s.operator.change("groups", "resume", s.app.group, "--execute")) {
			s.excused[p] = true
		}
	}
}

// namedBy returns the partitions in which a command says that it may have skipped records.
func namedBy(r *result) (partitions []int32) {
	type impact struct {
		MaySkip []offsetRow `json:"may_skip"`
	}
	var printed struct {
		impact
		Running []impact `json:"running"`
	}
	_ = json.Unmarshal([]byte(r.stdout), &printed) // a failure may print none

	for _, group := range append(printed.Running, printed.impact) {
		for _, row := range group.MaySkip {
			if r.code == exit.Partial {
				partitions = append(partitions, row.Partition)
			}
		}
	}
	return partitions
}

// checkNotSkipped checks the record that has arrived during a command.
func (s *quietStory) checkNotSkipped(p int32, offset int64, r *result) {
	s.app.with(p, func(l *partitionLedger) {
		if p != emptyPartition && !l.wasEverProcessed(offset) && !s.excused[p] {
			s.w.fail(ruleQuietSkip, "record %d of partition %d was never processed:\n%s", offset, p, r.text)
		}
	})
}

// checkStart checks an offset that a partition has got during a command, unless a consumer has committed it.
func (s *quietStory) checkStart(p int32, offset int64, log quietLog, hasCommitted bool) {
	s.app.with(p, func(l *partitionLedger) {
		isBeginning := slices.ContainsFunc(l.tenures, func(t tenure) bool { return t.start == offset })
		switch {
		case l.sent[offset] || log.end == 0 && offset == 0:
		case !isBeginning || offset > log.beginning:
			s.w.fail(ruleQuietStart, "partition %d has got the offset %d, but its consumer began at %d", p, offset, log.beginning)
		case !hasCommitted:
			s.w.fail(ruleQuietRepeat, "partition %d has got the offset %d, although the group has never committed", p, offset)
		case s.app.startsLatest && log.end-offset > maxRepeatedRecords:
			s.w.fail(ruleQuietRepeat, "partition %d has got the offset %d, and its log ends at %d", p, offset, log.end)
		}
	})
}

// checkRelease has each quiet partition get a record, stops the application, and checks its range.
func (s *quietStory) checkRelease() {
	a := s.app
	if len(a.neverCommitsIn) > 0 {
		return
	}
	for _, p := range a.topic.all() {
		a.topic.produce(p, 1, time.Now())
	}
	a.topic.stop()
	time.Sleep(time.Minute)
	a.stopReplicas(a.replicas...)
	time.Sleep(10 * time.Second)

	r := s.run("groups", "range", a.group, "--release", a.clientID)
	s.w.tell("%s: range --release %s: exit %d", s.name, a.clientID, r.code)
	isIncomplete := r.code == exit.Partial && s.mayBeUnknown && strings.Contains(r.text, "where the release began")
	if r.code != exit.OK && !isIncomplete {
		s.w.fail(ruleReleaseKnown, "the range has exited with %d:\n%s", r.code, r.text)
	}

	file, _ := rangefile.Parse("stdout", []byte(r.stdout)) // an empty one is refused
	for _, p := range a.topic.all()[1:] {
		a.with(p, func(l *partitionLedger) {
			if beginning := l.tenures[0].start; beginning > 0 && has(file, p, beginning-1) {
				s.w.fail(ruleQuietRelease, "partition %d began at %d, but the file has %v", p, beginning, file.Ranges)
			}
			for _, done := range l.processed {
				if r.code == exit.OK && !has(file, p, done.offset) {
					s.w.fail(ruleRelease, "record %d of partition %d is not in %v", done.offset, p, file.Ranges)
				}
			}
		})
	}
}
