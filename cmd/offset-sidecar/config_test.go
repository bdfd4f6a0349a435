package main

import (
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

// --listen without a host binds loopback, so it does not conflict with the same port on other addresses.
func TestListenOnLoopback(t *testing.T) {
	for _, listen := range []string{":0", ":19092", "127.0.0.2:19092", "[::1]:19092"} {
		code, _, stderr := call(t, nil, "config", "print", "--upstream", "127.0.0.3:19092", "--listen", listen, "--data-dir", t.TempDir())
		if code != 0 {
			t.Errorf("--listen %s: exit code %d, %s", listen, code, stderr)
		}
	}
}

// The variables that Kubernetes sets for a Service named offset-sidecar are not reported.
func TestUnknownVariablesAreReported(t *testing.T) {
	i := start(t, []string{"OFFSET_SIDECAR_FROM_THE_FUTURE=a:1", "OFFSET_SIDECAR_LOG_LEVEL=info",
		"OFFSET_SIDECAR_SERVICE_HOST=10.0.0.1", "OFFSET_SIDECAR_PORT=tcp://10.0.0.1:1",
		"OFFSET_SIDECAR_PORT_19092_TCP_ADDR=10.0.0.1", "OFFSET_SIDECAR_SERVICE_PORT_KAFKA=1"}, standaloneArgs(t)...)
	i.Sidecar(t)
	if log := i.Stderr.String(); strings.Count(log, "unknown environment variables") != 1 ||
		!strings.Contains(log, `"names":"OFFSET_SIDECAR_FROM_THE_FUTURE"`) {
		t.Error(log)
	}
}

// With the default instead, an experiment would move the real group in Kafka.
func TestMisspelledVariableStopsTheStart(t *testing.T) {
	program.ExpectError(t, []string{"OFFSET_SIDECAR_UPSTREAM_OFFSET=off"}, exit.Usage,
		"did you mean OFFSET_SIDECAR_UPSTREAM_OFFSETS?", standaloneArgs(t)...)
}

func TestRepeatedUpstreamOffsetsAreCombined(t *testing.T) {
	_, out, _ := call(t, nil, "config", "print", "--upstream", "a:1",
		"--upstream-offsets", "off", "--upstream-offsets", "x=import")
	if !strings.Contains(out, "upstream-offsets: off,x=import") {
		t.Error(out)
	}
}
