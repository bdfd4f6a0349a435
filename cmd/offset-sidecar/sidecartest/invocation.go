package sidecartest

import (
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/daemon"
	"github.com/urfave/cli/v2"
)

// Program is the executable under test. It adds the version and the subcommands to p. Those that run a sidecar use
// process.
type Program func(p *subcommand.Program, process daemon.Process)

// Invocation is one run of the program.
type Invocation struct {
	Stdout, Stderr syncbuf.Buffer
	Signals        chan os.Signal

	ready     chan *daemon.Sidecar
	code      chan int
	terminate sync.Once
	isKilled  atomic.Bool
	hasExited bool
}

// BaseEnv returns the environment that an invocation starts from. Commands that contact a sidecar get port 0 in place of
// the default addresses, so that they cannot reach one that happens to run on this machine.
func BaseEnv(t *testing.T, args []string) map[string]string {
	vars := map[string]string{"HOME": t.TempDir()}
	contactsNoSidecar := len(args) > 0 && slices.Contains([]string{"run", "dev", "config", "manifest"}, args[0])
	if !contactsNoSidecar {
		for _, name := range []string{"OFFSET_SIDECAR_LISTEN", "OFFSET_SIDECAR_HTTP", "OFFSET_SIDECAR_ADMIN"} {
			vars[name] = "127.0.0.1:0"
		}
	}
	return vars
}

// Start runs the program with an environment that has only BaseEnv and env ("NAME=value").
func (program Program) Start(t *testing.T, env []string, args ...string) *Invocation {
	return program.start(memnet.Net(t), BaseEnv(t, args), env, args)
}

// parsing is locked while an invocation parses its arguments, because the CLI library writes to global flag definitions.
var parsing sync.Mutex

func (program Program) start(host hostnet.Host, vars map[string]string, env, args []string) *Invocation {
	i := &Invocation{Signals: make(chan os.Signal, 2), ready: make(chan *daemon.Sidecar, 1), code: make(chan int, 1)}
	for _, e := range env {
		name, value, _ := strings.Cut(e, "=")
		vars[name] = value
	}

	lock, unlock := sync.OnceFunc(parsing.Lock), sync.OnceFunc(parsing.Unlock)
	lookup := func(name string) (string, bool) {
		// A subcommand checks TZ as soon as its arguments are parsed. Only two use the definitions after that.
		if name == "TZ" && args[0] != "help" && args[0] != "completion" {
			unlock()
		}
		value, ok := vars[name]
		return value, ok
	}
	p := &subcommand.Program{
		Stdout: &i.Stdout, Stderr: &i.Stderr, Signals: i.Signals, Net: host,
		Lookup: lookup, Environ: func() []string { return env },
	}
	program(p, daemon.Process{
		Signals: i.Signals,
		Exit:    func(code int) { i.code <- code },
		OnReady: func(s *daemon.Sidecar) error { i.ready <- s; return nil },
		OnDrain: i.exitIfKilled,
	})
	subcommands := p.Subcommands
	p.Subcommands = func(p *subcommand.Program) []*cli.Command {
		defer lock() // parsing comes next
		return subcommands(p)
	}

	go func() {
		defer unlock()
		i.code <- p.Run(append([]string{"offset-sidecar"}, args...))
	}()
	return i
}

// Call is like Start, but waits until the program exits.
func (program Program) Call(t *testing.T, env []string, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	i := program.Start(t, env, args...)
	code = i.Wait(t)
	return code, i.Stdout.String(), i.Stderr.String()
}

// ExpectError runs the program and checks that it exits with wantCode and writes want to stderr.
func (program Program) ExpectError(t *testing.T, env []string, wantCode int, want string, args ...string) {
	t.Helper()
	if code, _, stderr := program.Call(t, env, args...); code != wantCode || !strings.Contains(stderr, want) {
		t.Errorf("%v: got exit code %d and %q, want %d and %q", args, code, stderr, wantCode, want)
	}
}

// Run starts a sidecar in front of upstreams, on free ports, and waits until it is ready.
func (program Program) Run(t *testing.T, dir string, upstreams []string, more ...string) (*Invocation, *daemon.Sidecar) {
	t.Helper()
	args := Ephemeral("run", "--upstream", strings.Join(upstreams, ","), "--data-dir", dir,
		"--group-initial-rebalance-delay", "0s")
	i := program.Start(t, nil, append(args, more...)...)
	return i, i.Sidecar(t)
}

// Ephemeral returns the arguments of run or dev, plus flags that avoid port conflicts with other sidecars.
func Ephemeral(args ...string) []string {
	if args[0] == "run" {
		args = append(args, "--gossip", "127.0.0.1:0", "--peer", "127.0.0.1:0")
	}
	return append(args, "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--admin", "127.0.0.1:0")
}

// Wait returns the exit code. A sidecar that exits without draining has a second one, from when it has stopped.
func (i *Invocation) Wait(t *testing.T) int {
	t.Helper()
	select {
	case code := <-i.code:
		i.hasExited = true
		return code
	case <-time.After(wait.Timeout):
		t.Fatalf("still running\n%s%s", i.Stdout.String(), i.Stderr.String())
		return -1
	}
}

// IsRunning reports whether the program has yet to exit.
func (i *Invocation) IsRunning() bool { return !i.hasExited && len(i.code) == 0 }

// Sidecar waits until the sidecar is ready, and stops it when the test ends.
func (i *Invocation) Sidecar(t *testing.T) *daemon.Sidecar {
	t.Helper()
	s := i.AwaitReady(t)
	t.Cleanup(func() { i.Stop(t) })
	return s
}

// AwaitReady waits until the sidecar is ready.
func (i *Invocation) AwaitReady(t *testing.T) *daemon.Sidecar {
	t.Helper()
	select {
	case s := <-i.ready:
		return s
	case code := <-i.code:
		if len(i.ready) > 0 { // it was ready first
			i.code <- code
			return <-i.ready
		}
		t.Fatalf("exited with %d before it was ready\n%s", code, i.Stderr.String())
	case <-time.After(wait.Timeout):
		t.Fatalf("not ready\n%s", i.Stderr.String())
	}
	return nil
}

// Terminate sends SIGTERM, once.
func (i *Invocation) Terminate() {
	i.terminate.Do(func() { i.Signals <- syscall.SIGTERM })
}

// kill ends the program without the steps of a shutdown, in which a closed sidecar would wait for --max-drain.
func (i *Invocation) kill(t *testing.T) {
	t.Helper()
	i.isKilled.Store(true)
	i.Terminate()
	i.Wait(t)
}

// exitIfKilled runs in the program's main goroutine when a shutdown starts.
func (i *Invocation) exitIfKilled() {
	if i.isKilled.Load() {
		i.code <- 128 + int(syscall.SIGKILL)
		runtime.Goexit()
	}
}

// Stop sends SIGTERM and waits for a clean exit, unless Wait has seen the program exit.
func (i *Invocation) Stop(t *testing.T) {
	t.Helper()
	if i.hasExited {
		return
	}
	i.Terminate()
	i.AwaitCleanExit(t)
}

// AwaitCleanExit waits for the exit code 0.
func (i *Invocation) AwaitCleanExit(t *testing.T) {
	t.Helper()
	if code := i.Wait(t); code != 0 {
		t.Errorf("exit code %d, want 0\n%s", code, i.Stderr.String())
	}
}

// AwaitLog waits until the log contains want.
func (i *Invocation) AwaitLog(t *testing.T, want string) {
	t.Helper()
	defer func() { t.Log(i.Stderr.String()) }()
	wait.For(t, want, func() bool { return strings.Contains(i.Stderr.String(), want) })
}

// AwaitOutput runs a command until its output contains want, and returns that output.
func (program Program) AwaitOutput(t *testing.T, want string, args ...string) (text string) {
	t.Helper()
	defer func() { t.Logf("%v:\n%s", args, text) }()
	wait.For(t, want, func() bool {
		_, stdout, stderr := program.Call(t, nil, args...)
		text = stdout + stderr
		return strings.Contains(text, want)
	})
	return text
}

// RunVoters starts three voters and returns them with the active one first.
func (program Program) RunVoters(t *testing.T, kafka []string, more ...string) (all []*daemon.Sidecar) {
	t.Helper()
	more = append([]string{"--cluster", "one", "--upstream-offsets", "off"}, more...)
	_, first := program.Run(t, t.TempDir(), kafka, more...)
	all = append(all, first)
	for range 2 {
		_, s := program.Run(t, t.TempDir(), kafka, append(more, "--join", first.Status().Gossip, "--max-drain", "100ms")...)
		all = append(all, s)
	}
	wait.For(t, "three voters and an active sidecar", func() bool {
		return !slices.ContainsFunc(all, func(s *daemon.Sidecar) bool {
			m := s.Members()
			return !strings.HasPrefix(m.Summary, "3 voters") || !strings.Contains(m.Summary, "active is")
		})
	})

	var active int
	wait.For(t, "a sidecar that reports itself active", func() bool {
		active = slices.IndexFunc(all, func(s *daemon.Sidecar) bool { return s.Status().Active })
		return active >= 0
	})
	all[0], all[active] = all[active], all[0]
	return all
}
