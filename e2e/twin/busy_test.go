//go:build e2e

package twin

import (
	"flag"
	"fmt"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

var appMillicores = flag.Int("app-cpu", 100,
	"the application's CPU request on a busy node, in millicores; with 0, only the sidecars compete for CPU")

// newBusyTwin returns a twin on a node whose cores are all requested and used by others.
func newBusyTwin(t *testing.T, k *lab.Kafka, binary, text string) *twin {
	node := &busyNode{t: t}
	t.Cleanup(node.close) // This runs after the processes have ended.
	w := newTwin(t, k, binary, text)
	w.alone.node = node
	w.sidecars.node = node

	others := node.newShare(1000*runtime.NumCPU() - w.pods*w.sidecars.spec.millicores)
	for range runtime.NumCPU() {
		rig.Check(t, others.AddProcess(rig.StartBackground(t, "load", exec.Command("sh", "-c", "while :; do :; done"))))
	}
	return w
}

// busyNode divides the CPU as a kubelet does: each pod is a control group, whose weight is the sum of its requests.
type busyNode struct {
	t *testing.T

	mu     sync.Mutex
	shares []*lab.CPULimit
}

func (n *busyNode) newShare(millicores int) *lab.CPULimit {
	n.mu.Lock()
	defer n.mu.Unlock()
	share, err := lab.NewCPUShare(fmt.Sprint("pod-", len(n.shares)), millicores)
	rig.Check(n.t, err)
	n.shares = append(n.shares, share)
	return share
}

func (n *busyNode) close() {
	for _, share := range n.shares {
		share.Remove()
	}
}

// confine moves a container into its pod's control group, if the node is busy.
func (p *pod) confine(container *lab.Process) {
	if p.side.node == nil {
		return
	}
	if p.share == nil {
		millicores := *appMillicores
		if p.sidecar != nil {
			millicores += p.side.spec.millicores
		}
		p.share = p.side.node.newShare(millicores)
	}
	rig.Check(p.side.t, p.share.AddProcess(container))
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

func TestPodsThatStopTogetherTransferLeadershipOnce(t *testing.T) {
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
