package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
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

func TestSharingALoginBeyondLoopbackMustBeAskedFor(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		login := []string{"--upstream-config", plainLogin(t, "app", "secret")}
		open := []string{"--listen", "0.0.0.0:0", "--advertise-clients", "127.0.0.1"}
		shared := slices.Concat(open, login)
		expectError(t, nil, exit.Usage, "--client-acls off", append(standaloneArgs(t), shared...)...)

		for _, c := range []struct {
			args []string
			want bool
		}{{login, false}, {open, false}, {append(shared, "--client-acls", "off"), true}} {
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

func TestChildGetsNoneOfTheSidecarsSecrets(t *testing.T) {
	login := cmdtest.File(t, "client.properties", "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n"+
		"sasl.username=${env:KAFKA_USER}\nsasl.password=${env:KAFKA_PASSWORD}\nconfig.providers=env\n"+
		"config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n")
	env := []string{
		"OFFSET_SIDECAR_JOIN_TOKEN=hunter2, the join token", "OFFSET_SIDECAR_UPSTREAM_CONFIG=" + login,
		"KAFKA_USER=app", "KAFKA_PASSWORD=hunter2",
	}
	for _, variable := range env {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}

	code, stdout, stderr := call(t, env, standaloneArgs(t, "--", "env")...)
	if code != 0 || !strings.Contains(stdout, "KAFKA_USER=app") || !strings.Contains(stdout, "OFFSET_SIDECAR_ADMIN=") {
		t.Fatalf("exit code %d, and the child lacks a variable that is no secret: %s", code, stderr)
	}
	if strings.Contains(stdout, "hunter2") || strings.Contains(stdout, login) {
		t.Error("the child has got a secret, or the login's file")
	}

	const withheld = "KAFKA_PASSWORD,OFFSET_SIDECAR_JOIN_TOKEN,OFFSET_SIDECAR_UPSTREAM_CONFIG"
	if !strings.Contains(stderr, withheld) || strings.Contains(stderr, "hunter2") {
		t.Errorf("want the names %s, and no value, in the log:\n%s", withheld, stderr)
	}
}
