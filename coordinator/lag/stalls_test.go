package lag_test

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
)

var stallCases = map[string]struct {
	second   func(a *app)
	from, to int // the first and last scan at which a plan names the member; 0 for none
}{
	"hangs": {func(a *app) { a.flow(0, 19) }, 50, 400},
	"commits another partition after it hung": {func(a *app) {
		a.flow(0, 19)
		a.flow(1, 24)
	}, 50, 400},
	"hangs, and is then paused": {func(a *app) {
		a.flow(0, 19)
		a.pauseAt(51)
	}, 50, 340},
	"recovers": {func(a *app) {
		a.flow(0, 19)
		if a.now > 95 {
			a.commit(0, a.end(0))
		}
	}, 50, 90},
	"keeps crashing": {func(a *app) {
		a.flow(0, 19)
		if a.now > 30 && a.now%10 == 5 {
			a.restart()
		}
	}, 50, 400},
	"continues in another partition": {func(a *app) {
		a.flow(0, 19)
		a.flow(1, 400)
	}, 0, 0},
	"takes 40 s for a batch, and is restarted": {func(a *app) {
		a.write(0, 8)
		if a.now%40 == 39 {
			a.commit(0, a.end(0))
		}
		if a.now == 201 {
			a.restart()
		}
	}, 0, 0},
	"waits for a long rebalance": {func(a *app) {
		a.flow(0, 19)
		a.rebalancing = a.now > 19 && a.now < 195
		if a.now == 195 {
			a.changedAt = a.now
		}
		if a.now > 205 {
			a.commit(0, a.end(0))
		}
	}, 0, 0},
}

func TestStalledMembers(t *testing.T) {
	for name, test := range stallCases {
		a := &app{logs: [3]partition{{offset: -1}, {offset: -1}, {offset: -1}}}
		a.restart()
		w := lag.NewScanHarness(3, lag.Config{Tails: a.tails, MaxStall: time.Minute})
		for a.now = 1; a.now <= 400; a.now++ {
			test.second(a)
			if a.now%10 != 0 {
				continue
			}

			isNamed := len(a.scan(w).StalledMembers()) > 0
			if want := test.from <= a.now && a.now <= test.to; isNamed != want {
				t.Errorf("%s: at %d s, the member is named: %v", name, a.now, isNamed)
				break
			}
		}
	}
}
