package sleep

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestSleepEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()

		first := For(ctx, 2*time.Second)
		second := For(ctx, 2*time.Second)
		if elapsed := time.Since(began); !first || second || elapsed != 3*time.Second {
			t.Errorf("got %v and %v after %v, want true and false after 3s", first, second, elapsed)
		}
	})
}
