package rig

import (
	"context"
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

// CheckTime fails the test if something took longer than limit. It is for stalls, such as a wait for a timeout, so the
// limit must hold on a busy machine. Package bench measures speed.
func CheckTime(t *testing.T, what string, took, limit time.Duration) {
	t.Helper()
	t.Logf("%s: %s (limit %s)", what, took.Round(time.Millisecond), limit)
	if took > limit {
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
