package coordinator

import (
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// A group owned by the upstream cluster gets a status like any other, based on the upstream's data.
func TestUpstreamOwnedGroupGetsStatus(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.there.mustAsk(t, commit("orders", 5))
		w.onLoop(func() {
			w.applyEffects(time.Now(), 0, w.state.MoveFor(time.Now(), "g", group.Upstream, group.Transacts))
		})
		lag := NewLag(w.Coordinator, LagConfig{Every: 10 * time.Second, MaxPartitions: 100}, w.there)
		lag.logs = map[string][]partitionLog{"orders": make([]partitionLog, 1)}
		log, status := &lag.logs["orders"][0], ""
		for range 13 {
			time.Sleep(10 * time.Second)
			log.end += 100
			log.polls++
			log.ends.add(time.Now(), log.end)
			abroad := lag.pollUpstreamGroups(w.t.Context())
			r := lag.newScan(time.Now())
			if !r.scanGroups(w.t.Context()) {
				t.Fatal("it is not active")
			}
			for i := range abroad {
				r.addMetrics(&abroad[i])
			}
			w.metrics.PublishGroups(r.finish(time.Now()))
			lag.progress, lag.upstreamGroups = r.progress, r.upstreamGroups
			w.progress.Store(&r.progress)
			if listed := w.reportedAll().Groups; len(listed) == 1 {
				status += listed[0].Status + " "
			}
		}
		if words := strings.Fields(status); len(words) == 0 || words[0] != "unread" {
			t.Errorf("in the list it is %q", status)
		}
		if r := w.reported(); r.Status != "unread" || !strings.Contains(r.Summary, "at home at your Kafka") || !strings.Contains(r.StatusWhy, "nobody reads them") {
			t.Errorf("%s: %s %s", r.Summary, r.Status, r.StatusWhy)
		}
		w.there.set(func() { w.there.down = true })
		if abroad := lag.pollUpstreamGroups(w.t.Context()); len(abroad) != 0 {
			t.Errorf("nobody answers, but %+v", abroad)
		}
	})
}
