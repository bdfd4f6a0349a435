package main

import (
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/devkafka"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/twmb/franz-go/pkg/kgo"
)

// runDoctor runs 'doctor' against upstream, using free ports.
func runDoctor(t *testing.T, upstream string, more ...string) (code int, d ctl.Diagnosis, text string) {
	t.Helper()
	args := append(ephemeral("run", "--upstream", upstream, "--data-dir", t.TempDir()), more...)
	args[0] = "doctor"
	code, out, stderr := call(t, nil, append(args, "-o", "json")...)
	if err := json.Unmarshal([]byte(out), &d); err != nil {
		t.Fatalf("%d %v %s%s", code, err, out, stderr)
	}
	return code, d, out
}

func TestDoctorIdentifiesNonKafkaServers(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { silent.Close() })
	handler := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	plain, secure := httptest.NewServer(handler), httptest.NewTLSServer(handler)
	t.Cleanup(plain.Close)
	t.Cleanup(secure.Close)
	for addr, want := range map[string]string{
		plain.Listener.Addr().String():  "this is an HTTP server",
		secure.Listener.Addr().String(): "the server requires TLS",
		"127.0.0.1:1":                   "connection refused",
		silent.Addr().String():          "accepted the connection, but the request timed out",
		"kafka.invalid:9092":            "host kafka.invalid",
	} {
		t.Run(want, func(t *testing.T) {
			if code, d, text := runDoctor(t, addr); code != exit.Failed || d.OK || !strings.Contains(text, want) {
				t.Errorf("%s: no %q: %d %s", addr, want, code, text)
			}
		})
	}
}

// A shell in the sidecar's container does not know the sidecar's flags.
func TestDoctorUsesSettingsOfRunningSidecar(t *testing.T) {
	kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
	other, first := run(t, t.TempDir(), kafka.Addrs(), "--cluster", "orders", "--join-token", "secret")
	_, s := run(t, t.TempDir(), kafka.Addrs(), "--cluster", "orders", "--join-token", "secret", "--join", first.Status().Gossip)
	var code int
	var out, stderr string
	cmdtest.Eventually(t, "doctor passes", func() bool {
		code, out, stderr = call(t, nil, "doctor", "--admin", s.Status().Admin)
		return code == 0
	})
	for _, want := range []string{"taken from the running sidecar: --upstream", "--cluster --join ", "reachable: " + first.Status().Gossip} {
		if !strings.Contains(out, want) {
			t.Errorf("no %q: %s%s", want, out, stderr)
		}
	}
	_, out, stderr = call(t, nil, "doctor", "--admin", s.Status().Admin, "--cluster", "billing", "--data-dir", t.TempDir())
	if !strings.Contains(out, "belongs to cluster orders, not billing") || strings.Contains(out, "taken from") {
		t.Errorf("%s%s", out, stderr)
	}
	if log := other.stderr.String(); strings.Contains(log, "gossip message rejected") {
		t.Errorf("a peer logged doctor's probe as unauthenticated: %s", log)
	}
}

func TestDoctorPassesForDev(t *testing.T) {
	s := start(t, nil, ephemeral("dev")...).sidecar(t)
	if code, out, stderr := call(t, nil, "doctor", "--admin", s.Status().Admin); code != 0 || !strings.Contains(out, "runs in dev mode") {
		t.Errorf("%d %s%s", code, out, stderr)
	}
}

func TestDoctorPassesForHealthySetup(t *testing.T) {
	kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
	code, d, text := runDoctor(t, kafka.Addrs()[0])
	if code != 0 || !d.OK || strings.Contains(text, `"fail"`) {
		t.Errorf("%d %s", code, text)
	}
	// The running sidecar's ports are not reported as conflicts.
	_, s := run(t, t.TempDir(), kafka.Addrs())
	code, _, text = runDoctor(t, kafka.Addrs()[0], "--admin", s.Status().Admin, "--listen", s.Addr(), "--http", s.Status().HTTP)
	if code != 0 || !strings.Contains(text, "used by the running sidecar: "+s.Addr()) {
		t.Errorf("%d %s", code, text)
	}
	code, _, text = runDoctor(t, kafka.Addrs()[0], "--listen", s.Addr())
	if code != exit.Failed || !strings.Contains(text, "in use by another process") {
		t.Errorf("%d %s", code, text)
	}
}

// Suggested commands can be pasted into a shell.
func TestDoctorQuotesNamesForTheShell(t *testing.T) {
	kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
	fillTopic(t, kafka.Addrs()[0], "t")
	cmdtest.Client(t, kafka.Addrs()[0], kgo.ConsumerGroup("two words"), kgo.ConsumeTopics("t"),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())).PollRecords(t.Context(), 1)
	_, d, text := runDoctor(t, kafka.Addrs()[0])
	if !slices.ContainsFunc(d.Findings, func(f ctl.Finding) bool { return strings.Contains(f.Fix, "'offset-sidecar adopt --check 'two words''") }) {
		t.Error(text)
	}
}
