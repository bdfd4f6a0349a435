package rig

import (
	"context"
	"flag"
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// Await waits until happened is closed.
func Await(t *testing.T, what string, happened <-chan struct{}) {
	t.Helper()
	select {
	case <-happened:
	case <-time.After(wait.Timeout):
		t.Fatalf("timed out waiting until %s", what)
	}
}

// CheckLatency logs the measured latencies next to their goals. It passes the worst to CheckTime, with a limit that
// leaves room for a slower machine.
func CheckLatency(t *testing.T, what string, times []time.Duration, goalP50, goalWorst, limit time.Duration) {
	t.Helper()
	sorted := slices.Sorted(slices.Values(times))
	p50, worst := sorted[len(sorted)/2], sorted[len(sorted)-1]
	t.Logf("%s: p50 %s (goal %s), worst of %d %s (goal %s)", what, p50.Round(100*time.Microsecond),
		goalP50, len(sorted), worst.Round(100*time.Microsecond), goalWorst)
	CheckTime(t, what, worst, limit)
}

// CheckTime logs how long something took. The limit applies only with -parallel 1, which E2E_LONG implies. The test
// is then a benchmark that has the machine to itself.
func CheckTime(t *testing.T, what string, took, limit time.Duration) {
	t.Helper()
	t.Logf("%s: %s (limit %s)", what, took.Round(time.Millisecond), limit)
	if alone := flag.Lookup("test.parallel").Value.String() == "1"; alone && took > limit {
		t.Errorf("%s took too long", what)
	}
}

// Context returns a context that ends after wait.Timeout, or with the test.
func Context(t *testing.T) context.Context { return AttemptContext(t, wait.Timeout) }

// AttemptContext returns a context for one attempt that may well fail. It ends after d, or with the test.
func AttemptContext(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}
