package main

import (
	"os"
	"runtime/debug"
	"strings"
	"testing"
)

func TestBuildWithoutLinkerFlagsHasSourceVersion(t *testing.T) {
	for arg, want := range map[string]string{"version": "offset-sidecar ", "--version": "offset-sidecar version "} {
		if code, out, _ := call(t, nil, arg); code != 0 || out != want+sourceVersion+"\n" {
			t.Errorf("%s: %d %q", arg, code, out)
		}
	}
}

func TestPackagesHaveSourceVersion(t *testing.T) {
	for file, keys := range map[string][]string{
		"examples/kubernetes/chart/Chart.yaml": {"version", "appVersion"},
		".goreleaser.yaml":                     {"  version_template"},
	} {
		text, err := os.ReadFile("../../" + file)
		if err != nil {
			t.Fatal(err)
		}
		for _, key := range keys {
			if line := key + ": " + sourceVersion; !strings.Contains(string(text), "\n"+line+"\n") {
				t.Errorf("%s lacks the line %q", file, line)
			}
		}
	}
}

func TestRecordedCommit(t *testing.T) {
	for want, info := range map[string]*debug.BuildInfo{
		"":             {Main: debug.Module{Version: "v0.4.0"}},
		"0123456789ab": {Main: debug.Module{Version: "v0.4.1-0.20270101000000-0123456789ab"}},
		"0123456789ab-dirty": {Settings: []debug.BuildSetting{
			{Key: "vcs.revision", Value: "0123456789abcdef"}, {Key: "vcs.modified", Value: "true"},
		}},
	} {
		if got := recordedCommit(info); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
