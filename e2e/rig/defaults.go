package rig

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// shortcutFlags save most tests a few seconds for each new group and each shutdown.
var shortcutFlags = []string{"--group-initial-rebalance-delay", "0s", "--max-drain", "2s"}

// defaultJoinDelay is the default of --group-initial-rebalance-delay.
const defaultJoinDelay = 3 * time.Second

// allowedFlags maps the name of each test that has called UseDefaults to the flags that it may set.
var allowedFlags sync.Map

// UseDefaults makes the sidecars of a top-level test run with default settings, as every test of a guarantee
// must. The test fails if it, or a helper, passes a flag other than --cluster and those in conditions, which are the
// ones that its guarantee requires.
func UseDefaults(t *testing.T, conditions ...string) {
	allowedFlags.Store(topLevelName(t), append([]string{"--cluster"}, conditions...))
}

func usesDefaults(t *testing.T) bool {
	_, found := allowedFlags.Load(topLevelName(t))
	return found
}

// sidecarFlags returns the flags for a sidecar to which a test passes args.
func sidecarFlags(t *testing.T, args []string) []string {
	t.Helper()
	allowed, found := allowedFlags.Load(topLevelName(t))
	if !found {
		return slices.Concat(shortcutFlags, args)
	}

	for _, arg := range args {
		name, _, _ := strings.Cut(arg, "=")
		if strings.HasPrefix(name, "--") && !slices.Contains(allowed.([]string), name) {
			t.Fatalf("the test must run with default settings, but passes %s", name)
		}
	}
	return args
}

func topLevelName(t *testing.T) string {
	name, _, _ := strings.Cut(t.Name(), "/")
	return name
}
