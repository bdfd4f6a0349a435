//go:build e2e

package twin

import (
	"fmt"
	"os/exec"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

// newBusyTwin returns a twin on a node whose cores are all requested and used by others. Each sidecar has only the
// share of its manifest's CPU request.
func newBusyTwin(t *testing.T, k *lab.Kafka, binary, text string) *twin {
	newShare := func(name string, millicores int) *lab.CPULimit {
		share, err := lab.NewCPUShare(name, millicores)
		rig.Check(t, err)
		t.Cleanup(share.Remove)
		return share
	}
	request, err := strconv.Atoi(regexp.MustCompile(`cpu: (\d+)m`).FindStringSubmatch(manifestOf(t, binary))[1])
	rig.Check(t, err)
	var shares []*lab.CPULimit
	for i := range maxPods {
		shares = append(shares, newShare(fmt.Sprint("pod-", i), request))
	}
	others := newShare("others", 1000*runtime.NumCPU()-10*request)
	for range runtime.NumCPU() {
		rig.Check(t, others.AddProcess(rig.StartBackground(t, "load", exec.Command("sh", "-c", "while :; do :; done"))))
	}
	w := newTwin(t, k, binary, text)
	w.sidecars.shares = shares
	return w
}

func TestBusyNodeCausesNoRebalance(t *testing.T) {
	rig.LongOnly(t, "it keeps all cores busy for ten minutes")
	w := newBusyTwin(t, startKafka(t), currentBinary(t), "franz-go cooperative 10; start; settle; wait 20")
	w.play()
	const changes = "group rebalanced|coordinator is active|roles changed"
	before := len(w.sidecars.logged(changes))
	w.steps = []step{{verb: "wait", numbers: []int{600}}, {verb: "settle"}}
	w.play()
	if all := w.sidecars.logged(changes); before == 0 || len(all) > before {
		t.Errorf("%d changes after the start:\n%s", len(all)-before, strings.Join(all, "\n"))
	}
}

const allButOne = " 1 2 3 4 5 6 7 8 9"

// gracefulStops follow the start of ten pods.
var gracefulStops = map[string]string{
	"half-unavailable": "terminate 0 1 2 3 4; start 0 1 2 3 4; surge 5 6 7 8 9",
	"ten-to-one":       "stop" + allButOne,
	"and-back":         "terminate" + allButOne + "; wait 2; start",
}

func TestPodsThatStopTogetherHandOverOnce(t *testing.T) {
	k := startKafka(t)
	rig.RunEach(t, gracefulStops, 1, func(t *testing.T, name, steps string) {
		w := newTwin(t, k, currentBinary(t), "franz-go cooperative 10; start 1; settle; start; settle; "+steps)
		w.expectNoWorse()
		if lines := w.sidecars.logged(`"level":"ERROR"|"msg":"raft: |"msg":"[^"]*recover`); len(lines) > 0 {
			t.Error(strings.Join(lines, "\n"))
		}
		if lines := w.sidecars.logged("coordinator is active"); name == "ten-to-one" && len(lines) != 2 {
			t.Errorf("want the first activation and one more, got:\n%s", strings.Join(lines, "\n"))
		}
	})
}

// This prints the figures of docs/performance.md. The delays depend on the load, so it checks only that nothing is lost.
func TestGracefulStopsOnBusyNode(t *testing.T) {
	rig.LongOnly(t, "it keeps all cores busy")
	k := startKafka(t)
	for version, binary := range map[string]string{"new": currentBinary(t), "old": rig.BuildVersion(t, "0.4.0")} {
		for name, steps := range gracefulStops {
			t.Run(version+"-"+name, func(t *testing.T) {
				w := newBusyTwin(t, k, binary, "franz-go cooperative 10; start 1; settle; start; settle; "+steps)
				w.play()
				_, o := w.outcomes()
				if recoveries := w.sidecars.logged(`"msg":"[^"]*recover`); version == "new" && (o.skipped+len(recoveries) > 0 || o.stuck != nil) {
					t.Error(o, o.stuck, recoveries)
				}
			})
		}
	}
}
