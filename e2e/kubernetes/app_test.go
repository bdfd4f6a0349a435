//go:build kubernetes

package kubernetes

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	pollInterval = 200 * time.Millisecond
)

// app is an application under test: a namespace, a topic that receives records continuously, and a group.
type app struct {
	t         testing.TB
	namespace string // also the name of the topic and the group
	name      string // of the workload
	brokers   string // the address that the pods use without a sidecar
	direct    bool   // the pods are expected to have no sidecar
	records   ledger
	logs      podLogs
	stop      func() // deletes the application before the test ends

	checkedReports, checkedLines int // number of reports and log lines that earlier steps have checked
}

// newApp creates an application without a workload. When the test ends it is deleted, and described if the test failed.
func newApp(t testing.TB) *app {
	t.Helper()
	return newAppOn(t, upstream, upstream)
}

// newAppOn is like newApp for another Kafka cluster, which the test and the pods may reach at different addresses.
func newAppOn(t testing.TB, testBrokers, podBrokers string) *app {
	t.Helper()
	name := "kubetest-" + strings.ToLower(rand.Text()[:5])
	a := &app{t: t, namespace: name, name: name, brokers: podBrokers}
	client, err := kgo.NewClient(kgo.SeedBrokers(testBrokers), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.UnknownTopicRetries(-1), kgo.MetadataMinAge(time.Second))
	check(t, err)
	t.Cleanup(client.Close)
	for topic, n := range map[string]int32{name: partitions, name + "-reports": 1} {
		wait.NoError(a.t, func() error {
			_, err := kadm.NewClient(client).CreateTopic(t.Context(), n, 1, nil, topic)
			return err
		})
	}
	client.AddConsumeTopics(name + "-reports")
	a.apply(fmt.Sprintf("apiVersion: v1\nkind: Namespace\n"+
		"metadata: {name: %s, labels: {pod-security.kubernetes.io/enforce: restricted}}", name))

	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { a.records.produce(ctx, client, name) })
	running.Go(func() { a.records.collect(ctx, client) })
	running.Go(func() { a.logs.follow(ctx, name) })
	a.stop = sync.OnceFunc(func() {
		if t.Failed() {
			a.describe()
		}
		cancel()
		running.Wait()
		a.kubectl("delete", "deployments,statefulsets,cronjobs,jobs", "--all", "--wait=false")
		a.kubectl("delete", "pods", "--all", "--grace-period=1", "--wait=false")
		a.kubectl("delete", "namespace", name, "--wait=false")
	})
	t.Cleanup(a.stop)
	return a
}

// describe logs the pods, the events, and the containers' last lines.
func (a *app) describe() {
	for _, args := range [][]string{{"get", "pods", "-o", "wide"}, {"events"}} {
		out, err := a.try("", "kubectl", append(args, "-n", a.namespace)...)
		a.t.Logf("kubectl %s: %v\n%s", args, err, out)
	}
	lines := a.logs.since(0)
	a.t.Logf("logs of %s:\n%s", a.namespace, join(lines[max(0, len(lines)-1000):]))
}

func join(lines []logLine) string {
	var text strings.Builder
	for _, line := range lines {
		fmt.Fprintln(&text, line)
	}
	return text.String()
}

// try runs a program and returns its stdout. The error includes its stderr.
func (a *app) try(stdin, program string, args ...string) (string, error) {
	return a.tryFor(2*wait.Timeout, stdin, program, args...)
}

// tryFor is like try, with another time limit.
func (a *app) tryFor(limit time.Duration, stdin, program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	var stderr bytes.Buffer
	cmd.Stdin, cmd.Stderr = strings.NewReader(stdin), &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s%s", cmd, err, out, &stderr)
	}
	return string(out), err
}

// run is like try, but fails the test on an error.
func (a *app) run(stdin, program string, args ...string) string {
	a.t.Helper()
	out, err := a.try(stdin, program, args...)
	check(a.t, err)
	return out
}

func (a *app) kubectl(args ...string) string {
	a.t.Helper()
	return a.run("", "kubectl", append([]string{"-n", a.namespace}, args...)...)
}

func (a *app) apply(yaml string) {
	a.t.Helper()
	a.run(yaml, "kubectl", "-n", a.namespace, "apply", "-f", "-")
}

// pods returns the unfinished pods that run the application, sorted by name.
func (a *app) pods() []pod {
	a.t.Helper()
	var list struct{ Items []pod }
	wait.NoError(a.t, func() error { return get("/api/v1/namespaces/"+a.namespace+"/pods", &list) })
	return slices.DeleteFunc(list.Items, func(p pod) bool {
		return p.brokers() == "" || p.Status.Phase == "Succeeded" || p.Status.Phase == "Failed"
	})
}

// sidecarCommand runs a command of offset-sidecar in a pod.
func (a *app) sidecarCommand(p pod, args ...string) (string, error) {
	return a.try("", "kubectl", append([]string{"-n", a.namespace, "exec", p.Metadata.Name, "-c", "offset-sidecar",
		"--", "/offset-sidecar"}, args...)...)
}

// waitForVoters waits until the sidecars are one cluster with three voters.
func (a *app) waitForVoters() {
	a.t.Helper()
	wait.NoError(a.t, func() error {
		status, err := a.sidecarCommand(a.pods()[0], "status")
		if err == nil && !strings.Contains(status, "3 voters, in sync") {
			err = errors.New(status)
		}
		return err
	})
}

// members returns the sidecar cluster as a pod's sidecar sees it.
func (a *app) members(p pod) (view lab.Members) {
	a.t.Helper()
	wait.NoError(a.t, func() error {
		out, err := a.sidecarCommand(p, "members", "--output", "json")
		return errors.Join(err, json.Unmarshal([]byte(out), &view))
	})
	return view
}

// activePod returns the pod whose sidecar is the coordinator.
func (a *app) activePod() (active pod) {
	a.t.Helper()
	wait.NoError(a.t, func() error {
		for _, active = range a.pods() {
			if slices.ContainsFunc(a.members(active).Members, func(m lab.Member) bool { return m.Self && m.Active }) {
				return nil
			}
		}
		return errors.New("no sidecar is active")
	})
	return active
}

// signal sends a signal to a container's process, without Kubernetes' knowledge.
func (a *app) signal(p pod, container, signal string) {
	a.t.Helper()
	a.run("", "ctr", "task", "kill", "-s", signal, strings.TrimPrefix(p.container(container).ContainerID, "containerd://"))
}

// killActiveSidecar kills the coordinator's container, and waits until the kubelet has restarted it.
func (a *app) killActiveSidecar() {
	a.t.Helper()
	victim := a.activePod()
	a.signal(victim, "offset-sidecar", "KILL")
	wait.NoError(a.t, func() error {
		for _, p := range a.pods() {
			if p.Metadata.Name == victim.Metadata.Name &&
				p.container("offset-sidecar").RestartCount > victim.container("offset-sidecar").RestartCount {
				return nil
			}
		}
		return fmt.Errorf("the sidecar of %s has not restarted", victim.Metadata.Name)
	})
}

// waitForRollout waits until a workload, given as KIND/NAME, has replaced its pods.
func (a *app) waitForRollout(workload string) {
	a.t.Helper()
	a.kubectl("rollout", "status", workload, "--timeout", (2*wait.Timeout - time.Minute).String())
}

// rollOut applies a file that contains the application's Deployment, and waits for the rollout.
func (a *app) rollOut(yaml string) {
	a.t.Helper()
	a.apply(yaml)
	a.waitForRollout("deployment/" + a.name)
}

// restart replaces the pods of the Deployment.
func (a *app) restart() {
	a.t.Helper()
	a.kubectl("rollout", "restart", "deployment/"+a.name)
	a.waitForRollout("deployment/" + a.name)
}

// scale scales the Deployment to each size in turn, as orderly steps.
func (a *app) scale(sizes ...int) {
	a.t.Helper()
	for _, n := range sizes {
		a.orderly(fmt.Sprint("scale to ", n), n, func() { a.setReplicas(n) })
	}
}

func (a *app) setReplicas(n int) {
	a.t.Helper()
	a.kubectl("scale", "deployment/"+a.name, "--replicas", strconv.Itoa(n))
}

// counterFields returns the YAML fields that make a container run the counter.
func (a *app) counterFields(brokers string, args ...string) []string {
	args = append(args, "-topic="+a.namespace, "-group="+a.namespace, "-report="+a.namespace+"-reports")
	return []string{
		fmt.Sprintf("image: %q", counter.image),
		fmt.Sprintf("args: [%s]", strings.Join(args, ", ")),
		fmt.Sprintf("env: [{name: KAFKA_BOOTSTRAP_SERVERS, value: %q}]", brokers),
	}
}

// container returns the application's container in YAML's flow style. It connects directly to Kafka.
func (a *app) container(args ...string) string {
	return "{name: app, " + strings.Join(a.counterFields(a.brokers, args...), ", ") + ", " +
		"resources: {requests: {cpu: 10m, memory: 16Mi}, limits: {cpu: 1, memory: 128Mi}}, " +
		"securityContext: {runAsNonRoot: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, " +
		"seccompProfile: {type: RuntimeDefault}}}"
}

// deployment returns the application's Deployment, with three pods and no sidecar. It names no namespace.
func (a *app) deployment() string { return a.deploymentOf(a.name, "app: "+a.name, 3) }

func (a *app) deploymentOf(name, labels string, replicas int, args ...string) string {
	return fmt.Sprintf(`apiVersion: apps/v1
kind: Deployment
metadata: {name: %s}
spec:
  replicas: %d
  selector: {matchLabels: {%s}}
  template:
    metadata:
      labels: {%[3]s}
    spec:
      containers:
        - %s
`, name, replicas, labels, a.container(args...))
}

// createSecret creates the join token, as the guide says to.
func (a *app) createSecret() {
	a.t.Helper()
	a.kubectl("create", "secret", "generic", a.name+"-sidecars", "--from-literal=join-token="+rand.Text())
}

// manifest adds a version of the sidecar to a file, with that version's manifest command.
func (a *app) manifest(version program, yaml string, flags ...string) string {
	a.t.Helper()
	return a.run(yaml, version.path, append([]string{"manifest", "-", "--full", "--rewire", "--image", version.image,
		"--upstream", upstream}, flags...)...)
}

// install installs the Deployment with sidecars, as an orderly step.
func (a *app) install(flags ...string) {
	a.t.Helper()
	a.createSecret()
	a.orderly("install", 3, func() { a.rollOut(a.manifest(current, a.deployment(), flags...)) })
}

// installDirect installs the Deployment without sidecars, as an orderly step.
func (a *app) installDirect() {
	a.t.Helper()
	a.direct = true
	a.orderly("install without sidecars", 3, func() { a.rollOut(a.deployment()) })
	a.direct = false
}
