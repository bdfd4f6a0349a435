//go:build full

package main

// These tests need bash.

import (
	"os/exec"
	"strings"
	"testing"
)

func TestBashCompletesSubcommandsAndFlags(t *testing.T) {
	_, script, _ := call(t, nil, "completion", "bash")
	for line, want := range map[string]string{
		"gro":                        "groups",
		"groups un":                  "undo",
		"config ":                    "print --help",
		"run --listen-c":             "--listen-cert",
		"groups undo orders --exe":   "--execute",
		"groups seek status --exe":   "--execute", // a group with the name of a command
		"run --upstream-config ":     "",          // the shell offers files
		"run -- java --upstream-con": "",
	} {
		const complete = `; COMP_WORDS=(offset-sidecar "$@") COMP_CWORD=$#; _offset_sidecar; echo "${COMPREPLY[*]}"`
		args := append([]string{"-c", strings.TrimSpace(script) + complete, "bash"}, strings.Split(line, " ")...)
		out, err := exec.Command("bash", args...).CombinedOutput()
		if got := strings.TrimSpace(string(out)); err != nil || got != want {
			t.Errorf("%q completes to %q (%v), want %q", line, got, err, want)
		}
	}
}
