package daemon

import (
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"
)

func TestSignalsReachTheCommandWithoutATerminal(t *testing.T) {
	const inOwnSession = "TEST_IN_OWN_SESSION"
	if os.Getenv(inOwnSession) == "" {
		t.Parallel()
		test := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		test.Env = append(os.Environ(), inOwnSession+"=1")
		test.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
		if output, err := test.CombinedOutput(); err != nil {
			t.Fatalf("%v:\n%s", err, output)
		}
		return
	}

	for _, name := range []string{"TSTP", "TTIN", "TTOU", "CONT", "ALRM", "ABRT", "USR1"} {
		// The command sends the signal to its parent, and exits with 5 when it gets it back.
		script := `trap 'exit 5' $0; kill -s $0 $PPID; while :; do sleep 0.02; done`
		command, err := NewCommand([]string{"sh", "-c", script, name}, os.Stdout, os.Stderr)
		if err != nil {
			t.Fatal(err)
		}
		if err := command.startProcess(); err != nil {
			t.Fatal(err)
		}

		select {
		case <-command.done():
		case <-time.After(time.Minute):
			command.stop(0)
		}
		if command.exitCode != 5 {
			t.Fatalf("%s did not reach the command: it exited with %d", name, command.exitCode)
		}
	}
}
