package incidents

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
)

// A plain application sends a mail for each record. It stops cleanly, so on Kafka alone it would send each once, and each
// of a replay once more.
func TestReplaySendsEachMailOnce(t *testing.T) {
	backlog := traffic{name: "far behind", initial: 3000}
	stories := map[string]struct {
		traffic traffic
		play    func(*world, *operator)
	}{
		"a short rewind with a backlog, and a restart": {backlog, func(w *world, ann *operator) {
			ann.seek("-100")
			time.Sleep(90 * time.Second)
			w.play(restart)
		}},
		"a new release, a rewind, and another consumer": {backlog, func(w *world, ann *operator) {
			w.play(replace)
			ann.seek("earliest")
			time.Sleep(time.Minute)
			ann.app.startReplica(w.Pods[0])
			time.Sleep(time.Minute)
			ann.app.stopReplicas(ann.app.replicas[0])
		}},
		"a fast replay of a quiet topic, and a restart": {traffic{name: "quiet", initial: 40}, func(w *world, ann *operator) {
			ann.seek("earliest")
			time.Sleep(time.Minute)
			w.play(restart)
		}},
		"a replay under a limit, and a lower limit": {traffic{name: "quiet", initial: 400}, func(w *world, ann *operator) {
			ann.change("groups", "pause", "billing", "--execute")
			ann.change("groups", "throttle", "billing", "--rate", "5", "--execute")
			ann.seek("earliest")
			ann.change("groups", "resume", "billing", "--execute")
			time.Sleep(40 * time.Second)
			ann.change("groups", "throttle", "billing", "--rate", "2", "--execute")
		}},
	}

	for name, story := range stories {
		memnet.Run(t, name, func(t *testing.T) {
			w := newWorld(t, rand.New(rand.NewPCG(1, 0)), 1)
			mails := w.startTopic(&topic{name: "mails", interval: produceInterval, traffic: []traffic{story.traffic}}, 0)
			app := w.addApplication(&application{
				kind:  kind{name: "librdkafka", library: librdkafka, commits: changes},
				group: "billing", topic: mails, clientID: "app", protocol: eager, cost: 50 * time.Millisecond,
			}, 0)
			app.startReplica(w.Pods[0])
			time.Sleep(40 * time.Second)

			story.play(w, w.newOperator("ann", app))
			time.Sleep(30 * time.Second)
			app.finish()
			app.checkSentOnce()
		})
	}
}

// checkSentOnce checks that only a seek has made the application process a record of partition 0 again.
func (a *application) checkSentOnce() {
	a.with(0, func(l *partitionLedger) {
		rewind := l.moves[0]
		repeats := len(l.processed) - int(a.topic.end(0)) - int(rewind.from-rewind.to)
		if !rewind.succeeded || repeats != 0 {
			a.w.fail(ruleNotRepeated, "%d records were repeated, beyond those of the rewind %+v", repeats, rewind)
		}
	})
}
