package sidecartest

import (
	"crypto/rand"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/sidecar/daemon"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
)

// The names on a cluster's network.
const (
	KafkaAddr = "kafka:9092"
	service   = "sidecars" // resolves to the running pods, like a headless Service
)

// Cluster is an application's pods and its Kafka cluster, each on a host of the test's network. Use it from the test's
// goroutine.
type Cluster struct {
	Network   *memnet.Network
	Kafka     *kfake.Cluster
	KafkaHost *memnet.Host
	Pods      []*Pod // without those that have been deleted
	OmitsLogs bool   // a failed test does not print the logs of the sidecars

	t         *testing.T
	program   Program
	flags     []string
	dir       string // has the pods' data directories
	podsAdded int
}

// StartCluster starts a broker and n pods, and waits until they have formed a cluster. It must run in memnet.Test.
//
// The sidecars get the settings that 'manifest' gives them for finding and trusting each other, plus flags. All others,
// and so all timings, are the defaults.
func (program Program) StartCluster(t *testing.T, n int, flags ...string) *Cluster {
	t.Helper()
	c := &Cluster{Network: memnet.Local(t).Network(), t: t, program: program, dir: t.TempDir()}
	c.flags = append([]string{
		"--upstream", KafkaAddr, "--cluster", "app", "--join", service + ":7946", "--join-token", "the token of a test",
		"--bootstrap-arbiter", "upstream", "--auto-recover",
	}, flags...)
	c.startKafka()

	t.Cleanup(func() {
		for _, p := range slices.Clone(c.Pods) {
			p.Kill()
			p.Delete()
		}
	})
	for range n {
		c.AddPod()
	}
	c.AwaitHealthy()
	return c
}

func (c *Cluster) startKafka() {
	c.t.Helper()
	c.KafkaHost = c.Network.AddHost("kafka")
	listen := func(network, _ string) (net.Listener, error) { return c.KafkaHost.Listen(network, KafkaAddr) }

	var err error
	c.Kafka, err = kfake.NewCluster(kfake.NumBrokers(1), kfake.ListenFn(listen), kfake.SeedTopics(1, "__consumer_offsets"))
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(c.Kafka.Close)
}

// KafkaClient returns a client that connects to the broker without a sidecar. It is closed when the test ends.
func (c *Cluster) KafkaClient(options ...kgo.Opt) *kgo.Client {
	c.t.Helper()
	client := newClient(c.t, memnet.Local(c.t), KafkaAddr, options)
	c.t.Cleanup(client.Close)
	return client
}

// AddPod starts a pod with a new address and an empty data directory.
func (c *Cluster) AddPod() *Pod {
	c.t.Helper()
	return c.AddPodWithRole("auto")
}

// AddPodWithRole is like AddPod. Only with the role "client", the sidecar gets other flags than the rest.
func (c *Cluster) AddPodWithRole(role string) *Pod {
	c.t.Helper()
	c.podsAdded++
	name := fmt.Sprint("pod-", c.podsAdded)
	p := &Pod{Name: name, Host: c.Network.AddHost(service), Dir: filepath.Join(c.dir, name), cluster: c}
	p.UID = rand.Text()
	p.isClient = role == replicate.RoleClient
	c.Pods = append(c.Pods, p)
	p.Start()
	return p
}

// AddFlags adds flags for the sidecars that start from now on.
func (c *Cluster) AddFlags(flags ...string) { c.flags = append(c.flags, flags...) }

// Running returns the pods whose sidecar runs.
func (c *Cluster) Running() []*Pod {
	return slices.DeleteFunc(slices.Clone(c.Pods), func(p *Pod) bool { return p.Sidecar == nil })
}

// Active waits until exactly one sidecar is active, and returns its pod.
func (c *Cluster) Active() *Pod {
	c.t.Helper()
	var active []*Pod
	c.poll(func() error {
		active = slices.DeleteFunc(c.Running(), func(p *Pod) bool { return !p.Sidecar.Status().Active })
		if len(active) != 1 {
			return fmt.Errorf("%d sidecars are active, want one", len(active))
		}
		return nil
	})
	return active[0]
}

// poll is wait.NoError with longer pauses. A sidecar asks its peers for its status, at the cost of a TLS handshake.
func (c *Cluster) poll(condition func() error) {
	c.t.Helper()
	wait.NoError(c.t, func() error {
		err := condition()
		if err != nil {
			time.Sleep(2 * time.Second)
		}
		return err
	})
}

// AwaitHealthy waits until the running sidecars follow one active sidecar, and have as many voters as they can.
func (c *Cluster) AwaitHealthy() {
	c.t.Helper()
	wantVoters := 3
	if len(c.Running()) < 3 {
		wantVoters = 1
	}

	c.poll(func() error {
		active := c.Active().Sidecar.Status().NodeID
		for _, p := range c.Running() {
			summary := p.Sidecar.Members().Summary
			if p.Sidecar.Status().ActiveNode != active || !strings.HasPrefix(summary, fmt.Sprint(wantVoters, " voter")) {
				return fmt.Errorf("%s reports %q, want %d voters and %s as active", p.Name, summary, wantVoters, active)
			}
		}
		return nil
	})
}

// Pod is a host with a sidecar on the default ports.
type Pod struct {
	Name    string
	UID     string
	Host    *memnet.Host
	Dir     string          // the data directory
	Sidecar *daemon.Sidecar // nil unless it runs

	cluster  *Cluster
	isClient bool
	process  *Invocation
	pastLog  string // of the previous process
}

// Start starts the sidecar, with the data directory as it is.
func (p *Pod) Start() {
	p.cluster.t.Helper()
	if p.process != nil {
		p.pastLog = p.process.Stderr.String()
	}
	p.Host.Up()
	args := append([]string{"run", "--log-format", "text"}, p.cluster.flags...)
	if p.isClient {
		args = append(args, "--role", replicate.RoleClient, "--bootstrap-arbiter=")
	} else {
		args = append(args, "--data-dir", p.Dir)
	}
	p.process = p.Command(args...)
	p.Sidecar = p.process.AwaitReady(p.cluster.t)
}

// Stop sends SIGTERM to the sidecar and waits for a clean exit.
func (p *Pod) Stop() {
	p.cluster.t.Helper()
	p.Terminate()
	p.AwaitExit()
}

// Terminate sends SIGTERM to the sidecar.
func (p *Pod) Terminate() { p.process.Terminate() }

// AwaitExit waits for the clean exit of a sidecar that is shutting down.
func (p *Pod) AwaitExit() {
	p.cluster.t.Helper()
	p.process.AwaitCleanExit(p.cluster.t)
	p.Host.Down()
	p.Sidecar = nil
}

// Kill is a crash as the other hosts see it: all of the pod's sockets close without a last word. Unlike after SIGKILL,
// the store is closed properly.
func (p *Pod) Kill() {
	p.cluster.t.Helper()
	if p.Sidecar == nil {
		return
	}
	p.Host.Down()
	if err := p.Sidecar.Close(); err != nil {
		p.cluster.t.Errorf("closing the sidecar of %s: %v", p.Name, err)
	}
	p.process.kill(p.cluster.t)
	p.Sidecar = nil
}

// Delete removes a pod whose sidecar has stopped, with its data directory. If the test has failed, it prints the log.
func (p *Pod) Delete() {
	c := p.cluster
	if c.t.Failed() && !c.OmitsLogs {
		c.t.Logf("log of %s at %s:\n%s", p.Name, p.Host.IP(), p.Log())
	}
	c.Pods = slices.DeleteFunc(c.Pods, func(other *Pod) bool { return other == p })
	if err := os.RemoveAll(p.Dir); err != nil {
		c.t.Error(err)
	}
}

// Log returns what the pod's last two sidecars have logged.
func (p *Pod) Log() string { return p.pastLog + p.process.Stderr.String() }

// Command starts the program in the pod, like 'kubectl exec'.
func (p *Pod) Command(args ...string) *Invocation {
	env := []string{"POD_NAME=" + p.Name, "POD_UID=" + p.UID, "POD_IP=" + p.Host.IP(), "NODE_NAME=node-of-" + p.Name}
	return p.cluster.program.start(p.Host.Net(), map[string]string{"HOME": p.Dir}, env, args)
}

// Output runs the program in the pod and returns what it has printed. It fails the test unless the exit code is 0.
func (p *Pod) Output(args ...string) string {
	t := p.cluster.t
	t.Helper()
	i := p.Command(args...)
	if code := i.Wait(t); code != 0 {
		t.Fatalf("%s: %v: exit code %d, want 0\n%s%s", p.Name, args, code, i.Stdout.String(), i.Stderr.String())
	}
	return i.Stdout.String()
}

// Client returns a client in the pod that connects to its sidecar. The caller closes it.
func (p *Pod) Client(options ...kgo.Opt) *kgo.Client {
	p.cluster.t.Helper()
	return newClient(p.cluster.t, p.Host, settings.DefaultOf("listen"), options)
}

func newClient(t *testing.T, host *memnet.Host, addr string, options []kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(addr), kgo.Dialer(host.DialContext)}, options...)...)
	if err != nil {
		t.Fatal(err)
	}
	return client
}
