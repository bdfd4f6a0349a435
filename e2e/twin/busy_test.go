//go:build e2e

package twin

import (
	"fmt"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

// newBusyTwin returns a twin on a node whose cores are all requested and used by others. Each sidecar has only the
// share of its manifest's CPU request.
func newBusyTwin(t *testing.T, k *lab.Kafka, binary, text string) *twin {
	w := newTwin(t, k, binary, text)
	w.sidecars.isNodeBusy = true

	var others []*lab.Process
	for range runtime.NumCPU() {
		others = append(others, rig.StartBackground(t, "load", exec.Command("sh", "-c", "while :; do :; done")))
	}
	giveCPUShare(t, 1000*runtime.NumCPU()-w.pods*w.sidecars.spec.millicores, others...)
	return w
}

// giveCPUShare moves processes into a new control group with the weight of a CPU request.
func giveCPUShare(t *testing.T, millicores int, processes ...*lab.Process) {
	share, err := lab.NewCPUShare(fmt.Sprint("pod-", processes[0].Cmd.Process.Pid), millicores)
	rig.Check(t, err)
	t.Cleanup(share.Remove)
	for _, p := range processes {
		t.Cleanup(p.Kill) // Only an empty group can be removed.
		rig.Check(t, share.AddProcess(p))
	}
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
	"half-unavailable": "deploy; terminate 0 1 2 3 4; start 0 1 2 3 4; surge 5 6 7 8 9",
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

func TestGracefulStopsOnBusyNode(t *testing.T) {
	rig.LongOnly(t, "it keeps all cores busy")
	k := startKafka(t)
	rig.RunEach(t, gracefulStops, 1, func(t *testing.T, _, steps string) {
		w := newBusyTwin(t, k, currentBinary(t), "franz-go cooperative 10; start 1; settle; start; settle; "+steps)
		w.expectNoWorse()
		if recoveries := w.sidecars.logged(`"msg":"[^"]*recover`); len(recoveries) > 0 {
			t.Error(strings.Join(recoveries, "\n"))
		}
	})
}
