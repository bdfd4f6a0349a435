package main

import (
	"strings"
	"testing"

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
