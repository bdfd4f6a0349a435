package worker

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
)

// application is the user's command. Unlike the child of 'run', it always has its own process group, and signals go to
// all of that: a shell script that starts a consumer must not leave it running.
type application struct {
	*exec.Cmd
	exited chan struct{}
	worst  part.Exit // of the processes that have been reaped
	// release ends the watch for an abort, because another process may get the same id.
	release func() bool
}

// startApplication starts a command, whose processes are killed as soon as aborted is done.
func startApplication(
	aborted context.Context, c *subcommand.Invocation, command, environ []string, sidecar Sidecar,
) (*application, error) {
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Stdin = os.Stdin
	cmd.Stdout = c.Stdout
	cmd.Stderr = c.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	bindToWorker(cmd.SysProcAttr)

	cmd.Env = append(environ,
		"OFFSET_SIDECAR_LISTEN="+sidecar.Addr(), "OFFSET_SIDECAR_HTTP="+sidecar.HTTPAddr(), "OFFSET_SIDECAR_ADMIN=off")
	for _, name := range settings.BootstrapEnvVars {
		cmd.Env = append(cmd.Env, name+"="+settings.DialAddr(sidecar.Addr()))
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}

	app := &application{Cmd: cmd, exited: make(chan struct{})}
	app.release = context.AfterFunc(aborted, func() { _ = app.signal(syscall.SIGKILL) })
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

// stop sends SIGTERM, kills the processes that have not exited in time, and returns how the application has ended. It calls
// whileWaiting regularly.
func (app *application) stop(within time.Duration, whileWaiting func()) part.Exit {
	defer app.release()
	deadline := time.Now().Add(within)
	wasRunning := !app.hasExited()
	_ = app.signal(syscall.SIGTERM)

	for app.isRunning() {
		if time.Now().After(deadline) {
			_ = app.signal(syscall.SIGKILL)
			app.note(part.Errored, fmt.Sprintf("killed after --max-drain, %v", within))
			break
		}
		whileWaiting()
		time.Sleep(observeInterval)
	}

	if app.hasExited() && app.ProcessState != nil {
		app.noteStatus(app.ProcessState.Sys().(syscall.WaitStatus))
	}
	app.worst.WasStopped = wasRunning
	return app.worst
}

func (app *application) signal(sig syscall.Signal) error { return syscall.Kill(-app.Process.Pid, sig) }

func (app *application) hasExited() bool {
	select {
	case <-app.exited:
		return true
	default:
		return false
	}
}

// isRunning reports whether the process group has a process left. It reaps the orphans, which would count. Behind a shell
// that SIGTERM has ended, one of them is the real application.
func (app *application) isRunning() bool {
	if !app.hasExited() {
		return true
	}
	for {
		var status syscall.WaitStatus
		if pid, _ := syscall.Wait4(-app.Process.Pid, &status, syscall.WNOHANG, nil); pid <= 0 {
			return app.signal(0) == nil
		}
		app.noteStatus(status)
	}
}

// noteStatus records how one of the application's processes has ended.
func (app *application) noteStatus(status syscall.WaitStatus) {
	text := fmt.Sprint("exit status ", status.ExitStatus())
	// Shells and Java report a signal in their exit status.
	signal := syscall.Signal(status.ExitStatus() - 128)
	if status.Signaled() {
		signal = status.Signal()
		text = "signal: " + signal.String()
	}

	switch {
	case status.ExitStatus() == 0:
		app.note(part.Succeeded, text)
	case signal == syscall.SIGTERM:
		app.note(part.Terminated, text)
	case signal == syscall.SIGKILL && app.worst.Outcome != part.Errored:
		app.note(part.Killed, text)
	default:
		app.note(part.Errored, text)
	}
}

func (app *application) note(outcome part.Outcome, status string) {
	if app.worst.Status == "" || outcome > app.worst.Outcome {
		app.worst = part.Exit{Outcome: outcome, Status: status}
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
