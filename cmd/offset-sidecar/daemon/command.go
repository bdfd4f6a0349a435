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
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"golang.org/x/sys/unix"
)

// Command is the program that 'run -- COMMAND' runs beside the sidecar: it starts when the sidecar is ready, gets its
// signals, and its end is the sidecar's. A nil one is there for a sidecar without.
type Command struct {
	*exec.Cmd
	terminal bool          // it is in the foreground with us: what a key sends reaches both
	ended    chan struct{} // closed once it has; nil before it is started
	status   int           // then
}

// As a shell has it.
const (
	notExecutable = 126
	notFound      = 127
	bySignal      = 128 // and the signal's number
)

// NewCommand makes a command of its words. It is not started yet, but there.
func NewCommand(words []string, stdout, stderr io.Writer) (*Command, error) {
	if _, err := exec.LookPath(words[0]); err != nil {
		return nil, unstartable(words[0], err)
	}
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, stdout, stderr
	cmd.WaitDelay = time.Second // where its output is not a file: its own children may keep that open
	return &Command{Cmd: cmd}, nil
}

func unstartable(name string, err error) error {
	if why := syscall.Errno(0); errors.As(err, &why) {
		err = why // without the name, again
	} else if why := (*exec.Error)(nil); errors.As(err, &why) {
		err = why.Err
	}
	code := notExecutable
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
		code = notFound
	}
	return exit.With(code, fmt.Errorf("the command %q cannot be started: %w", name, err))
}

// start runs the command once the sidecar is ready, and tells it where that is.
func (c *Command) start(s *Sidecar) error {
	if c == nil || c.ended != nil {
		return nil // the sidecar has started again beside it
	}
	c.Env = append(os.Environ(), "OFFSET_SIDECAR_LISTEN="+s.Addr(), "OFFSET_SIDECAR_HTTP="+addrOf(s.health), "OFFSET_SIDECAR_ADMIN="+addrOf(s.pages))
	for _, name := range settings.BootstrapNames {
		c.Env = append(c.Env, name+"="+settings.Near(s.Addr()))
	}
	// A key like Ctrl-C sends its signal to all in the foreground. Elsewhere the command gets each once, from us alone: what is
	// sent to our process group is not for it.
	c.terminal = inForeground()
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: !c.terminal}
	signals := make(chan os.Signal, 8)
	for _, sig := range []os.Signal{syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGWINCH} {
		if !signal.Ignored(sig) { // nohup is for the command, too
			signal.Notify(signals, sig)
		}
	}
	if err := c.Start(); err != nil {
		return unstartable(c.Args[0], err)
	}
	c.ended = make(chan struct{})
	go c.wait()
	go c.relay(signals)
	return nil
}

// inForeground says whether this process has the terminal.
func inForeground() bool {
	tty, err := os.Open("/dev/tty")
	if err != nil {
		return false
	}
	defer func() { _ = tty.Close() }()
	group, err := unix.IoctlGetInt(int(tty.Fd()), unix.TIOCGPGRP)
	return err == nil && group == unix.Getpgrp()
}

// wait notes how the command ends. The first process of a container inherits all others whose parents have gone, and has to
// ask after each, or they stay as zombies.
func (c *Command) wait() {
	whom := c.Process.Pid
	if os.Getpid() == 1 {
		whom = -1
	}
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(whom, &status, 0, nil)
		if pid == c.Process.Pid || err != nil && !errors.Is(err, syscall.EINTR) {
			c.status = status.ExitStatus()
			if status.Signaled() {
				c.status = bySignal + int(status.Signal())
			}
			break
		}
	}
	_ = c.Wait() // for its output; its status has been taken
	close(c.ended)
}

// relay hands on the signals that mean nothing to the sidecar.
func (c *Command) relay(signals <-chan os.Signal) {
	for {
		select {
		case sig := <-signals:
			if !c.terminal || sig != syscall.SIGQUIT && sig != syscall.SIGWINCH {
				c.tell(sig)
			}
		case <-c.ended:
			return
		}
	}
}

// tell sends a signal to the command, if it runs.
func (c *Command) tell(sig os.Signal) {
	if c != nil && c.ended != nil && sig != nil {
		_ = c.Process.Signal(sig) // unless it has just ended
	}
}

// minds says whether a signal is the command's own matter: a Ctrl-C may mean anything to it.
func (c *Command) minds(sig os.Signal) bool {
	return c != nil && c.ended != nil && c.terminal && sig == syscall.SIGINT
}

// end is closed when the command has ended.
func (c *Command) end() <-chan struct{} {
	if c == nil {
		return nil
	}
	return c.ended
}

// await returns when the command has ended, or nil's at once. With ctx it is killed, and true returned.
func (c *Command) await(ctx context.Context) (killed bool) {
	if !c.over() {
		select {
		case <-c.ended:
		case <-ctx.Done():
		}
	}
	if c.over() {
		return false
	}
	c.kill()
	<-c.ended
	return true
}

// stop has the command end, as there is no sidecar for it any more.
func (c *Command) stop(within time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	c.tell(syscall.SIGTERM)
	c.await(ctx)
}

// kill ends the command at once, with its children.
func (c *Command) kill() {
	if c.over() {
		return
	}
	if c.terminal {
		_ = c.Process.Kill()
	} else {
		_ = syscall.Kill(-c.Process.Pid, syscall.SIGKILL)
	}
}

// over says that no command runs.
func (c *Command) over() bool {
	select {
	case <-c.end():
		return true
	default:
		return c.end() == nil
	}
}

// result is what the process ends with after sig, or nil, has ended the sidecar, and that with err.
func (c *Command) result(sig os.Signal, err error) error {
	if c == nil {
		return err
	}
	status := c.status
	if number, ok := sig.(syscall.Signal); ok && c.ended == nil {
		status = bySignal + int(number) // which came before the command was started
	}
	if status == exit.OK {
		return err
	}
	return exit.With(status, err)
}
