package main

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/daemon"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

// standaloneArgs returns the arguments of a sidecar whose upstream cluster is unreachable.
func standaloneArgs(t *testing.T, more ...string) []string {
	t.Helper()
	return append(ephemeral("run", "--upstream", "127.0.0.1:1", "--data-dir", t.TempDir()), more...)
}

func TestChildStartsWhenReadyAndSetsExitCode(t *testing.T) {
	i := start(t, nil, standaloneArgs(t, "--", "sh", "-c", `echo "at $KAFKA_BOOTSTRAP_SERVERS"; exit 3`)...)
	addr := i.AwaitReady(t).Addr()
	if code := i.Wait(t); code != 3 {
		t.Errorf("exit code %d", code)
	}
	if out := i.Stdout.String(); out != "at "+addr+"\n" {
		t.Errorf("the sidecar listens on %s, but the child printed %q", addr, out)
	}
	if log := i.Stderr.String(); !strings.Contains(log, `"msg":"stopped"`) {
		t.Errorf("the sidecar did not shut down cleanly\n%s", log)
	}
}

func TestMissingChildExecutableFailsBeforeStartup(t *testing.T) {
	for name, c := range map[string]struct {
		command string
		code    int
		want    string
	}{
		"not in PATH":      {"no-such-command", 127, "not found"},
		"no such file":     {"./no/such/file", 127, "no such file"},
		"not executable":   {cmdtest.File(t, "script", "echo"), 126, "permission denied"},
		"a directory":      {t.TempDir(), 126, "directory"},
		"nothing after --": {"", exit.Usage, "missing command after --"},
	} {
		t.Run(name, func(t *testing.T) {
			args := standaloneArgs(t, "--")
			if c.command != "" {
				args = append(args, c.command, "--flag")
			}
			code, _, stderr := call(t, nil, args...)
			if code != c.code || strings.Count(stderr, "\n") != 1 || !strings.Contains(stderr, c.want) {
				t.Errorf("%d %s", code, stderr)
			}
		})
	}
}

// A missing interpreter is detected only when the command starts.
func TestChildStartFailureStopsSidecar(t *testing.T) {
	script := cmdtest.File(t, "script", "#!/no/such/interpreter\n")
	if err := syscall.Chmod(script, 0o700); err != nil {
		t.Fatal(err)
	}
	code, _, stderr := call(t, nil, standaloneArgs(t, "--", script)...)
	if code != 127 || strings.Count(stderr, "cannot start command") != 1 {
		t.Errorf("%d %s", code, stderr)
	}
}

func TestChildIsSignaledAndAwaited(t *testing.T) {
	i := start(t, nil, standaloneArgs(t, "--", "sh", "-c", `trap 'echo signaled; exit 0' TERM; echo runs; while :; do sleep 0.01; done`)...)
	wait.For(t, "the child starts", func() bool { return i.Stdout.String() == "runs\n" })
	i.Terminate()
	if code := i.Wait(t); code != 0 || i.Stdout.String() != "runs\nsignaled\n" {
		t.Errorf("exit code %d, output %q\n%s", code, i.Stdout.String(), i.Stderr.String())
	}
}

func TestChildIgnoringSignalIsKilledAfterMaxDrain(t *testing.T) {
	i := start(t, nil, standaloneArgs(t, "--max-drain", "50ms", "--", "sh", "-c", `trap '' TERM; echo runs; while :; do sleep 0.01; done`)...)
	wait.For(t, "the child starts", func() bool { return i.Stdout.String() == "runs\n" })
	i.Terminate()
	if code, log := i.Wait(t), i.Stderr.String(); code != 128+int(syscall.SIGKILL) || strings.Count(log, "command did not exit") != 1 {
		t.Errorf("exit code %d\n%s", code, log)
	}
}

func TestSecondSignalKillsChild(t *testing.T) {
	i := start(t, nil, standaloneArgs(t, "--", "sh", "-c", `trap 'echo signaled' TERM; echo runs; while :; do sleep 0.01; done`)...)
	wait.For(t, "the child starts", func() bool { return i.Stdout.String() == "runs\n" })
	i.Terminate()
	wait.For(t, "the first signal", func() bool { return i.Stdout.String() == "runs\nsignaled\n" })
	time.Sleep(daemon.DuplicateSignalWindow)
	i.Signals <- syscall.SIGTERM
	if code := i.Wait(t); code != exit.Failed {
		t.Errorf("exit code %d", code)
	}
	if code := i.Wait(t); code != 128+int(syscall.SIGKILL) { // Exit is stubbed, so wait for Run to return
		t.Errorf("exit code %d", code)
	}
}
