package main

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// TestMain lets the test binary act as the program, for tests that need real signals.
func TestMain(m *testing.M) {
	if os.Getenv("TEST_RUN_MAIN") != "" {
		main()
	}
	tier.RaiseParallel(8)
	m.Run()
}

// terminateProcess starts the program as a process, sends it SIGTERM once waitUntilBusy has returned, and returns how
// it ended.
func terminateProcess(t *testing.T, waitUntilBusy func(stdin *os.File, stderr *syncbuf.Buffer), args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, os.Args[0], args...)
	cmd.Env = []string{"TEST_RUN_MAIN=1"}
	for name, value := range sidecartest.BaseEnv(t, args) {
		cmd.Env = append(cmd.Env, name+"="+value)
	}
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	var stderr syncbuf.Buffer
	cmd.Stdin, cmd.Stderr = r, &stderr
	err = cmd.Start()
	r.Close()
	if err != nil {
		t.Fatal(err)
	}
	waitUntilBusy(w, &stderr)
	_ = cmd.Process.Signal(syscall.SIGTERM) // the result shows whether it had already exited
	_ = cmd.Wait()
	return cmd.ProcessState.String()
}

func TestSignalStopsACommandThatReadsStdin(t *testing.T) {
	for _, command := range []string{"manifest -", "groups import -"} {
		t.Run(command, func(t *testing.T) {
			t.Parallel()
			// The write exceeds the pipe's buffer, so it returns only once the command is reading.
			fill := func(stdin *os.File, _ *syncbuf.Buffer) { _, _ = stdin.Write(make([]byte, 2<<20)) }
			if got := terminateProcess(t, fill, strings.Fields(command)...); got != "signal: terminated" {
				t.Error(got)
			}
		})
	}
}

func TestSignalStopsACommandThatWaitsForASidecar(t *testing.T) {
	for command, want := range map[string]string{
		"status":      "signal: terminated",
		"members":     "signal: terminated",
		"groups list": "signal: terminated",
		"handover":    "exit status 1", // handles the signal itself
	} {
		t.Run(command, func(t *testing.T) {
			t.Parallel()
			var requests syncbuf.Buffer
			server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				_, _ = requests.Write([]byte(r.Method))
				<-r.Context().Done()
			}))
			defer server.Close()
			requested := func(*os.File, *syncbuf.Buffer) {
				wait.For(t, "a request", func() bool { return requests.String() != "" })
			}
			args := append(strings.Fields(command), "--admin", server.Listener.Addr().String())
			if got := terminateProcess(t, requested, args...); got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		})
	}
}

func TestSignalStopsASidecarProcessCleanly(t *testing.T) {
	ready := func(_ *os.File, log *syncbuf.Buffer) {
		wait.For(t, "ready", func() bool { return strings.Contains(log.String(), `"msg":"ready"`) })
	}
	for _, args := range [][]string{standaloneArgs(t), ephemeral("dev")} {
		if got := terminateProcess(t, ready, args...); got != "exit status 0" {
			t.Errorf("%s: %s", args[0], got)
		}
	}
}
