package incidents

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
)

// Each story needs one part of the gates' rule, in a situation that random seeds rarely reach. The usual rules judge them.
func TestStoriesAtTheGates(t *testing.T) {
	const repeater = "librdkafka with a worker thread" // commits its highest offset again and again
	long := traffic{name: "quiet", initial: 900}

	// takeOver starts a consumer that gets the partition, because its client id comes first.
	takeOver := func(ann *operator) *replica { return ann.app.startRelease(ann.w.Pods[0], "a") }

	stories := map[string]struct {
		kind    string
		traffic traffic
		cost    time.Duration
		play    func(ann *operator)
	}{
		"old work from before a rebalance is below the old offset": {"Pekko", long, 300 * time.Millisecond, func(ann *operator) {
			time.Sleep(11 * time.Second)
			ann.app.replicas[0].current.Load().hang(time.Minute)
			other := takeOver(ann)
			ann.app.isHurrying.Store(true)
			time.Sleep(35 * time.Second)
			ann.app.isHurrying.Store(false)
			ann.app.stopReplicas(other)
			time.Sleep(15 * time.Second)
			ann.seek("earliest")
		}},
		"the next commit comes at the second gate": {"a Connect sink", quiet, 10 * time.Millisecond, func(ann *operator) {
			time.Sleep(98 * time.Second)
			ann.seek("-30")
			time.Sleep(40 * time.Second)
		}},
		"the next commit comes after both gates": {"a Connect sink", quiet, 10 * time.Millisecond, func(ann *operator) {
			time.Sleep(70 * time.Second)
			ann.seek("-30")
			time.Sleep(7 * time.Minute)
		}},
		"commits by count go on after both gates": {"librdkafka that commits by count", farBehind, 25 * time.Millisecond, func(ann *operator) {
			time.Sleep(20 * time.Second)
			ann.seek("-30")
			time.Sleep(45 * time.Second)
		}},
		"a stale commit is repeated throughout a long replay": {repeater, long, 700 * time.Millisecond, func(ann *operator) {
			ann.app.catchUp()
			ann.seek("earliest")
			time.Sleep(5*time.Minute + 30*time.Second)
		}},
		"the partition returns to a member with old work": {repeater, long, 300 * time.Millisecond, func(ann *operator) {
			ann.app.catchUp()
			other := takeOver(ann)
			time.Sleep(10 * time.Second)
			ann.seek("earliest")
			ann.app.stopReplicas(other)
			time.Sleep(20 * time.Second)
		}},
		"a stale commit is far past the old offset": {repeater, long, 300 * time.Millisecond, func(ann *operator) {
			ann.app.catchUp()
			ann.seek("100")
			ann.seek("earliest")
			other := takeOver(ann)
			time.Sleep(time.Minute)
			ann.app.stopReplicas(other)
			time.Sleep(20 * time.Second)
		}},
	}

	for name, story := range stories {
		memnet.Run(t, name, func(t *testing.T) {
			w := newWorld(t, rand.New(rand.NewPCG(1, 0)), 1)
			orders := w.startTopic(&topic{name: "orders", interval: produceInterval, traffic: []traffic{story.traffic}}, 0)
			app := w.addApplication(&application{
				kind:  kinds[slices.IndexFunc(kinds, func(k kind) bool { return k.name == story.kind })],
				group: "billing", topic: orders, clientID: "app", protocol: eager, cost: story.cost,
			}, 0)
			defer goUntilStopped(w.newOperator("the exporter", app).watchStoredOffsets)()
			app.startReplica(w.Pods[0])

			story.play(w.newOperator("ann", app))
			w.play(restart)
			app.finish()
		})
	}
}

// catchUp lets the application finish and commit a quiet topic.
func (a *application) catchUp() {
	a.isHurrying.Store(true)
	time.Sleep(20 * time.Second)
	a.isHurrying.Store(false)
}
