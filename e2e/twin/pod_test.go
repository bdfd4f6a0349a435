//go:build e2e

package twin

import (
	"fmt"
	"net/http"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

const (
	gracePeriod = 30 * time.Second // Kubernetes' default
	backoff     = 10 * time.Second // before the kubelet restarts a container for the second time
	longBatch   = 40 * time.Second
	// The liveness probe, as the manual recommends it.
	probePeriod      = 10 * time.Second
	probeTimeout     = 5 * time.Second
	failureThreshold = 7
)

// pod does for an application and its sidecar what the kubelet would.
type pod struct {
	side    *side
	number  int
	sidecar *lab.Sidecar  // nil if the application connects directly
	share   *lab.CPULimit // only on a busy node

	httpAddr      atomic.Pointer[string] // changes when the sidecar restarts
	probeFailures atomic.Int32           // in a row

	mu       sync.Mutex
	app      *lab.Process
	running  bool
	expected bool // the story has ended the current process
}

// start starts the sidecar, and then the application.
func (p *pod) start() {
	if p.sidecar != nil {
		p.startSidecar()
	}
	p.openApp()
}

func (p *pod) startSidecar() {
	s := p.side
	if !s.hasSidecars() {
		s.note(func(j *journal) { j.episode().startedFirstSidecar = true })
	}
	rig.Check(s.t, p.sidecar.Start())
	process := p.sidecar.Process
	s.keep(process, fmt.Sprint("sidecar ", p.number))
	p.confine(process)
	rig.Check(s.t, p.sidecar.Ready())
	p.httpAddr.Store(new(p.sidecar.HTTPAddr()))
}

// hasSidecar reports whether the pod's sidecar is running. p may be nil.
func (p *pod) hasSidecar() bool { return p != nil && p.sidecar != nil && p.sidecar.Alive() }

func (p *pod) openApp() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.running = true
	p.startApp()
}

// startApp requires mu.
func (p *pod) startApp() {
	app, err := lab.StartCommand("app", p.command())
	rig.Check(p.side.t, err)
	p.side.keep(app, fmt.Sprint("app ", p.number))
	if *appMillicores > 0 {
		p.confine(app)
	}
	p.app, p.expected = app, false
	if p.sidecar != nil {
		go p.probe(app)
	}
	go func() {
		app.Follow(func(line string) { p.side.noteLine(app, line) })
		p.side.note(func(j *journal) { j.endHindrances(app, time.Now(), "freeze", "slow") })
		time.Sleep(time.Second)
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.running && p.app == app {
			if !p.expected {
				p.side.note(func(j *journal) { j.fatal = append(j.fatal, app.Tail(2)) })
			}
			p.startApp()
		}
	}()
}

// probe polls the liveness probe until the application exits. It leaves the restart to the story, which makes it on
// both sides at once.
func (p *pod) probe(app *lab.Process) {
	p.probeFailures.Store(0)
	for {
		select {
		case <-app.Done():
			return
		case <-time.After(probePeriod):
		}
		if p.process() != app {
			return
		}
		if passes(*p.httpAddr.Load(), "/livez?consumers") {
			p.probeFailures.Store(0)
		} else if p.probeFailures.Add(1) == failureThreshold {
			p.side.note(func(j *journal) {
				if _, hung := j.hindered(span{}, "freeze"); !slices.Contains(hung, app) {
					j.restarted = append(j.restarted, app.Name)
				}
			})
		}
	}
}

func passes(addr, path string) bool {
	client := http.Client{Timeout: probeTimeout}
	resp, err := client.Get("http://" + addr + path)
	return err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK
}

func (p *pod) command() *exec.Cmd {
	s, addr := p.side, p.side.broker
	if p.sidecar != nil {
		addr = p.sidecar.Addr()
	}
	args := []string{addr, s.source.topic, s.name, s.name, s.kind, fmt.Sprint(s.name, "-", p.number)}
	for i := p.number; i < s.sourcePartitions(); i += s.story.pods {
		args = append(args, strconv.Itoa(i))
	}
	cmd := rig.Apps()[s.library].Command(s.t, "app", args...)
	if s.session > 0 {
		cmd.Env = append(cmd.Environ(), fmt.Sprint("E2E_SESSION_MS=", s.session.Milliseconds()))
	}
	return cmd
}

// process returns the application, or nil if the pod is not running. p may be nil.
func (p *pod) process() *lab.Process {
	if p == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.running {
		return nil
	}
	return p.app
}

// expectExit returns the application, which the caller is about to end.
func (p *pod) expectExit(restart bool) *lab.Process {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.expected, p.running = true, restart
	return p.app
}

func (p *pod) stop() {
	app := p.expectExit(false)
	defer time.AfterFunc(gracePeriod, p.lose).Stop()
	_ = app.WriteLine("leave")
	if p.sidecar == nil {
		<-app.Done()
		return
	}
	_, _ = p.sidecar.Admin("handover") // the preStop hook, whose result the kubelet ignores too
	<-app.Done()
	_ = p.sidecar.Signal(syscall.SIGTERM)
	<-p.sidecar.Done()
}

// closeApp stops the application, and leaves the sidecar running.
func (p *pod) closeApp() {
	app := p.expectExit(false)
	defer time.AfterFunc(gracePeriod, app.Kill).Stop()
	_ = app.WriteLine("leave")
	<-app.Done()
}

func (p *pod) lose() {
	if p.sidecar != nil {
		p.sidecar.Kill()
	}
	p.expectExit(false).Kill()
}

// vanish suspends the pod for good, so that its connections stay open.
func (p *pod) vanish() {
	if p.sidecar != nil {
		rig.Check(p.side.t, p.sidecar.Signal(syscall.SIGSTOP))
	}
	rig.Check(p.side.t, p.expectExit(false).Signal(syscall.SIGSTOP))
}

func (p *pod) crashSidecar() {
	if p.sidecar == nil {
		time.Sleep(backoff)
		return
	}
	p.sidecar.Kill()
	time.Sleep(backoff)
	p.startSidecar()
}

// awaitReady waits as a rollout does: for the application to start, and for the sidecar's readiness probe.
func (p *pod) awaitReady() {
	time.Sleep(3 * time.Second)
	if p.sidecar == nil {
		return
	}
	p.side.await(func() error {
		if passes(p.sidecar.HTTPAddr(), "/readyz?joined") {
			return nil
		}
		return fmt.Errorf("pod %d is not ready", p.number)
	})
}

// newPod returns a pod with an empty disk, and another address than its predecessor.
func (s *side) newPod(number int, direct bool) *pod {
	p := &pod{side: s, number: number}
	if direct || s.spec == nil {
		return p
	}
	pair := s.addresses[2*number:][:2]
	slices.Reverse(pair)
	p.sidecar = new(pair[0])
	p.sidecar.Dir = s.t.TempDir()
	s.spec.configure(s.t, p.sidecar, map[string]string{
		"join-token":         strings.Repeat("t", 32),
		"ca.crt":             "the certificate of the twin test",
		"metadata.name":      fmt.Sprintf("app-%d-%d", s.revision, number),
		"metadata.namespace": "twin",
		"status.podIP":       "127.0.0.1",
		"spec.nodeName":      "node",

		"metadata.labels['pod-template-hash']":           strconv.Itoa(s.revision),
		"metadata.labels['topology.kubernetes.io/zone']": "zone",
	})
	return p
}

// addSidecars makes the side's pods run a binary as their sidecar.
func (s *side) addSidecars(binary string) {
	s.spec = readPodSpec(s.t, binary)

	var join []string
	for range 2 * s.pods {
		sidecar := lab.Sidecar{Upstream: s.broker, Args: []string{"--cluster", s.name}}
		rig.Check(s.t, sidecar.AssignPeerPorts())
		s.addresses = append(s.addresses, sidecar)
		join = append(join, sidecar.Gossip)
	}
	for i := range s.addresses {
		s.addresses[i].Join = strings.Join(join, ",")
	}
}
