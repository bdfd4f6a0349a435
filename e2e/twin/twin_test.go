//go:build e2e

package twin

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

var (
	seeds  = flag.Uint64("seeds", 0, "how many stories TestSeededStories draws")
	atOnce = flag.Int("stories", 10, "how many stories run at a time")
)

func TestMain(m *testing.M) { rig.Main(m) }

var stories = map[string]string{
	"assign-half-direct": `librdkafka assign 2; start 0; wait 20; start direct 1; settle; stop 1; wait 3; start direct 1`,
	"hung-and-stray":     `librdkafka kip848 3; start; settle; hang 0; wait 1; start direct 3; wait 40`,
	"disk-returns-first": `franz-go cooperative 3; start; settle; wait 5; lose; return 0; wait 5; start 1 2`,
	"disk-returns-last":  `franz-go eager 3; start; settle; wait 5; lose; start 1 2; wait 40; return 0`,
	"disk-meets-one-pod": `librdkafka assign 2; start; settle; lose; start 1; wait 25; return 0`,
	"add-and-roll-back":  `java cooperative 2; start direct; settle; roll; wait 25; settle; roll direct`,
	"rollout":            `librdkafka transactional 3; start; settle; roll`,
	"recreate":           `librdkafka static 3; start; settle; stop; start`,
	"crash-loop":         `librdkafka eager 3; start; settle; crash 0; wait 5; crash 0; wait 5; crash 0`,
	"majority-lost":      `franz-go kip848 3; start; settle; wait 5; lose 0 1; wait 20; start 0 1`,
}

func TestStories(t *testing.T) { expectNoWorse(t, stories) }

func TestSeededStories(t *testing.T) {
	drawn := map[string]string{}
	for seed := range max(*seeds, 3) {
		drawn[fmt.Sprint(seed)] = drawStory(seed)
	}
	expectNoWorse(t, drawn)
}

func expectNoWorse(t *testing.T, stories map[string]string) {
	binary, k := currentBinary(t), startKafka(t)
	rig.RunEach(t, stories, *atOnce, func(t *testing.T, _, text string) { newTwin(t, k, binary, text).expectNoWorse() })
}

func currentBinary(t *testing.T) string {
	binary, err := lab.Binary()
	rig.Check(t, err)
	return binary
}

// The checks can fail: 0.4.0 was worse than Kafka in these stories.
func TestKnownFaultsAreFound(t *testing.T) {
	rig.LongOnly(t, "some stories end only with a timeout")
	binary, k := rig.BuildVersion(t, "0.4.0"), startKafka(t)
	faults := map[string]string{
		"assign-half-direct": "it skips", "hung-and-stray": "all pods stop",
		"disk-returns-first": "does not settle", "disk-returns-last": "does not settle",
	}
	rig.RunEach(t, faults, *atOnce, func(t *testing.T, name, want string) {
		w := newTwin(t, k, binary, stories[name])
		w.play()
		problems := strings.Join(w.compare(w.outcomes()), "; ")
		t.Log(problems)
		rig.CheckContains(t, problems, want)
	})
}

func TestManualListsAcceptedDifferences(t *testing.T) {
	manual, err := os.ReadFile(filepath.Join(rig.Paths(t).Root, "docs/guarantees.md"))
	rig.Check(t, err)
	for _, d := range acceptedDifferences {
		rig.CheckContains(t, string(manual), fmt.Sprintf("| %s | %.0f s |", d.name, d.margin.Seconds()))
	}
}

// startKafka starts a broker with Kafka's default group settings.
func startKafka(t *testing.T) *lab.Kafka {
	props := map[string]string{"group.initial.rebalance.delay.ms": "3000", "broker.session.timeout.ms": "60000"}
	_, err := lab.Build("./e2e/clients/franz") // now, so that no story waits for it
	rig.Check(t, err)
	k := rig.OwnKafkaWith(t, lab.KafkaConfig{Props: props})
	rig.WaitOffset(t, rig.NewAdmin(t, k.Addrs()), "none", "", -1) // creates __consumer_offsets
	return k
}

type twin struct {
	t *testing.T
	story
	kafka           *lab.Kafka
	alone, sidecars *side
}

func newTwin(t *testing.T, k *lab.Kafka, binary, text string) *twin {
	t.Log(text)
	story := parseStory(t, text)
	if story.has("restart-broker") {
		k = startKafka(t)
	}
	name := "twin-" + strings.ToLower(filepath.Base(t.Name()))
	source := startSource(t, k, name)
	t.TempDir() // the first call registers the removal, which must come after the sides have closed
	newSide := func(suffix string) *side {
		s := &side{t: t, story: story, name: rig.CreateTopic(t, k, name+suffix, 1), broker: k.Addrs(), source: source}
		t.Cleanup(s.close)
		return s
	}
	w := &twin{t, story, k, newSide("-kafka"), newSide("-sidecars")}
	w.sidecars.addSidecars(binary)
	return w
}

func (w *twin) expectNoWorse() {
	w.play()
	for _, problem := range w.compare(w.outcomes()) {
		w.t.Error("with sidecars,", problem)
	}
}

// play runs the steps. The sides wait for each other only before a broker restart, so that one's delay does not hide in
// the other's.
func (w *twin) play() {
	for steps := w.steps; len(steps) > 0; {
		n := slices.IndexFunc(steps, func(s step) bool { return s.verb == "restart-broker" })
		if n < 0 {
			n = len(steps)
		}
		var sides sync.WaitGroup
		for _, s := range []*side{w.alone, w.sidecars} {
			sides.Go(func() {
				for _, next := range steps[:n] {
					s.do(next)
				}
			})
		}
		sides.Wait()
		if steps = steps[n:]; len(steps) > 0 {
			w.restartBroker()
			steps = steps[1:]
		}
	}
}

func (w *twin) outcomes() (alone, sidecars outcome) {
	alone, sidecars = w.alone.outcome(), w.sidecars.outcome()
	w.t.Logf("%s\nKafka alone:   %v\nwith sidecars: %v", w.t.Name(), alone, sidecars)
	if alone.stuck != nil {
		w.t.Fatalf("the story does not settle on Kafka alone: %v", alone.stuck)
	}
	return alone, sidecars
}

func (w *twin) restartBroker() {
	broker := w.kafka.Brokers[0]
	rig.Check(w.t, broker.Signal(syscall.SIGTERM))
	<-broker.Done()
	rig.RestoreBrokers(w.t, w.kafka)
}
