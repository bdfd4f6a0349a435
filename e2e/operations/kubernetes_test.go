//go:build e2e

package operations

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"go.yaml.in/yaml/v3"
)

// validateManifests validates files against the Kubernetes schemas. Unknown fields are errors.
func validateManifests(t *testing.T, files ...string) error {
	t.Helper()
	rig.Install(t, "schemas")
	cache := rig.Paths(t).Cache
	_, err := lab.Run([]string{"PYTHONPATH=" + filepath.Join(cache, "kubernetes")},
		filepath.Join(cache, "kubernetes/bin/kubernetes-validate"),
		append([]string{"--strict"}, files...)...)
	return err
}

// The examples and the output of 'manifest' are valid. Deliberately broken files prove that the validator works.
func TestManifestsMatchKubernetesSchemas(t *testing.T) {
	t.Parallel()
	examples := filepath.Join(rig.Paths(t).Root, "examples/kubernetes")
	files, err := filepath.Glob(filepath.Join(examples, "*.yaml"))
	rig.Check(t, err)
	if len(files) < 3 {
		t.Fatalf("found only the examples %v, want at least 3", files)
	}
	bin, err := lab.Binary()
	rig.Check(t, err)
	outDir := rig.TempDir(t, "manifests")
	save := func(name, content string) string {
		file := filepath.Join(outDir, name)
		rig.Check(t, os.WriteFile(file, []byte(content), 0o644))
		return file
	}
	const pods = "template: {metadata: {labels: {app: a}}, spec: {restartPolicy: %s, containers: [{name: c, image: i, ports: [{containerPort: 19091}], envFrom: [{secretRef: {name: s}}]}]}}"
	always, never := fmt.Sprintf(pods, "Always"), fmt.Sprintf(pods, "Never")
	for kind, spec := range map[string]string{
		"apps/v1 Deployment":  "selector: {matchLabels: {app: a}}, " + always,
		"apps/v1 StatefulSet": "selector: {matchLabels: {app: a}}, serviceName: s, " + always,
		"apps/v1 DaemonSet":   "selector: {matchLabels: {app: a}}, " + always,
		"batch/v1 Job":        never,
		"batch/v1 CronJob":    "schedule: '@daily', jobTemplate: {spec: {" + never + "}}",
	} {
		version, kind, _ := strings.Cut(kind, " ")
		file := save(kind+".in", fmt.Sprintf("apiVersion: %s\nkind: %s\nmetadata: {name: a}\nspec: {%s}\n",
			version, kind, spec))
		out, err := exec.CommandContext(rig.Context(t), bin, "manifest", file,
			"--full", "--rewire", "--upstream", "kafka:9092", "--join-token", "secret",
			"--assume-upstream", "--default-deny=none", "--disruption-budget", "--spread").Output()
		rig.Check(t, err)
		files = append(files, save(kind+".yaml", string(out)))
	}
	rig.Check(t, validateManifests(t, files...))

	good, err := os.ReadFile(filepath.Join(examples, "deployment.yaml"))
	rig.Check(t, err)
	for right, wrong := range map[string]string{"periodSeconds: 1": "periodSeconds: soon", "readOnlyRootFilesystem:": "readOnlyRootFileSystem:", "maxUnavailable:": "maxUnavailible:"} {
		if err := validateManifests(t, save("broken.yaml", strings.Replace(string(good), right, wrong, 1))); err == nil {
			t.Errorf("the validator accepted %s", wrong)
		}
	}
}

// container is the sidecar's container spec in an example.
type container struct {
	Name           string
	Args           []string
	Env            []struct{ Name, Value string }
	LivenessProbe  probe `yaml:"livenessProbe"`
	ReadinessProbe probe `yaml:"readinessProbe"`
	Lifecycle      struct {
		PostStart struct{ Exec struct{ Command []string } } `yaml:"postStart"`
		PreStop   struct{ Exec struct{ Command []string } } `yaml:"preStop"`
	}
}

type probe struct {
	HTTPGet        struct{ Path string } `yaml:"httpGet"`
	TimeoutSeconds int                   `yaml:"timeoutSeconds"`
}

// get runs the probe once, as the kubelet would.
func (p probe) get(addr string) error {
	client := http.Client{Timeout: time.Duration(max(p.TimeoutSeconds, 1)) * time.Second}
	resp, err := client.Get("http://" + addr + p.HTTPGet.Path)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if body, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s %s %w", p.HTTPGet.Path, resp.Status, body, err)
	}
	return nil
}

// sidecarContainer returns the sidecar container of the first workload in an example.
func sidecarContainer(t *testing.T, example string) (c container) {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(rig.Paths(t).Root, "examples/kubernetes", example))
	rig.Check(t, err)
	var workload struct {
		Spec struct {
			Template struct {
				Spec struct {
					InitContainers []container `yaml:"initContainers"`
				}
			}
		}
	}
	rig.Check(t, yaml.Unmarshal(content, &workload))
	return workload.Spec.Template.Spec.InitContainers[0]
}

// pod simulates a pod with its own loopback address. Its sidecar runs with the example's settings, except for
// addresses, the upstream cluster and the data directory.
type pod struct {
	container
	sidecar *lab.Sidecar
	http    string
	admin   string
	app     *rig.Member
	stop    chan struct{} // stops the liveness probe
	probed  sync.WaitGroup
}

// gracePeriod is the default terminationGracePeriodSeconds.
const gracePeriod = 30 * time.Second

// startPod follows the kubelet's order: the sidecar, its postStart hook, the application, then the readiness probe.
func startPod(t *testing.T, k *lab.Kafka, c container, number int, others []*pod, g *rig.Group) *pod {
	t.Helper()
	host := fmt.Sprintf("127.0.9.%d", number)
	port, err := loopback.Reserve(2)
	rig.Check(t, err)
	p := &pod{container: c, http: fmt.Sprintf("%s:%d", host, port),
		admin: fmt.Sprintf("127.0.0.1:%d", port+1), stop: make(chan struct{})}
	p.sidecar = &lab.Sidecar{Upstream: k.Addrs(), Host: host, Dir: rig.TempDir(t, "data")}
	rig.Check(t, p.sidecar.AssignPeerPorts())
	join := []string{p.sidecar.Gossip} // the Service resolves to all pods, including this one
	for _, o := range others {
		join = append(join, o.sidecar.Gossip)
	}
	p.sidecar.Join = strings.Join(join, ",")
	for _, arg := range c.Args[1:] {
		name, _, _ := strings.Cut(arg, "=")
		if !slices.Contains([]string{"--upstream", "--join", "--data-dir", "--http"}, name) {
			p.sidecar.Args = append(p.sidecar.Args, arg)
		}
	}
	p.sidecar.Args = append(p.sidecar.Args, "--http", p.http, "--admin", p.admin, "--cluster", "rolled") // upstream state is kept per cluster name
	p.sidecar.Command = func(cmd *exec.Cmd) { cmd.Env = append(os.Environ(), p.env(number)...) }
	rig.Check(t, p.sidecar.Start())
	t.Cleanup(func() {
		p.probed.Wait()
		p.sidecar.Kill()
		if t.Failed() {
			t.Logf("last lines of pod %d (gossip %s):\n%s", number, p.sidecar.Gossip, p.sidecar.Tail(80))
		}
	})
	bin, err := lab.Binary()
	rig.Check(t, err)
	hook := strings.Replace(strings.Join(c.Lifecycle.PostStart.Exec.Command[1:], " "), "127.0.0.1:19090", p.http, 1)
	_, err = lab.Run(nil, bin, strings.Fields(hook)...)
	rig.Check(t, err)
	g.Addr = p.sidecar.Addr()
	p.app = g.Join(t)
	p.probed.Go(func() { p.probeLiveness(t) })
	wait.NoError(t, func() error { return c.ReadinessProbe.get(p.http) })
	return p
}

// env returns the environment that Kubernetes would give the container.
func (p *pod) env(number int) (all []string) {
	for _, e := range p.Env {
		value := map[string]string{"NODE_NAME": fmt.Sprint("node-", number),
			"OFFSET_SIDECAR_REVISION": fmt.Sprint("hash-", number/4), "OFFSET_SIDECAR_JOIN_TOKEN": "secret"}[e.Name]
		if e.Name != "POD_IP" { // must be a real interface's address
			all = append(all, e.Name+"="+cmp.Or(e.Value, value))
		}
	}
	return append(all, "OFFSET_SIDECAR_ADMIN="+p.admin)
}

// probeLiveness runs the liveness probe until the pod stops. Any failure fails the test.
func (p *pod) probeLiveness(t *testing.T) {
	for {
		select {
		case <-p.stop:
			return
		case <-t.Context().Done():
			return
		case <-time.After(500 * time.Millisecond):
		}
		if err := p.LivenessProbe.get(p.http); err != nil {
			t.Errorf("the liveness probe failed: %v", err)
		}
	}
}

// terminate follows the kubelet's order for a deleted pod: the sidecar's preStop hook and the application's SIGTERM
// together, then the sidecar's SIGTERM once the application has exited.
func (p *pod) terminate(t *testing.T) {
	t.Helper()
	start := time.Now()
	close(p.stop)
	p.probed.Wait()
	var hook sync.WaitGroup
	hook.Go(func() {
		bin, err := lab.Binary()
		if command := p.Lifecycle.PreStop.Exec.Command; err == nil {
			_, err = lab.Run(p.env(0), strings.Replace(command[0], "/offset-sidecar", bin, 1), command[1:]...)
		}
		if err != nil {
			t.Errorf("preStop: %v", err)
		}
	})
	rig.Check(t, p.app.Signal(syscall.SIGTERM))
	if code, err := p.app.Wait(); err != nil || code != 0 {
		t.Errorf("the application exited with status %d, %v:\n%s", code, err, p.app.Tail(30))
	}
	hook.Wait()
	if code, err := p.sidecar.Terminate(); err != nil || code != 0 {
		t.Errorf("the sidecar exited with status %d, %v", code, err)
	}
	rig.CheckTime(t, "terminating the pod", time.Since(start), gracePeriod)
}

// Three pods of the example Deployment are replaced one by one, as in a rollout, while records are produced. Each
// record is read once, and no application sees an error.
func TestKubernetesDeploymentIsReplacedWithoutErrors(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	c := sidecarContainer(t, "deployment.yaml")
	g := &rig.Group{Client: rig.AllClients()["franz-go"], Topic: rig.CreateTopic(t, k, "kubernetes", rig.Partitions),
		GroupID: "kubernetes"}
	t.Cleanup(g.KillMembers)
	var pods []*pod
	for range 3 {
		pods = append(pods, startPod(t, k, c, len(pods)+1, pods, g))
	}
	owners := func() (all []*rig.Member) {
		for _, p := range pods {
			all = append(all, p.app)
		}
		return all
	}
	g.WaitAssigned(t, owners()...)
	for number := 4; number <= 6; number++ { // maxSurge: 1
		rig.Produce(t, k.Addrs(), g.Topic, g.Produced, g.Produced+rig.BatchSize)
		g.Produced += rig.BatchSize
		pods = append(pods, startPod(t, k, c, number, pods, g))
		pods[0].terminate(t)
		pods = pods[1:]
	}
	g.WaitAssigned(t, owners()...)
	g.Admin = rig.NewAdmin(t, pods[0].sidecar.Addr())
	g.ProduceAndConsume(t, false)
	for _, m := range g.Members {
		for _, line := range m.Lines() {
			if strings.Contains(line, "commit: ") || strings.Contains(line, "fetch ") {
				t.Errorf("an application saw an error: %s", line)
			}
		}
	}
	rig.Check(t, pods[0].sidecar.Ready()) // reads the admin address from the log
	wait.NoError(t, func() error {
		m, err := pods[0].sidecar.Members()
		if err == nil && !strings.HasPrefix(m.Summary, "3 voters") {
			err = errors.New(m.Summary)
		}
		return err
	})
}
