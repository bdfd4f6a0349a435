// Package lab starts and stops what the end-to-end tests and benchmarks need: Kafka brokers, sidecars and clients. It
// returns errors instead of taking a testing.T, so that both can use it. Every wait is for a condition and ends after
// wait.Timeout.
package lab

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// Process is a child process whose output is recorded line by line.
type Process struct {
	Name string
	Cmd  *exec.Cmd

	mu      sync.Mutex
	lines   []string
	changed chan struct{} // closed and replaced after each line; closed for good on exit
	exited  bool
	err     error
	stdin   io.WriteCloser
	done    chan struct{}
}

// StartProcess starts a program and records its stdout and stderr together.
func StartProcess(name string, env []string, program string, args ...string) (*Process, error) {
	cmd := exec.Command(program, args...)
	cmd.Env = append(os.Environ(), env...)
	return StartCommand(name, cmd)
}

// StartCommand is like StartProcess for a prepared command. The child is killed when this process exits.
func StartCommand(name string, cmd *exec.Cmd) (*Process, error) {
	p := &Process{Name: name, Cmd: cmd, changed: make(chan struct{}), done: make(chan struct{})}
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	dieWithParent(cmd.SysProcAttr)
	cmd.Stdout, cmd.Stderr = &lineWriter{p: p}, &lineWriter{p: p}
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	p.stdin = stdin
	started := make(chan error)
	go p.wait(started)
	if err := <-started; err != nil {
		return nil, fmt.Errorf("starting %s: %w", name, err)
	}
	return p, nil
}

// wait starts the child and waits for it on a locked thread. Pdeathsig fires when the parent thread exits, and the Go
// runtime may end a thread that is not locked.
func (p *Process) wait(started chan error) {
	runtime.LockOSThread()
	err := p.Cmd.Start()
	started <- err
	if err != nil {
		return
	}
	err = p.Cmd.Wait()
	p.mu.Lock()
	p.exited, p.err = true, err
	close(p.changed)
	p.mu.Unlock()
	close(p.done)
}

type lineWriter struct {
	p       *Process
	partial []byte
}

func (w *lineWriter) Write(b []byte) (int, error) {
	w.partial = append(w.partial, b...)
	w.p.mu.Lock()
	defer w.p.mu.Unlock()
	for {
		line, rest, complete := cutLine(w.partial)
		if !complete {
			return len(b), nil
		}
		w.p.lines = append(w.p.lines, string(line))
		w.partial = rest
		close(w.p.changed)
		w.p.changed = make(chan struct{})
	}
}

// cutLine splits off the first line. A record from one of Kafka's JSON formatters counts as a line, because they
// print no newlines.
func cutLine(b []byte) (line, rest []byte, complete bool) {
	if bytes.HasPrefix(b, []byte(`{"key":`)) {
		var record json.RawMessage
		if json.NewDecoder(bytes.NewReader(b)).Decode(&record) == nil {
			return record, b[len(record):], true
		}
	}
	return bytes.Cut(b, []byte("\n"))
}

// Lines returns all output so far.
func (p *Process) Lines() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return append([]string(nil), p.lines...)
}

// Mark returns the current position in the output, for WaitLine.
func (p *Process) Mark() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.lines)
}

// WaitLine waits for a matching line at or after mark and returns it.
func (p *Process) WaitLine(mark int, match func(string) bool) (string, error) {
	return p.scan(mark, time.After(wait.Timeout), match)
}

// Follow calls handle for every line, and returns when the child has exited.
func (p *Process) Follow(handle func(line string)) {
	_, _ = p.scan(0, nil, func(line string) bool {
		handle(line)
		return false
	})
}

func (p *Process) scan(mark int, deadline <-chan time.Time, match func(string) bool) (string, error) {
	for i := mark; ; {
		p.mu.Lock()
		lines, changed, exited := p.lines, p.changed, p.exited
		p.mu.Unlock()
		for ; i < len(lines); i++ {
			if match(lines[i]) {
				return lines[i], nil
			}
		}
		if exited {
			return "", fmt.Errorf("%s exited (%v) without printing the expected line:\n%s", p.Name, p.err, p.Tail(30))
		}
		select {
		case <-changed:
		case <-deadline:
			return "", fmt.Errorf("%s did not print the expected line within %s:\n%s", p.Name, wait.Timeout, p.Tail(30))
		}
	}
}

// Tail returns the last n lines of output, indented for a failure message.
func (p *Process) Tail(n int) string {
	lines := p.Lines()
	lines = lines[max(0, len(lines)-n):]
	return "    " + strings.Join(lines, "\n    ")
}

// WriteLine writes a line to the child's stdin.
func (p *Process) WriteLine(line string) error {
	_, err := io.WriteString(p.stdin, line+"\n")
	return err
}

// CloseStdin closes the child's stdin, as Ctrl-D does.
func (p *Process) CloseStdin() error { return p.stdin.Close() }

// Signal sends a signal to the child, not to its process group.
func (p *Process) Signal(s syscall.Signal) error { return p.Cmd.Process.Signal(s) }

// Alive reports whether the child is still running.
func (p *Process) Alive() bool {
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// Done returns a channel that is closed when the child exits.
func (p *Process) Done() <-chan struct{} { return p.done }

// Kill sends SIGKILL and waits for the child to exit.
func (p *Process) Kill() {
	_ = p.Signal(syscall.SIGKILL)
	<-p.done
}

// Wait waits for the child to exit and returns its exit status.
func (p *Process) Wait() (int, error) { return p.waitExit(wait.Timeout) }

func (p *Process) waitExit(within time.Duration) (int, error) {
	select {
	case <-p.done:
	case <-time.After(within):
		_ = p.Signal(syscall.SIGQUIT) // makes Go and Java dump their stacks
		select {
		case <-p.done:
		case <-time.After(2 * time.Second):
		}
		return -1, fmt.Errorf("%s did not exit within %s:\n%s", p.Name, within, p.Tail(400))
	}
	var exit *exec.ExitError
	if p.err != nil && !errors.As(p.err, &exit) {
		return -1, p.err
	}
	return p.Cmd.ProcessState.ExitCode(), nil
}

// Run runs a program to completion and returns its combined stdout and stderr.
func Run(env []string, program string, args ...string) (string, error) {
	return run(wait.Timeout, env, program, args)
}

// RunSlow is like Run for builds and installations, which can take longer than wait.Timeout.
func RunSlow(env []string, program string, args ...string) (string, error) {
	return run(20*time.Minute, env, program, args)
}

func run(within time.Duration, env []string, program string, args []string) (string, error) {
	p, err := StartProcess(filepath.Base(program), env, program, args...)
	if err != nil {
		return "", err
	}
	_ = p.CloseStdin()
	code, err := p.waitExit(within)
	if err != nil {
		p.Kill()
		return "", err
	}
	out := strings.Join(p.Lines(), "\n")
	if code != 0 {
		return out, fmt.Errorf("%s %s: exit status %d:\n%s", program, strings.Join(args, " "), code, p.Tail(40))
	}
	return out, nil
}
