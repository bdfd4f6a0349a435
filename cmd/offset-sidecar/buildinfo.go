package main

import (
	"cmp"
	"fmt"
	"regexp"
	"runtime/debug"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
)

// sourceVersion is the version of this source tree.
const sourceVersion = "0.10.0"

// The linker can set these, with -X main.version= and -X main.revision=.
var version, revision string

func versionText() string { return cmp.Or(version, sourceVersion) }

func printVersion(c *subcommand.Invocation) error {
	text := c.Version
	info, _ := debug.ReadBuildInfo()
	if id := cmp.Or(revision, recordedCommit(info)); id != "" {
		text += " (commit " + id + ")"
	}
	fmt.Fprintln(c.Stdout, "offset-sidecar", text)
	return nil
}

// recordedCommit returns the commit that Go recorded in the binary, or "". info may be nil.
func recordedCommit(info *debug.BuildInfo) (id string) {
	if info == nil {
		return ""
	}
	// 'go install MODULE@COMMIT' records only a pseudo-version.
	if match := regexp.MustCompile(`\d{14}-([0-9a-f]{12})`).FindStringSubmatch(info.Main.Version); match != nil {
		id = match[1]
	}
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" {
			id = s.Value[:min(12, len(s.Value))]
		} else if s.Key == "vcs.modified" && s.Value == "true" && id != "" {
			id += "-dirty"
		}
	}
	return id
}
