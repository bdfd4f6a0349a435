package main

import (
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
)

// demoArgs runs 'dev --demo' on a free port. Package e2e/demo follows its tour.
func demoArgs(more ...string) []string {
	return append(strings.Fields("dev --demo --listen 127.0.0.1:0 --http off --admin off"), more...)
}

func TestDemoDoesNotWaitForItsOwnClients(t *testing.T) {
	demo := start(t, nil, demoArgs()...)
	demo.AwaitReady(t)
	for _, group := range []string{"shipping", "billing", "analytics"} {
		demo.AwaitLog(t, `msg="group rebalanced" group=`+group)
	}
	demo.Stop(t)

	if log := demo.Stderr.String(); strings.Contains(log, "--max-drain expired") {
		t.Errorf("want the shop to close before the sidecar drains:\n%s", log)
	}
	if out := demo.Stdout.String(); !strings.Contains(out, "groups list --bootstrap 127.0.0.1:") || strings.Contains(out, "Dashboard") {
		t.Errorf("without an admin port, want commands with --bootstrap and no dashboard:\n%s", out)
	}
}

// A person reads the demo's output even if it is not a terminal, as in 'docker run' or an editor.
func TestDemoLogsTextUnlessAskedForJSON(t *testing.T) {
	for want, args := range map[string][]string{
		"msg=ready":     demoArgs(),
		`"msg":"ready"`: demoArgs("--log-format", "json"),
	} {
		demo := start(t, nil, args...)
		demo.AwaitReady(t)
		demo.Stop(t)
		if log := demo.Stderr.String(); !strings.Contains(log, want) {
			t.Errorf("%v: want %s in:\n%s", args, want, log)
		}
	}
}

func TestDemoFailsIfItsShopCannotReachTheBroker(t *testing.T) {
	// The sidecar listens only on 127.0.0.1.
	code, out, stderr := call(t, nil, demoArgs("--advertise-clients", "127.0.0.2")...)
	if code != exit.Failed || out != "" || !strings.Contains(stderr, "cannot start the demo's shop") {
		t.Errorf("got exit code %d, want %d with the cause and no tour:\n%s%s", code, exit.Failed, out, stderr)
	}
}

// The embedded broker is no safer than the sidecar, so a copy of the pause there would protect nothing.
func TestPauseInDevDrawsNoWarning(t *testing.T) {
	demo := start(t, nil, demoArgs()...)
	addr := demo.Sidecar(t).Addr()
	demo.AwaitLog(t, `msg="group rebalanced" group=shipping`)
	awaitOutput(t, "shipping,orders,0,", "groups", "export", "--bootstrap", addr)

	code, out, stderr := call(t, nil, "groups", "pause", "shipping", "--topic", "orders:0", "--bootstrap", addr, "--execute")
	if code != exit.OK || !strings.Contains(out, "Paused") || stderr != "" {
		t.Errorf("got exit code %d, want a pause without a warning:\n%s%s", code, out, stderr)
	}
}

func TestDemoRefusesWhatItsShopCannotUse(t *testing.T) {
	expectError(t, nil, exit.Usage, "remove --data-dir", demoArgs("--data-dir", t.TempDir())...)
	expectError(t, nil, exit.Usage, "takes no command", demoArgs("--", "true")...)
}

// Without a flag, the commands would change the groups of whatever listens on the default client port.
func TestDemoCommandsNameUnusualAddresses(t *testing.T) {
	listen, admin := settings.DefaultOf("listen"), settings.DefaultOf("admin")
	for _, c := range []struct{ bootstrap, admin, want string }{
		{listen, admin, ""},
		{listen, "127.0.0.1:8000", "--admin 127.0.0.1:8000"},
		{"127.0.0.1:9000", admin, "--admin " + admin},
		{"127.0.0.1:9000", "off", "--bootstrap 127.0.0.1:9000"},
	} {
		if got := addressFlags(c.bootstrap, c.admin); got != c.want {
			t.Errorf("--listen %s --admin %s: got %q, want %q", c.bootstrap, c.admin, got, c.want)
		}
	}
}
