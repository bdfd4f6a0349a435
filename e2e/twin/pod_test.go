//go:build e2e

package twin

import (
	"fmt"
	"net/http"
	"os/exec"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

const gracePeriod = 30 * time.Second // Kubernetes' default

// pod does for an application and its sidecar what the kubelet would.
type pod struct {
	side    *side
	number  int
	sidecar *lab.Sidecar // nil if the application connects directly

	mu       sync.Mutex
	app      *lab.Process
	running  bool
	expected bool // the story has ended the current process
}

// start starts the sidecar, and then the application.
func (p *pod) start() {
	if p.sidecar != nil {
		err := p.sidecar.Up()
		p.side.keep(p.sidecar.Process, fmt.Sprint("sidecar ", p.number))
		rig.Check(p.side.t, err)
		if p.side.shares != nil {
			rig.Check(p.side.t, p.side.shares[p.number].AddProcess(p.sidecar.Process))
		}
	}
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
	p.app, p.expected = app, false
	go func() {
		app.Follow(func(line string) { p.side.noteLine(app, line) })
		time.Sleep(time.Second)
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.running && p.app == app {
			if !p.expected {
				p.side.noteFatal(app)
			}
			p.startApp()
		}
	}()
}

func (p *pod) command() *exec.Cmd {
	s, addr := p.side, p.side.broker
	if p.sidecar != nil {
		addr = p.sidecar.Addr()
	}
	args := []string{addr, s.source.topic, s.name, s.name, s.kind, fmt.Sprint(s.name, "-", p.number)}
	for i := p.number; i < partitions; i += s.story.pods {
		args = append(args, strconv.Itoa(i))
	}
	return rig.Apps()[s.library].Command(s.t, "app", args...)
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

func (p *pod) lose() {
	if p.sidecar != nil {
		p.sidecar.Kill()
	}
	p.expectExit(false).Kill()
}

// awaitReady waits as a rollout does: for the application to start, and for the sidecar's readiness probe.
func (p *pod) awaitReady() {
	time.Sleep(3 * time.Second)
	if p.sidecar == nil {
		return
	}
	p.side.await(func() error {
		resp, err := http.Get("http://" + p.sidecar.HTTPAddr() + "/readyz?joined")
		if err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK {
			return nil
		}
		return fmt.Errorf("pod %d is not ready", p.number)
	})
}

// newPod returns a pod with an empty disk, and another address than its predecessor.
func (s *side) newPod(number int, direct bool) *pod {
	p := &pod{side: s, number: number}
	if direct || s.templates == nil {
		return p
	}
	pair := s.templates[2*number:][:2]
	slices.Reverse(pair)
	sidecar := *pair[0]
	sidecar.Dir = s.t.TempDir()
	p.sidecar = &sidecar
	return p
}
