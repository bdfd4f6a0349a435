//go:build e2e

package twin

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// side is one of the two copies of the application.
type side struct {
	t *testing.T
	story
	name      string // of its group, its output topic and its sidecar cluster
	broker    string
	source    *source
	spec      *podSpec      // nil on Kafka alone
	addresses []lab.Sidecar // two for each pod
	node      *busyNode     // nil if there is CPU to spare
	revision  int
	current   [maxPods]*pod
	stopping  sync.WaitGroup

	migrations  int   // log lines about migrations in the earlier episodes
	resetTarget int64 // an offset that the application read at the end of the first episode
	stuck       error // the first wait that did not end

	// These are used only with sidecars, in an aged story.
	undoPoint undoPoint
	forgotten []string // what the sidecars knew after the step age, and no longer know

	mu        sync.Mutex
	processes []*lab.Process
	journal   journal
}

func (s *side) do(next step) {
	s.noteStep(next)
	var pods sync.WaitGroup
	defer pods.Wait()
	switch next.verb {
	case "wait":
		time.Sleep(time.Duration(next.numbers[0]) * time.Second)
	case "settle":
		s.settle()
	case "deploy":
		s.revision++
	case "roll":
		s.revision++
		for _, n := range next.numbers {
			s.replace(n, next.direct)
		}
	default:
		for _, n := range next.numbers {
			pods.Go(func() { s.doToPod(next, n) })
		}
	}
}

func (s *side) doToPod(next step, n int) {
	p := s.current[n]
	switch app := p.process(); {
	case next.verb == "start" || next.verb == "return":
		if app != nil {
			return
		}
		if p == nil || next.verb == "start" {
			s.current[n] = s.newPod(n, next.direct)
		}
		s.current[n].start()
	case next.verb == "open" && p != nil && app == nil:
		p.openApp()
	case app == nil:
	case next.verb == "stop":
		p.stop()
		s.current[n] = nil
	case next.verb == "terminate":
		s.stopping.Go(p.stop)
		s.current[n] = nil
	case next.verb == "surge":
		s.replace(n, next.direct)
	case next.verb == "lose":
		p.lose()
	case next.verb == "vanish":
		p.vanish()
		s.current[n] = nil
	case next.verb == "crash-sidecar":
		p.crashSidecar()
	case next.verb == "crash":
		p.expectExit(true).Kill()
	case next.verb == "close":
		p.closeApp()
	case next.verb == "hang":
		s.hinder(app, next.verb, "40", time.Now().Add(longBatch))
	case next.verb == "freeze":
		s.hinder(app, next.verb, "86400", time.Time{})
	case next.verb == "slow":
		s.hinder(app, next.verb, "slow", time.Time{})
	case next.verb == "fast":
		_ = app.WriteLine("fast")
		s.note(func(j *journal) { j.endHindrances(app, time.Now().Add(longBatch), "slow") })
	default:
		s.t.Errorf("unknown step %q", next.verb)
	}
}

// hinder sends the application a command that keeps it from polling.
func (s *side) hinder(app *lab.Process, verb, command string, until time.Time) {
	s.note(func(j *journal) {
		j.hindrances = append(j.hindrances, hindrance{span{time.Now(), until}, verb, app, j.partitionsOf(app)})
	})
	_ = app.WriteLine(command)
}

func (s *side) replace(n int, direct bool) {
	old := s.current[n]
	if old.process() == nil {
		return
	}
	if s.hasStableNames() {
		old.stop()
	} else {
		defer old.stop()
	}
	s.current[n] = s.newPod(n, direct)
	s.current[n].start()
	s.current[n].awaitReady()
}

func (s *side) await(condition func() error) {
	if s.stuck == nil {
		s.stuck = wait.Until(condition)
	}
}

// note calls use with the journal locked.
func (s *side) note(use func(*journal)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	use(&s.journal)
}

func (s *side) noteLine(app *lab.Process, line string) {
	r, micros := read{by: app}, int64(0)
	if n, _ := fmt.Sscanf(line, "read %d %d %d", &micros, &r.Partition, &r.Offset); n == 3 && r.Partition != quietPartition {
		r.at = time.UnixMicro(micros)
		r.written = s.source.timeOf(r.Offset)
		s.note(func(j *journal) { j.addRead(r) })
	}
}

// logged returns the sidecars' log lines that match a pattern.
func (s *side) logged(pattern string) (lines []string) {
	matching := regexp.MustCompile(`(?m)^\{.*(` + pattern + `).*`)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.processes {
		lines = append(lines, matching.FindAllString(strings.Join(p.Lines(), "\n"), -1)...)
	}
	return lines
}

// hasSidecars reports whether any sidecar is running.
func (s *side) hasSidecars() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.processes, func(p *lab.Process) bool { return strings.Contains(p.Name, "sidecar") && p.Alive() })
}

// keep remembers a process for close.
func (s *side) keep(p *lab.Process, name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p.Name, s.processes = time.Now().Format("15:04:05.000 ")+name, append(s.processes, p)
}

// close ends all processes. After a failure it saves their output, which is too long for the test's log.
func (s *side) close() {
	for _, p := range s.current {
		if p != nil {
			p.expectExit(false)
		}
	}
	var all strings.Builder
	for _, p := range s.processes {
		p.Kill()
		fmt.Fprintf(&all, "=== %s\n%s\n", p.Name, strings.Join(p.Lines(), "\n"))
	}
	if path := filepath.Join(os.TempDir(), s.name+".log"); s.t.Failed() || *keepOutput {
		rig.Check(s.t, os.WriteFile(path, []byte(all.String()), 0o600))
		s.t.Log("output:", path)
	}
}
