package main

import (
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

// The command must fail before it acts: resetting a group to a time in the wrong zone is worse than not resetting it.
func TestAnUnknownTZIsAnErrorWhereTimesMatter(t *testing.T) {
	env := []string{"TZ=Europe/Berln"}
	for _, args := range [][]string{{"groups", "undo", "orders", "--to", "14:05"}, {"groups", "history", "orders"},
		{"status"}, {"recover", "--data-dir", t.TempDir()}} {
		if code, _, stderr := call(t, env, args...); code != exit.Usage || !strings.Contains(stderr, `TZ is "Europe/Berln"`) {
			t.Errorf("%v: %d %s", args, code, stderr)
		}
	}
	if _, _, stderr := call(t, env, "wait", "--timeout", "0s", "--http", "127.0.0.1:1"); strings.Contains(stderr, "TZ") {
		t.Errorf("wait must ignore TZ: %s", stderr)
	}
	i := start(t, env, ephemeral("dev")...)
	i.Sidecar(t)
	i.Stop(t)
	if log := i.Stderr.String(); strings.Count(log, "invalid time zone, using UTC") != 1 {
		t.Errorf("want one time zone warning in the log:\n%s", log)
	}
}

// The operator at 'kubectl exec' reads another clock than the pod.
func TestClockTimeNeedsAZoneInAPod(t *testing.T) {
	if zone, _ := time.Now().Zone(); zone != "UTC" {
		t.Skip("this machine has a time zone")
	}
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		const refusal, warning = "this pod has no time zone", "is read as UTC"
		inPod := []string{"KUBERNETES_SERVICE_HOST=kubernetes"}
		expect := func(env []string, want string, args ...string) {
			t.Helper()

			// A command that accepts the time then fails for lack of an address.
			code, _, stderr := call(t, env, append([]string{"groups"}, args...)...)
			isRefused := code == exit.Usage && strings.Contains(stderr, refusal)
			isAccepted := strings.Contains(stderr, `"ready" log line`)
			isWarned := strings.Contains(stderr, warning)
			if isRefused != (want == refusal) || isAccepted == isRefused || isWarned != (want == warning) {
				t.Errorf("%v with %v has exited with %d, want %q:\n%s", args, env, code, want, stderr)
			}
		}

		for _, command := range []string{
			"undo g --to", "seek g --all-topics --to", "range g --written --from", "range g --written --from 30h --to",
			"history g --since", "history g --until", "pause g --until", "throttle g --rate 5 --until",
		} {
			expect(inPod, refusal, append(strings.Fields(command), "14:05")...)
			expect(inPod, "", append(strings.Fields(command), "14:05+01:00")...)
		}

		for text, want := range map[string]string{
			"14:05:30": refusal, "2:05 pm": refusal, "yesterday 14:05": refusal,
			"1999-01-31T14:05": warning, "1999-01-31": warning,
			"14:05Z": "", "14:05 UTC": "", "yesterday 14:05+01:00": "", "1999-01-31T14:05+01:00": "", "10m": "",
		} {
			expect(inPod, want, "undo", "g", "--to", text)
		}
		expect(inPod, "", "seek", "g", "--all-topics", "--to", "1405")
		expect(append(inPod, "TZ=UTC"), "", "undo", "g", "--to", "14:05")
		expect(nil, "", "undo", "g", "--to", "14:05")
	})
}
