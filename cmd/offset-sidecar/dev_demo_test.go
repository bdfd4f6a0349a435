package main

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/daemon"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// runDemo runs 'dev --demo' on free ports, and returns its exit code. Package e2e/demo follows its tour.
func runDemo(output *syncbuf.Buffer, signals chan os.Signal, args ...string) int {
	l := &launcher{daemon.Process{Signals: signals}}
	program := subcommand.Program{
		Subcommands: l.commands,
		Stdout:      output,
		Stderr:      output,
		Lookup:      func(string) (string, bool) { return "", false },
		Environ:     func() []string { return nil },
	}
	line := strings.Fields("offset-sidecar dev --demo --listen 127.0.0.1:0 --http off --admin off --log-format text")
	return program.Run(append(line, args...))
}

func TestDemoDoesNotWaitForItsOwnClients(t *testing.T) {
	var output syncbuf.Buffer
	signals, exited := make(chan os.Signal, 1), make(chan int)
	go func() { exited <- runDemo(&output, signals) }()

	for _, group := range []string{"shipping", "billing", "analytics"} {
		joined := `msg="group rebalanced" group=` + group
		wait.For(t, joined, func() bool { return strings.Contains(output.String(), joined) })
	}
	signals <- syscall.SIGINT

	if code := <-exited; code != exit.OK || strings.Contains(output.String(), "--max-drain expired") {
		t.Errorf("exit code %d:\n%s", code, output.String())
	}
	if out := output.String(); !strings.Contains(out, "groups list --bootstrap 127.0.0.1:") || strings.Contains(out, "Dashboard") {
		t.Errorf("without an admin port, want commands with --bootstrap and no dashboard:\n%s", out)
	}
}

func TestDemoRefusesWhatItsShopCannotUse(t *testing.T) {
	for want, args := range map[string][]string{
		"remove --data-dir": {"--data-dir", t.TempDir()},
		"takes no command":  {"--", "true"},
	} {
		var output syncbuf.Buffer
		if code := runDemo(&output, nil, args...); code != exit.Usage || !strings.Contains(output.String(), want) {
			t.Errorf("%q: want a usage error with %q, got exit code %d:\n%s", args, want, code, output.String())
		}
	}
}

func TestDemoCommandsNameAnUnusualAdminAddress(t *testing.T) {
	for admin, want := range map[string]string{settings.DefaultOf("admin"): "", "127.0.0.1:8000": "--admin 127.0.0.1:8000"} {
		if got := addressFlags("127.0.0.1:9000", admin); got != want {
			t.Errorf("--admin %s: got %q, want %q", admin, got, want)
		}
	}
}
