package worker

import (
	"io"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
)

// application is the user's command. Unlike the child of 'run', it always has its own process group, and signals go to
// all of that: a shell script that starts a consumer must not leave it running.
type application struct {
	*exec.Cmd
	exited chan struct{}
}

func startApplication(c *subcommand.Invocation, command []string, sidecar Sidecar) (*application, error) {
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Stdin = os.Stdin
	cmd.Stdout = c.Stdout
	cmd.Stderr = c.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	bindToWorker(cmd.SysProcAttr)

	cmd.Env = append(c.Environ(),
		"OFFSET_SIDECAR_LISTEN="+sidecar.Addr(), "OFFSET_SIDECAR_HTTP="+sidecar.HTTPAddr(), "OFFSET_SIDECAR_ADMIN=off")
	for _, name := range settings.BootstrapEnvVars {
		cmd.Env = append(cmd.Env, name+"="+settings.DialAddr(sidecar.Addr()))
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}

	app := &application{Cmd: cmd, exited: make(chan struct{})}
	go func() {
		_ = cmd.Wait()
		close(app.exited)
	}()
	return app, nil
}

// done returns a channel that is closed when the command exits. app may be nil.
func (app *application) done() <-chan struct{} {
	if app == nil {
		return nil
	}
	return app.exited
}

// stop sends SIGTERM, and kills the processes that have not exited in time.
func (app *application) stop(logger *slog.Logger, within time.Duration) {
	deadline := time.Now().Add(within)
	_ = app.signal(syscall.SIGTERM)

	for app.isRunning() {
		if time.Now().After(deadline) {
			logger.Warn("command did not exit within --max-drain and was killed", "max_drain", within)
			_ = app.signal(syscall.SIGKILL)
			return
		}
		time.Sleep(observeInterval)
	}

	// Shells and Java report the signal in their exit code.
	const terminated = 128 + int(syscall.SIGTERM)
	if code := app.ProcessState.ExitCode(); code > 0 && code != terminated {
		logger.Warn("command exited with an error", "code", code)
	}
}

func (app *application) signal(sig syscall.Signal) error { return syscall.Kill(-app.Process.Pid, sig) }

// isRunning reports whether the process group has a process left. It reaps the orphans, which would count.
func (app *application) isRunning() bool {
	select {
	case <-app.exited:
	default:
		return true
	}
	for {
		if pid, _ := syscall.Wait4(-app.Process.Pid, nil, syscall.WNOHANG, nil); pid <= 0 {
			return app.signal(0) == nil
		}
	}
}

// stopWithLauncher calls stop when stdin closes, which it does however the launcher ends.
func stopWithLauncher(stop func()) {
	// The launcher also reads our output. Writing to it must not end this process before the application has stopped.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)

	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		stop()
	}()
}
