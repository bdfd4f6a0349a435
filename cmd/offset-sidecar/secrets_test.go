package main

import (
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
)

func TestCommandLineIsRedacted(t *testing.T) {
	for args, want := range map[string]string{
		"run --join-token s3 --cluster a":          "run --join-token * --cluster a",
		"run -join-token s3 --join-token=s=3":      "run -join-token * --join-token=*",
		"run -join-token=s3 --join-token-file f":   "run -join-token=* --join-token-file f",
		"run --join-token --":                      "run --join-token *",
		"run --join-token --join-token=s3":         "run --join-token *",
		"run --cluster join-token --spot":          "run --cluster join-token --spot",
		"run --spot -- java -Dpassword=s3 app.jar": "run --spot -- java * *",
		"run --join-token":                         "run --join-token",
	} {
		got := strings.Join(settings.RedactArgs(strings.Fields(args)), " ")
		if want = strings.ReplaceAll(want, "*", "(not shown)"); got != want {
			t.Errorf("%s: got %q, want %q", args, got, want)
		}
	}
}

// plainLogin writes a file for --upstream-config.
func plainLogin(t *testing.T, user, password string) string {
	return cmdtest.File(t, "client.properties",
		"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username="+user+"\nsasl.password="+password+"\n")
}

func TestSharingALoginBeyondLoopbackIsLogged(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		login := []string{"--upstream-config", plainLogin(t, "app", "secret")}
		open := []string{"--listen", "0.0.0.0:0", "--advertise-clients", "127.0.0.1"}
		for _, c := range []struct {
			args []string
			want bool
		}{{login, false}, {open, false}, {append(open, login...), true}} {
			i, _ := run(t, t.TempDir(), []string{"127.0.0.1:1"}, c.args...)
			if log := i.Stderr.String(); strings.Contains(log, "--listen is not on loopback") != c.want {
				t.Errorf("%v: want a warning: %v; log:\n%s", c.args, c.want, log)
			}
		}
	})
}

func TestUnknownKeyDoesNotShowItsValue(t *testing.T) {
	_, _, stderr := call(t, nil, "config", "print", "--config", cmdtest.File(t, "c.yaml", "join-token=hunter2:\n"))
	if !strings.Contains(stderr, "unknown key") || strings.Contains(stderr, "hunter2") {
		t.Error(stderr)
	}
}
