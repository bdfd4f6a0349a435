package incidents

import (
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/tier"
)

var (
	behind    = traffic{name: "behind", initial: 300, isBusy: true}
	farBehind = traffic{name: "far behind", initial: 5000, isBusy: true}
	quiet     = traffic{name: "quiet", initial: 300}
)

// The usual repair: consumers come and go, the group is rewound, and consumers come and go again.
func TestRewindBetweenRebalances(t *testing.T) {
	forEachSeed(t, tier.Size(1, 24, 200), func(t *testing.T, random *rand.Rand) {
		w := newWorld(t, random, 1)
		app := w.startRewoundGroup(theme{favours: kind.mayCommitStale}.drawKind(random), oneOf(random, busy, quiet), behind)
		time.Sleep(20 * time.Second)
		w.scale(app)
		w.newOperator("ann", app).seek(oneOf(random, "-1", "-5", "-30", "earliest", "earliest"))
		w.sleepUpTo(time.Minute)
		w.scale(app)
		app.finish()
	})
}

// The operator rewinds a group whose application hangs, because its database is down.
func TestRewindDuringHang(t *testing.T) {
	forEachSeed(t, tier.Size(1, 12, 100), func(t *testing.T, random *rand.Rand) {
		w := newWorld(t, random, 1)
		app := w.startRewoundGroup(theme{favours: kind.hangsUnnoticed}.drawKind(random), oneOf(random, busy, quiet, behind))
		time.Sleep(20*time.Second + upTo(random, 30*time.Second))

		var working sync.WaitGroup
		ann := w.newOperator("ann", app)
		working.Go(func() {
			time.Sleep(upTo(ann.random, 20*time.Second))
			ann.seek(oneOf(ann.random, "-5", "-30", "earliest"))
		})
		w.play(hang)
		working.Wait()

		w.sleepUpTo(time.Minute)
		w.play(restart)
		app.finish()
	})
}

// An application that commits rarely is rewound a little, and runs on for long.
func TestRewindOfRareCommitter(t *testing.T) {
	forEachSeed(t, tier.Size(1, 12, 100), func(t *testing.T, random *rand.Rand) {
		w := newWorld(t, random, 1)
		k := kinds[0]
		for !k.commitsRarely && k.commits != byCount && k.commits != newHighs {
			k = oneOf(random, kinds...)
		}
		app := w.startRewoundGroup(k, oneOf(random, busy, quiet, farBehind))
		time.Sleep(70 * time.Second)

		w.newOperator("ann", app).seek(oneOf(random, "-5", "-30", "-200"))
		time.Sleep(oneOf(random, time.Minute, 2*time.Minute, 7*time.Minute))
		w.play(restart)
		app.finish()
	})
}

// Something fails in the first seconds of a rewind, while its gates are closed.
func TestFaultDuringRewind(t *testing.T) {
	forEachSeed(t, tier.Size(1, 4, 100), func(t *testing.T, random *rand.Rand) {
		w := newWorld(t, random, 3)
		app := w.startRewoundGroup(theme{favours: kind.mayCommitStale}.drawKind(random), busy, behind)
		app.startReplica(w.Pods[1])
		time.Sleep(30 * time.Second)

		var working sync.WaitGroup
		ann := w.newOperator("ann", app)
		working.Go(func() { ann.seek(oneOf(ann.random, "-5", "earliest")) })
		time.Sleep(2*time.Second + upTo(random, 10*time.Second))
		w.play(oneOf(random, failover, failover, failover, split, isolation, freeze, retention, podCrash))
		working.Wait()

		w.sleepUpTo(time.Minute)
		w.play(restart)
		app.finish()
	})
}

// startRewoundGroup starts a topic and one consumer of it, and has their stored offsets checked until the test ends.
func (w *world) startRewoundGroup(k kind, partitions ...traffic) *application {
	orders := w.startTopic(&topic{name: "orders", interval: produceInterval, traffic: partitions}, 0)
	app := drawApplication(w, "billing", orders, k, "app")
	w.t.Cleanup(goUntilStopped(w.newOperator("the exporter", app).watchStoredOffsets))
	app.startReplica(w.Pods[0])
	return app
}

// scale adds or removes a consumer, once or twice.
func (w *world) scale(app *application) {
	for range 1 + w.random.IntN(2) {
		if len(app.replicas) > 1 {
			app.stopReplicas(oneOf(w.random, app.replicas...))
		} else {
			app.startReplica(w.Pods[0])
		}
		w.tell("%d consumers", len(app.replicas))
		w.sleepUpTo(30 * time.Second)
	}
}

// finish stops the producers, lets the application catch up, and checks what it has processed.
func (a *application) finish() {
	a.isHurrying.Store(true)
	a.topic.stop()
	a.checkProcessed()
}
