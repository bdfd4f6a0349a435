//go:build e2e && linux

package soak

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
)

// group is a consumer group of the test. All read the input topic.
type group struct {
	name    string
	mode    string // see the drivers in e2e/doc.go
	copies  bool   // it copies the records in transactions
	clients []string
}

var groups = []group{
	{"eager", "eager", false, []string{"java", "librdkafka", "franz-go"}},
	{"cooperative", "cooperative", false, []string{"franz-go", "franz-go", "franz-go"}},
	{"kip848", "kip848", false, []string{"librdkafka", "java", "franz-go"}},
	{"copy-eager", "eager", true, []string{"franz-go", "librdkafka", "java"}},
	{"copy-kip848", "kip848", true, []string{"java", "franz-go", "librdkafka"}},
}

// pod is a sidecar with the consumers that use it.
type pod struct {
	*lab.Sidecar
	name      string
	disk      string // the mount point
	relay     lab.Relay
	running   sync.WaitGroup
	members   []*member
	lastProbe atomic.Int64 // when the last successful probe started, in Unix nanoseconds
}

// member is a consumer, which is restarted when it exits, as in a pod.
type member struct {
	group   group
	name    string // also its client id
	client  string
	relay   *lab.Relay // to its sidecar, or to the brokers
	hasRead atomic.Bool

	mu      sync.Mutex // held while it starts and stops, and during a fault
	process *lab.Process
	exited  chan struct{} // closed once its output has been handled
}

// crash matches a sidecar's output about a panic, also one from which it has recovered.
var crash = regexp.MustCompile(`^(panic|fatal error):|"panic":|broken invariant`)

func (s *system) startSidecar(p *pod) error {
	p.running.Wait()
	if err := p.Start(); err != nil {
		return err
	}
	exited := s.follow(p.name, p.Process, func(line string) {
		if crash.MatchString(line) {
			s.failf("%s: %s", p.name, line)
		} else if strings.Contains(line, `"listening for clients"`) {
			s.check(p.relay.Accept())
		} else if strings.Contains(line, "recovering from the") || strings.Contains(line, "bootstrapping a new cluster") {
			s.newClusters.Add(1)
			s.offsets.recover()
		}
	})
	p.running.Go(func() {
		<-exited
		p.relay.Refuse()
	})
	return nil
}

// follow logs a process's output and passes it to handle. The returned channel is closed after the last line.
func (s *system) follow(name string, p *lab.Process, handle func(line string)) chan struct{} {
	done := make(chan struct{})
	s.background.Go(func() {
		defer close(done)
		p.Follow(func(line string) {
			s.log.Print(name, ": ", line)
			handle(line)
		})
		s.log.Print(name, ": ", p.Cmd.ProcessState)
	})
	return done
}

func (s *system) command(m *member) *exec.Cmd {
	args := []string{"consume", m.relay.Addr(), inputTopic, m.group.name, m.group.mode}
	if m.group.copies {
		args = []string{"copy", m.relay.Addr(), inputTopic, m.group.name, m.group.name, m.name, "100", m.group.mode}
	}
	cmd := exec.Command(s.franzDriver, args...)
	switch m.client {
	case "java":
		cmd = exec.Command("java", s.paths.Java(lab.Newest, "96m", append([]string{"Driver"}, args...)...)...)
	case "librdkafka":
		cmd = exec.Command(filepath.Join(s.paths.Cache, "python/bin/python"),
			append([]string{filepath.Join(s.paths.Root, "e2e/clients/python/librdkafka.py")}, args...)...)
	}
	// If a write fails while librdkafka aborts, it waits for the transaction timeout. That must fit in recoveryLimit.
	cmd.Env = append(cmd.Environ(), "E2E_CLIENT_ID="+m.name, "E2E_TRANSACTION_MS=20000",
		fmt.Sprint("E2E_SESSION_MS=", sessionTimeout.Milliseconds()))
	return cmd
}

// startMember starts a consumer. The caller holds m.mu.
func (s *system) startMember(m *member) error {
	process, err := lab.StartCommand(m.name, s.command(m))
	if err != nil {
		return err
	}
	m.process, m.exited = process, s.follow(m.name, process, func(line string) { s.handleLine(m, line) })
	return nil
}

func (s *system) handleLine(m *member, line string) {
	p := groupPartition{group: m.group.name}
	if strings.HasPrefix(line, "got ") || strings.HasPrefix(line, "copied ") {
		m.hasRead.Store(true)
	}
	var what string
	var n int64
	if _, err := fmt.Sscanf(line, "got %d %d", &p.partition, &n); err == nil {
		s.records.add(p, int(n))
	} else if _, err := fmt.Sscanf(line, "%s %d "+inputTopic+"/%d", &what, &n, &p.partition); err == nil {
		s.owners.record(ownerChange{p, m.name, what == "gains", time.UnixMicro(n)})
	}
}

// stopMember lets a consumer leave its group, and kills it after the grace period. The caller holds m.mu.
func (s *system) stopMember(m *member, grace time.Duration) {
	if grace > 0 {
		_ = m.process.WriteLine("leave") // it may have exited
	}
	select {
	case <-m.process.Done():
	case <-time.After(grace):
		_ = m.process.Signal(syscall.SIGKILL)
	}
	stopped := time.Now()
	<-m.exited
	s.owners.dropAll(m, stopped)
}

// dropAll records that a member's process has stopped.
func (h *ownerHistory) dropAll(m *member, at time.Time) {
	for p := range int32(partitions) {
		h.record(ownerChange{groupPartition{m.group.name, p}, m.name, false, at})
	}
}

// supervise restarts a consumer that exits by itself, as some libraries demand after their session has expired.
func (s *system) supervise(ctx context.Context, m *member) {
	for ; ctx.Err() == nil; sleep.For(ctx, 100*time.Millisecond) {
		m.mu.Lock()
		if !m.process.Alive() && ctx.Err() == nil {
			s.stopMember(m, 0)
			s.logf("%s has exited:\n%s", m.name, m.process.Tail(3))
			s.check(s.startMember(m))
		}
		m.mu.Unlock()
	}
}

// withoutPods deletes pods gracefully, calls meanwhile, and creates them again with empty disks.
func (s *system) withoutPods(pods []*pod, meanwhile func()) error {
	var members []*member
	for _, p := range pods {
		members = append(members, p.members...)
	}
	var stopping sync.WaitGroup
	for _, m := range members {
		m.mu.Lock()
		defer m.mu.Unlock()
		stopping.Go(func() { s.stopMember(m, 5*time.Second) })
	}
	stopping.Wait()
	for _, p := range pods {
		stopping.Go(func() {
			if code, err := p.Terminate(); err != nil || code != 0 {
				s.failf("%s: exit status %d after SIGTERM: %v", p.name, code, err)
				p.Kill()
			}
		})
	}
	stopping.Wait()
	meanwhile()
	var err error
	for _, p := range pods {
		err = errors.Join(err, p.Wipe())
	}
	err = errors.Join(err, s.startSidecars(pods...))
	for _, m := range members {
		err = errors.Join(err, s.startMember(m))
	}
	return err
}

// startSidecars starts sidecars together and waits until they are ready.
func (s *system) startSidecars(pods ...*pod) error {
	for _, p := range pods {
		if err := s.startSidecar(p); err != nil {
			return err
		}
	}
	for _, p := range pods {
		if err := p.Ready(); err != nil {
			return err
		}
	}
	return nil
}

// probe commits and fetches through a pod five times a second, which gives the offset history far more calls than
// the consumers do. Each pod commits to its own group, and fetches from all.
func (s *system) probe(ctx context.Context, p *pod) {
	var watched []string
	for i, other := range s.pods {
		watched = append(watched, "probe-"+other.name, groups[i%len(groups)].name)
	}
	var conn *lab.Conn
	for n := 0; ctx.Err() == nil; sleep.For(ctx, 200*time.Millisecond) {
		started := time.Now()
		var err error
		if n++; conn == nil {
			conn, err = lab.Dial(p.relay.Addr())
		}
		if err == nil {
			err = conn.Commit("probe-"+p.name, inputTopic, 1, int64(n))
		}
		if err == nil {
			p.lastProbe.Store(started.UnixNano())
			_, err = conn.Offsets(watched[n%len(watched)])
		}
		if err != nil {
			conn.Close()
			conn = nil
		}
	}
	conn.Close()
}
