// Package wait lets tests wait for a condition.
//
// Every wait has the same generous timeout, so a wait says that something happens and nothing about how soon. Check a
// promise about time with a fake clock or in a benchmark.
package wait

import (
	"errors"
	"fmt"
	"testing"
	"time"
)

// Timeout is how long a test waits for anything before it fails.
const Timeout = 3 * time.Minute

// Until calls condition until it returns nil. After Timeout it returns an error that wraps the last one.
//
// It pauses for a tenth of the time waited so far, so short waits end promptly and long ones use little CPU.
func Until(condition func() error) error {
	for start := time.Now(); ; {
		err := condition()
		if err == nil {
			return nil
		}
		waited := time.Since(start)
		if waited >= Timeout {
			return fmt.Errorf("timed out after %s: %w", Timeout, err)
		}
		time.Sleep(min(max(waited/10, time.Millisecond), 500*time.Millisecond))
	}
}

// NoError is like Until, but fails the test on timeout.
func NoError(t testing.TB, condition func() error) {
	t.Helper()
	if err := Until(condition); err != nil {
		t.Fatal(err)
	}
}

// For is like NoError for a boolean condition, which what describes.
func For(t testing.TB, what string, condition func() bool) {
	t.Helper()
	unmet := errors.New("still waiting for: " + what)
	NoError(t, func() error {
		if !condition() {
			return unmet
		}
		return nil
	})
}
