package main

import (
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

func TestCompletionNamesTheShells(t *testing.T) {
	expectError(t, nil, exit.Usage, "bash, zsh or fish", "completion")
	expectError(t, nil, exit.Usage, "bash, zsh or fish", "completion", "powershell")
	if _, script, _ := call(t, nil, "completion", "fish"); !strings.Contains(script, "-l upstream-config") {
		t.Errorf("the script for fish has no flags:\n%s", script)
	}
}
