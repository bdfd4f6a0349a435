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
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
)

var (
	seeds      = flag.Uint64("seeds", 0, "how many stories TestSeededStories and TestAgedStories draw")
	keepOutput = flag.Bool("keep-output", false, "save the pods' output also if a story passes")
	atOnce     = flag.Int("stories", 10, "how many stories run at a time")
)

func TestMain(m *testing.M) { rig.Main(m) }

var stories = map[string]string{
	"assign-half-direct": `librdkafka assign 2; start 0; wait 20; start direct 1; settle; stop 1; wait 3; start direct 1`,
	"hung-and-stray":     `librdkafka kip848 3; start; settle; hang 0; wait 1; start direct 3; wait 40`,
	"disk-returns-first": `franz-go cooperative 3; start; settle; wait 5; lose; return 0; wait 5; start 1 2`,
	"disk-returns-last":  `franz-go eager 3; start; settle; wait 5; lose; start 1 2; wait 40; return 0`,
	"disk-meets-one-pod": `librdkafka assign 2; start; settle; lose; start 1; wait 25; return 0`,
	"add-and-roll-back":  `java cooperative 2; start direct; settle; roll; wait 25; settle; roll direct`,
	"guided-removal":     `librdkafka cooperative 3; start; settle; handover; settle; roll direct`,
	"rollout":            `librdkafka transactional 3; start; settle; roll`,
	"recreate":           `librdkafka static 3; start; settle; wait 10; stop; start`, // outlasts the election's tenure
	"crash-loop":         `librdkafka eager 3; start; settle; crash 0; wait 5; crash 0; wait 5; crash 0`,
	"majority-lost":      `franz-go kip848 3; start; settle; wait 5; lose 0 1; wait 20; start 0 1`,

	// franz-go is missing for KIP-848, because Kafka rejects the leave of its static members.
	"static-rollback-franz":      `franz-go static 3; start; settle; roll direct`,
	"static-rollback-java":       `java static 3; start; settle; roll direct`,
	"static-rollback-librdkafka": `librdkafka static 3; start; settle; roll direct`,
	"static-rollback-late": `franz-go static 3; start; settle; terminate 0 1; wait 4; start direct 0
		wait 6; start direct 1`,
	"static848-rollback-java":       `java static848 3; start; settle; roll direct`,
	"static848-rollback-librdkafka": `librdkafka static848 3; start; settle; roll direct`,

	"frozen-and-paused": `librdkafka eager 3; start; settle; wait 15; freeze 0; diagnose; pause 0; settle; await-probe 0
		crash 0; wait 5; resume`,
	"frozen-and-stray": `librdkafka kip848 3; start; settle; wait 15; freeze 0; wait 1; start direct 3; wait 60
		await-probe 0; crash 0`,
	"reset-and-suspended": `librdkafka assign 2; start; settle; wait 10; close; reset; suspend-broker 8; open`,
	"reset-transactions":  `franz-go transactional 2; start; settle; wait 10; stop; reset; start`,
	"slow-and-paused":     `franz-go eager 3; start; settle; slow 0; wait 10; pause 1; fast 0; wait 10; resume`,
	"slow-and-rewound":    `java eager 3; start; settle; slow 0; wait 10; undo; fast 0`,
	"frozen-and-rewound":  `librdkafka eager 3; start; settle; wait 15; freeze 0; diagnose; undo; crash 0`,
	"undo-and-migrate":    `librdkafka cooperative 2; start; settle; handover; settle; adopt; settle; undo`,

	"aged-rollout":  `franz-go cooperative 3; start; settle; age 2; settle; roll; wait 10`,
	"aged-pause":    `librdkafka eager 3; start; settle; age 2; settle; pause 0; roll; resume`,
	"aged-kip848":   `java kip848 2; start; settle; age 20; settle; roll; settle; roll direct; settle; roll; wait 30`,
	"aged-stray":    `librdkafka kip848 2; start; settle; age 2; settle; start direct 2; wait 15`,
	"aged-rollback": `librdkafka cooperative 2; start; settle; age 2; settle; roll; roll direct 0; settle; roll direct 1`,
}

func TestStories(t *testing.T) {
	binary, k := currentBinary(t), startKafka(t)
	rig.RunEach(t, stories, *atOnce, func(t *testing.T, _, text string) {
		w := newTwin(t, k, binary, text)
		w.expectNoWorse()
		if w.failedCommands > 0 {
			t.Errorf("%d of the operator's commands failed", w.failedCommands)
		}
	})
}

// In a drawn story, a command may be refused: there may be no quorum, or Kafka may own the group.
func TestSeededStories(t *testing.T) { playSeeds(t, drawStory) }

func TestAgedStories(t *testing.T) { playSeeds(t, drawAgedStory) }

func playSeeds(t *testing.T, draw func(seed uint64) string) {
	drawn := map[string]string{}
	for _, seed := range testseed.Range(0, int(max(*seeds, 3))) {
		drawn[fmt.Sprint(seed)] = draw(seed)
	}
	binary, k := currentBinary(t), startKafka(t)
	rig.RunEach(t, drawn, *atOnce, func(t *testing.T, _, text string) { newTwin(t, k, binary, text).expectNoWorse() })
}

func currentBinary(t *testing.T) string {
	binary, err := lab.Binary()
	rig.Check(t, err)
	return binary
}

// The checks can fail: earlier versions were worse than Kafka in these stories.
func TestKnownFaultsAreFound(t *testing.T) {
	rig.LongOnly(t, "some stories end only with a timeout")
	k := startKafka(t)
	for version, faults := range map[string]map[string]string{
		"0.4.0": {
			"assign-half-direct": "it skips",
			"hung-and-stray":     "all pods stop",
			"disk-returns-first": "does not settle",
			"disk-returns-last":  "does not settle",
		},
		"0.5.0": {
			"frozen-and-paused":   "a healthy member's partition stops",
			"frozen-and-stray":    "a healthy member's partition stops",
			"reset-and-suspended": "a rewind misses",
		},
		"0.6.0": {
			"aged-rollout":  "it forgets a time that undo could reach",
			"aged-pause":    "it skips 10 records",
			"aged-rollback": "does not settle",
		},
	} {
		t.Run(version, func(t *testing.T) {
			binary := rig.BuildVersion(t, version)
			rig.RunEach(t, faults, *atOnce, func(t *testing.T, name, want string) {
				w := newTwin(t, k, binary, stories[name])
				w.play()
				problems := strings.Join(w.compare(w.outcomes()), "; ")
				t.Log(problems)
				rig.CheckContains(t, problems, want)
			})
		})
	}
}

func TestManualListsAcceptedDifferences(t *testing.T) {
	manual, err := os.ReadFile(filepath.Join(rig.Paths(t).Root, "docs/performance.md"))
	rig.Check(t, err)
	for _, d := range acceptedDifferences {
		rig.CheckContains(t, string(manual), fmt.Sprintf("| %s | %.0f s |", d.name, d.margin.Seconds()))
	}
}

// startKafka starts a broker with Kafka's default group settings.
func startKafka(t *testing.T) *lab.Kafka {
	props := map[string]string{
		"group.initial.rebalance.delay.ms": "3000",
		"broker.session.timeout.ms":        "60000",
		"authorizer.class.name":            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"allow.everyone.if.no.acl.found":   "true",
	}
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
	failedCommands  int
}

func newTwin(t *testing.T, k *lab.Kafka, binary, text string) *twin {
	t.Log(text)
	story := parseStory(t, text)
	if story.has("restart-broker", "suspend-broker") {
		k = startKafka(t)
	}
	name := "twin-" + strings.ToLower(filepath.Base(t.Name()))
	source := startSource(t, k, name, story.sourcePartitions())
	t.TempDir() // the first call registers the removal, which must come after the sides have closed
	newSide := func(suffix string) *side {
		s := &side{t: t, story: story, name: rig.CreateTopic(t, k, name+suffix, 1), broker: k.Addrs(), source: source}
		s.journal.episodes = []episode{{kind: story.kind}}
		t.Cleanup(s.close)
		return s
	}
	w := &twin{t: t, story: story, kafka: k, alone: newSide("-kafka"), sidecars: newSide("-sidecars")}
	w.sidecars.addSidecars(binary)
	if story.isAged() {
		w.addRetiredTopic()
	}
	return w
}

func (w *twin) expectNoWorse() {
	w.play()
	for _, problem := range w.compare(w.outcomes()) {
		w.t.Error("with sidecars,", problem)
	}
}

// play runs the steps. The sides wait for each other only before a shared step, so that one's delay does not hide in
// the other's.
func (w *twin) play() {
	for steps := w.steps; len(steps) > 0; {
		n := slices.IndexFunc(steps, func(s step) bool { return sharedSteps[s.verb] != nil })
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
			w.sidecars.noteStep(steps[0])
			sharedSteps[steps[0].verb](w, steps[0])
			steps = steps[1:]
		}
	}
}

func (w *twin) outcomes() (alone, sidecars outcome) {
	if w.isAged() {
		// A backlog can end a settle at once, before a new owner has looked up the end of the quiet partition.
		w.alone.settle()
		w.sidecars.settle()

		w.alone.source.wake()
		w.sidecars.checkUndoPoint()
		w.sidecars.checkIdleGroups()
		w.alone.settle()
		w.sidecars.settle()
	}
	alone, sidecars = w.alone.outcome(), w.sidecars.outcome()
	w.t.Logf("%s\nKafka alone:   %v\nwith sidecars: %v", w.t.Name(), alone, sidecars)
	if alone.stuck != nil {
		w.t.Fatalf("the story does not settle on Kafka alone: %v", alone.stuck)
	}
	return alone, sidecars
}
