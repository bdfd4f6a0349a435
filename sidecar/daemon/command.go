package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"golang.org/x/sys/unix"
)

// Command is the child process of 'run -- COMMAND'. It starts when the sidecar is ready and receives the sidecar's
// signals. The sidecar stops when it exits. A nil *Command is valid and means that there is no child.
type Command struct {
	*exec.Cmd
	foreground bool          // it shares our foreground process group, so terminal signals reach both
	exited     chan struct{} // closed when it exits; nil before it starts
	exitCode   int           // valid once exited is closed
}

// Exit codes, following shell conventions.
const (
	exitNotExecutable = 126
	exitNotFound      = 127
	exitSignalBase    = 128 // plus the signal number
)

// NewCommand checks that the executable argv[0] exists and returns a Command that has not been started.
func NewCommand(argv []string, stdout, stderr io.Writer) (*Command, error) {
	if _, err := exec.LookPath(argv[0]); err != nil {
		return nil, startError(argv[0], err)
	}

	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Stdin = os.Stdin
	cmd.Stdout = stdout
	cmd.Stderr = stderr
	cmd.WaitDelay = time.Second // grandchildren may keep the output pipes open
	return &Command{Cmd: cmd}, nil
}

func startError(name string, err error) error {
	if reason := syscall.Errno(0); errors.As(err, &reason) {
		err = reason // drop the repeated name
	} else if reason := (*exec.Error)(nil); errors.As(err, &reason) {
		err = reason.Err
	}
	code := exitNotExecutable
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
		code = exitNotFound
	}
	return exit.WithCode(code, fmt.Errorf("cannot start command %q: %w", name, err))
}

// start starts the child with the sidecar's addresses in its environment, and without its secrets.
func (c *Command) start(s *Sidecar) error {
	if c == nil || c.exited != nil {
		return nil // no child, or it is still running after a sidecar restart
	}
	c.Env = append(s.config.ChildEnviron(os.Environ()),
		"OFFSET_SIDECAR_LISTEN="+s.Addr(),
		"OFFSET_SIDECAR_HTTP="+addrOf(s.healthListener),
		"OFFSET_SIDECAR_ADMIN="+addrOf(s.adminListener))
	for _, name := range settings.BootstrapEnvVars {
		c.Env = append(c.Env, name+"="+settings.DialAddr(s.Addr()))
	}
	if names := missingNames(os.Environ(), c.Env); len(names) > 0 {
		s.logger.Info("variables are withheld from the command", "names", strings.Join(names, ","),
			"hint", "if the command needs one of them, give it or the sidecar a variable with another name")
	}
	return c.startProcess()
}

// startProcess starts the child, and passes signals on to it until it exits.
func (c *Command) startProcess() error {
	// The terminal sends signals such as Ctrl-C to the whole foreground group. In the background, the child gets its
	// own process group so that it receives each signal only once, from us.
	hasTerminal, inForeground := terminalState()
	c.foreground = inForeground
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: !c.foreground}
	signals := make(chan os.Signal, 8)
	for _, sig := range forwardedSignals(hasTerminal) {
		if !signal.Ignored(sig) { // let the child inherit the effect of nohup
			signal.Notify(signals, sig)
		}
	}
	if err := c.Start(); err != nil {
		return startError(c.Args[0], err)
	}
	c.exited = make(chan struct{})
	go c.wait()
	go c.forwardSignals(signals)
	return nil
}

// missingNames returns the sorted names of the variables that environ has, and child lacks.
func missingNames(environ, child []string) (names []string) {
	for _, variable := range environ {
		name, _, _ := strings.Cut(variable, "=")
		if !slices.ContainsFunc(child, func(other string) bool { return strings.HasPrefix(other, name+"=") }) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// maxSignal is the last real-time signal of Linux. Package signal ignores the numbers that a system lacks.
const maxSignal = 64

// forwardedSignals returns every signal that can be caught and is not about the sidecar's own process.
func forwardedSignals(hasTerminal bool) (all []os.Signal) {
	kept := []syscall.Signal{
		syscall.SIGKILL, syscall.SIGSTOP, // cannot be caught
		syscall.SIGINT, syscall.SIGTERM, // stop the sidecar, which then signals the child
		syscall.SIGURG, syscall.SIGPROF, // used by the Go runtime
		syscall.SIGCHLD, syscall.SIGPIPE, syscall.SIGXCPU, syscall.SIGXFSZ,
		syscall.SIGSEGV, syscall.SIGBUS, syscall.SIGFPE, syscall.SIGILL, syscall.SIGTRAP, syscall.SIGSYS,
	}
	if hasTerminal {
		// These are for the shell's job control. Elsewhere, applications such as Karafka give them their own meaning.
		kept = append(kept, syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU, syscall.SIGCONT)
	}

	for sig := syscall.Signal(1); sig <= maxSignal; sig++ {
		if !slices.Contains(kept, sig) {
			all = append(all, sig)
		}
	}
	return all
}

// terminalState reports whether this process has a terminal, and whether it is in its foreground process group.
func terminalState() (hasTerminal, inForeground bool) {
	tty, err := os.Open("/dev/tty")
	if err != nil {
		return false, false
	}
	defer func() { _ = tty.Close() }()
	group, err := unix.IoctlGetInt(int(tty.Fd()), unix.TIOCGPGRP)
	return true, err == nil && group == unix.Getpgrp()
}

// wait records the child's exit code. As PID 1 of a container it also reaps orphaned processes, which would otherwise
// remain zombies.
func (c *Command) wait() {
	waitPID := c.Process.Pid
	if os.Getpid() == 1 {
		waitPID = -1
	}

	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(waitPID, &status, 0, nil)
		waitFailed := err != nil && !errors.Is(err, syscall.EINTR)
		if pid == c.Process.Pid || waitFailed {
			c.exitCode = status.ExitStatus()
			if status.Signaled() {
				c.exitCode = exitSignalBase + int(status.Signal())
			}
			break
		}
	}

	_ = c.Wait() // flush the output; Wait4 has already collected the status
	close(c.exited)
}

// forwardSignals passes on the signals that the sidecar does not handle.
func (c *Command) forwardSignals(signals <-chan os.Signal) {
	for {
		select {
		case sig := <-signals:
			// The terminal sends its signals to a child in the foreground too.
			fromTerminal := c.foreground && (sig == syscall.SIGQUIT || sig == syscall.SIGWINCH)
			if !fromTerminal {
				c.sendSignal(sig)
			}
		case <-c.exited:
			return
		}
	}
}

// sendSignal sends sig to the child if it has been started.
func (c *Command) sendSignal(sig os.Signal) {
	if c != nil && c.exited != nil && sig != nil {
		_ = c.Process.Signal(sig) // fails if it has just exited
	}
}

// handlesSignal reports whether the sidecar should leave sig to the child, which may interpret Ctrl-C in its own way.
func (c *Command) handlesSignal(sig os.Signal) bool {
	return c != nil && c.exited != nil && c.foreground && sig == syscall.SIGINT
}

// done returns a channel that is closed when the child exits, or nil if no child has been started.
func (c *Command) done() <-chan struct{} {
	if c == nil {
		return nil
	}
	return c.exited
}

// waitOrKill waits for the child, if any, to exit. If ctx is done first, it kills the child and returns true.
func (c *Command) waitOrKill(ctx context.Context) (killed bool) {
	if !c.finished() {
		select {
		case <-c.exited:
		case <-ctx.Done():
		}
	}
	if c.finished() {
		return false
	}
	c.kill()
	<-c.exited
	return true
}

// stop sends SIGTERM to the child and kills it if it has not exited in time.
func (c *Command) stop(within time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	c.sendSignal(syscall.SIGTERM)
	c.waitOrKill(ctx)
}

// kill sends SIGKILL to the child, and to its process group if it has its own.
func (c *Command) kill() {
	if c.finished() {
		return
	}
	if c.foreground {
		_ = c.Process.Kill()
	} else {
		_ = syscall.Kill(-c.Process.Pid, syscall.SIGKILL)
	}
}

// finished reports whether no child is running.
func (c *Command) finished() bool {
	select {
	case <-c.done():
		return true
	default:
		return c.done() == nil
	}
}

// exitError returns the error that determines the process's exit code. sig is the signal that stopped the sidecar, if
// any, and err is the result of closing it.
func (c *Command) exitError(sig os.Signal, err error) error {
	if c == nil {
		return err
	}
	status := c.exitCode
	if number, ok := sig.(syscall.Signal); ok && c.exited == nil {
		status = exitSignalBase + int(number) // the signal arrived before the child started
	}
	if status == exit.OK {
		return err
	}
	return exit.WithCode(status, err)
}
