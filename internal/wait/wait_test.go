package wait

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

func TestUntilReturnsTheLastErrorAfterTheTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		err := Until(func() error { return io.EOF })
		if took := time.Since(start); !errors.Is(err, io.EOF) || took < Timeout || took > Timeout+time.Second {
			t.Errorf("got %v after %s, want EOF after %s", err, took, Timeout)
		}
	})
}

func TestForReturnsSoonAfterTheConditionHolds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, after := range []time.Duration{0, 20 * time.Millisecond, time.Minute} {
			start := time.Now()
			For(t, "the time", func() bool { return time.Since(start) >= after })
			if took := time.Since(start); took < after || took > after+after/10 {
				t.Errorf("a condition that holds after %s was noticed after %s", after, took)
			}
		}
	})
}
