// Package sleep has a wait that a context can interrupt.
package sleep

import (
	"context"
	"time"
)

// For waits for a duration, or until ctx ends. It reports whether the duration has passed.
func For(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
