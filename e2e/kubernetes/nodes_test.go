//go:build kubernetes && long

package kubernetes

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

const (
	firstNode = "node"           // has the control plane and Kafka
	cutLength = 70 * time.Second // outlasts the members' sessions
)

var workers = []string{"worker-1", "worker-2", "worker-3"}

// nodeFault is an event that hits an application with sidecars and its twin without them at the same time.
type nodeFault struct {
	name   string
	nodes  int           // that the three pods of each start on
	margin time.Duration // by which a record may wait longer with sidecars; see docs/performance.md
	cause  func(*twins)
}

var nodeFaults = []nodeFault{
	{name: "lost", nodes: 3, margin: 10 * time.Second, cause: (*twins).loseNode},
	{name: "cut", nodes: 3, margin: 10 * time.Second, cause: func(w *twins) { w.cutNode() }},
	{name: "drained", nodes: 3, margin: 10 * time.Second, cause: (*twins).drainNodes},
	{name: "rebooted", nodes: 3, margin: 55 * time.Second, cause: func(w *twins) { w.rebootNodes(15 * time.Second) }},
	{name: "powered-off", nodes: 3, margin: 55 * time.Second, cause: func(w *twins) { w.rebootNodes(time.Minute) }},
	{name: "quorum-lost", nodes: 2, margin: 25 * time.Second, cause: (*twins).loseNode},
	{name: "quorum-cut", nodes: 2, margin: 25 * time.Second, cause: func(w *twins) { w.cutNode() }},
	{name: "cut-from-peers", nodes: 3, margin: 55 * time.Second, cause: func(w *twins) {
		const dns, apiServer, kafka = "53", "6443", "9092"
		w.cutNode(dns, apiServer, kafka)
	}},
}

func TestNodeFaults(t *testing.T) {
	useWorkers(t)
	for _, fault := range nodeFaults {
		t.Run(fault.name, func(t *testing.T) {
			w := startTwins(t, workers[:fault.nodes])
			w.checkQuorumWarning()
			fault.cause(w)
			alone, sidecars := w.alone.costOf(fault.name), w.sidecars.costOf(fault.name)
			w.checkQuorumWarning()

			t.Logf("\nKafka alone:   %v\nwith sidecars: %v", alone, sidecars)
			if sidecars.delay > alone.delay+fault.margin {
				t.Errorf("with sidecars, a record waits over %v longer", fault.margin)
			}
			const perHeartbeat = int(5 * time.Second / recordInterval)
			if sidecars.repeats > alone.repeats+perHeartbeat {
				t.Errorf("with sidecars, over %d more records are repeated", perHeartbeat)
			}
		})
	}
}

// useWorkers keeps pods off the first node, and makes it the only node again when the test ends.
func useWorkers(t *testing.T) {
	kubectl(t, "cordon", firstNode)
	t.Cleanup(func() {
		onNodes(t, "kill", workers...)
		kubectl(t, append([]string{"delete", "node", "--ignore-not-found"}, workers...)...)
		kubectl(t, "uncordon", firstNode)
	})
}

func kubectl(t *testing.T, args ...string) {
	t.Helper()
	_, err := lab.RunSlow(nil, "kubectl", args...)
	check(t, err)
}

// onNodes runs 'kube node VERB' for all the nodes at the same time.
func onNodes(t *testing.T, verb string, nodes ...string) {
	t.Helper()
	errs := make([]error, len(nodes))
	var running sync.WaitGroup
	for i, node := range nodes {
		running.Go(func() { _, errs[i] = lab.RunSlow(nil, "./kube", "node", verb, node) })
	}
	running.Wait()
	check(t, errors.Join(errs...))
}

// twins is an application with sidecars and one without.
type twins struct {
	t               *testing.T
	alone, sidecars *app
}

// startTwins spreads the pods of both applications over some workers. Later pods can use all of them.
func startTwins(t *testing.T, nodes []string) *twins {
	onNodes(t, "start", workers...)
	onNodes(t, "heal", workers...)
	kubectl(t, append([]string{"cordon"}, workers...)...)
	kubectl(t, append([]string{"uncordon"}, nodes...)...)

	w := &twins{t: t, alone: newApp(t), sidecars: newApp(t)}
	w.alone.direct = true
	w.sidecars.createSecret()
	w.alone.lossless("install", 3, func() { w.alone.rollOut(w.alone.spreadDeployment()) })
	w.sidecars.lossless("install", 3, func() {
		w.sidecars.rollOut(w.sidecars.manifest(current, w.sidecars.spreadDeployment()))
	})
	kubectl(t, append([]string{"uncordon"}, workers...)...)

	// The delays of the installation must not count.
	w.alone.lossless("run", 3, func() {})
	w.sidecars.lossless("run", 3, func() {})
	return w
}

// spreadDeployment returns a Deployment whose pods are spread evenly over the nodes that accept pods.
func (a *app) spreadDeployment() string {
	return a.deployment() + fmt.Sprintf("      topologySpreadConstraints: [{maxSkew: 1, "+
		"topologyKey: kubernetes.io/hostname, whenUnsatisfiable: DoNotSchedule, nodeTaintsPolicy: Honor, "+
		"labelSelector: {matchLabels: {app: %s}}}]\n", a.name)
}

// sharedNode returns the node that has several of the sidecars, or "".
func (w *twins) sharedNode() string {
	var seen []string
	for _, p := range w.sidecars.pods() {
		if slices.Contains(seen, p.Spec.NodeName) {
			return p.Spec.NodeName
		}
		seen = append(seen, p.Spec.NodeName)
	}
	return ""
}

// worstNode returns the node with the quorum, or else that of the active sidecar.
func (w *twins) worstNode() string {
	if node := w.sharedNode(); node != "" {
		return node
	}
	return w.sidecars.activePod().Spec.NodeName
}

// checkQuorumWarning checks that status and doctor name a node exactly if it has several of the three sidecars.
func (w *twins) checkQuorumWarning() {
	node := w.sharedNode()
	for _, command := range []string{"status", "doctor"} {
		out, err := w.sidecars.sidecarCommand(w.sidecars.pods()[0], command)
		check(w.t, err)
		if warns := strings.Contains(out, "one machine holds the quorum ("+node); warns != (node != "") {
			w.t.Errorf("the node with several sidecars is %q, but %s says:\n%s", node, command, out)
		}
	}
}

// loseNode powers a node off until the other pods read all partitions.
func (w *twins) loseNode() {
	node := w.worstNode()
	onNodes(w.t, "kill", node)
	for _, a := range []*app{w.alone, w.sidecars} {
		mark := a.records.produced()
		wait.NoError(w.t, func() error { _, err := a.records.readers(mark); return err })
	}
	onNodes(w.t, "start", node)
}

// cutNode cuts a node off for a while from everything but some ports of the first node.
func (w *twins) cutNode(openPorts ...string) {
	node := w.worstNode()
	_, err := lab.Run(nil, "./kube", append([]string{"node", "cut", node}, openPorts...)...)
	check(w.t, err)
	time.Sleep(cutLength)
	onNodes(w.t, "heal", node)
}

// drainNodes drains each node in turn, as an upgrade of Kubernetes does.
func (w *twins) drainNodes() {
	for _, node := range workers {
		kubectl(w.t, "drain", node, "--delete-emptydir-data", "--timeout", wait.Timeout.String())
		w.alone.settle(3)
		w.sidecars.settle(3)
		kubectl(w.t, "uncordon", node)
	}
}

func (w *twins) rebootNodes(offFor time.Duration) {
	onNodes(w.t, "kill", workers...)
	time.Sleep(offFor)
	onNodes(w.t, "start", workers...)
}

// cost is what a fault has done to an application.
type cost struct {
	delay   time.Duration // the longest wait of a record
	repeats int
}

func (c cost) String() string {
	return fmt.Sprintf("delay %.1f s, %d repeated", c.delay.Seconds(), c.repeats)
}

// costOf waits until every pod reads again, checks that no record was lost, and returns the cost since the last step.
func (a *app) costOf(fault string) (c cost) {
	before := a.checkedReports
	a.step(fault, 3, func() {})
	for _, r := range a.records.since(before) {
		if r.repeat {
			c.repeats++
		} else {
			c.delay = max(c.delay, r.delay)
		}
	}
	return c
}
