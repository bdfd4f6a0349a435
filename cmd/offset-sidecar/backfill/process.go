package backfill

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/worker"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/production"
)

// workerVariable has a number that no two running copies of the application share, for their ports and files.
const workerVariable = "OFFSET_SIDECAR_WORKER"

// partFile, in a worker's directory, has what is left of its part.
const partFile = "part.json"

// process is a worker that makes one attempt at a part.
type process struct {
	index    int // of the part
	number   int // of the worker
	ranges   rangefile.Ranges
	dir      string
	cmd      *exec.Cmd
	lifeline io.Closer     // its stdin, which closes if the launcher dies
	status   worker.Status // the last one read
	heardAt  time.Time     // when that was new
}

// startProcess starts a worker, which is sent to l.exits once it has exited.
func (l *launcher) startProcess(index, number int) (*process, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(l.dir, "worker")
	if err != nil {
		return nil, err
	}

	ranges := l.parts[index]
	if err := rangefile.Write(filepath.Join(dir, partFile), rangefile.File{Group: l.group, Ranges: ranges}); err != nil {
		return nil, err
	}

	cmd := exec.Command(self, l.workerArgs(index, dir)...)
	cmd.Env = append(l.invocation.Environ(), fmt.Sprintf("%s=%d", workerVariable, number))
	stdout, flushStdout := l.output.share(l.invocation.Stdout, number)
	stderr, flushStderr := l.output.share(l.invocation.Stderr, number)
	cmd.Stdout = stdout
	cmd.Stderr = stderr
	if l.outputDir != "" {
		log, err := openLog(l.outputDir, number)
		if err != nil {
			return nil, fmt.Errorf("--output-dir: %w", err)
		}
		defer log.Close()
		cmd.Stdout = log
		cmd.Stderr = log
	}
	if l.options.ByKey {
		cmd.ExtraFiles = []*os.File{l.lock}
	}
	// The children of a killed worker may keep the output open.
	cmd.WaitDelay = 5 * time.Second
	// Ctrl-C must reach only the launcher, or the workers would seem to fail.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}

	p := &process{index: index, number: number, ranges: ranges, dir: dir, cmd: cmd}
	if p.lifeline, err = cmd.StdinPipe(); err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		_ = cmd.Wait()
		flushStdout()
		flushStderr()
		l.exits <- p
	}()
	return p, nil
}

func (l *launcher) workerArgs(index int, dir string) []string {
	args := []string{
		"worker", "run", l.rangesPath(),
		"--ranges", filepath.Join(dir, partFile), "--index", strconv.Itoa(index), "--state-dir", dir,
		"--listen", "127.0.0.1:0", "--http", "127.0.0.1:0",
	}
	if l.options.ByKey {
		args = append(args, "--parts", strconv.Itoa(len(l.parts)))
		for _, flag := range production.AddressFlags {
			if name := flag.Names()[0]; l.invocation.IsSet(name) {
				args = append(args, "--"+name+"="+l.invocation.String(name))
			}
		}
	} else if l.joinedAt.IsZero() {
		// Once one copy has subscribed to a topic, another that has not is only slow.
		args = append(args, "--skip-unread-topics")
	}
	if !l.config.IsSet("log-level") {
		args = append(args, "--log-level=warn")
	}
	for _, name := range worker.SharedSettings {
		if l.config.IsSet(name) {
			args = append(args, "--"+name+"="+l.config.Origins[name].Value)
		}
	}
	return slices.Concat(args, l.options.Args(), []string{"--"}, l.command)
}

// failure returns why a worker that has exited has not done its part, or nil.
func (p *process) failure() *part.Failure {
	if p.status.Phase == part.Done {
		return nil
	}
	return cmp.Or(p.status.Failure, part.Failuref(part.Interrupted, "the worker ended (%v)", p.cmd.ProcessState))
}

// kill kills a worker and its application.
func (p *process) kill() {
	p.killApplication()
	_ = p.cmd.Process.Kill()
}

// killApplication kills the application, unless the worker has reported its end.
func (p *process) killApplication() {
	if p.status.ProcessGroup > 0 {
		_ = syscall.Kill(-p.status.ProcessGroup, syscall.SIGKILL)
	}
}

// killIfFrozen kills a worker that has stopped reporting in the middle of its part.
func (p *process) killIfFrozen() {
	shouldReport := !p.heardAt.IsZero() && !p.status.Phase.IsFinal()
	if shouldReport && time.Since(p.heardAt) > worker.MaxSilence {
		_ = p.cmd.Process.Kill()
	}
}
