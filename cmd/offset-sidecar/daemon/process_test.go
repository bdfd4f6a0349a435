package daemon

import (
	"log/slog"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
)

// Even after a preStop hook that times out, shutdown fits in the 30 s grace period of Kubernetes.
func TestStoppingStaysWithinTheGracePeriod(t *testing.T) {
	const never = 56 * 365 * 24 * time.Hour
	for _, c := range []struct{ maxDrain, sinceHook, want time.Duration }{
		{25 * time.Second, never, 25 * time.Second},
		{25 * time.Second, time.Minute, 25 * time.Second},
		{25 * time.Second, 10 * time.Second, 15 * time.Second},
		{25 * time.Second, 26 * time.Second, 3 * time.Second},
		{5 * time.Second, 10 * time.Second, 5 * time.Second},
		{time.Second, 26 * time.Second, time.Second},
		{time.Minute, never, time.Minute},
		{time.Minute, 10 * time.Second, 50 * time.Second},
	} {
		if got := drainTimeout(c.maxDrain, c.sinceHook); got != c.want {
			t.Errorf("--max-drain %s, %s after the hook started: %s, want %s", c.maxDrain, c.sinceHook, got, c.want)
		}
	}
}

// On a full disk the database waits for space, both at startup and during auto-recovery.
func TestSignalInterruptsHangingOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		signals, exited := make(chan os.Signal, 1), make(chan int, 1)
		p := &Process{Signals: signals, Exit: func(code int) { exited <- code }}
		signals <- syscall.SIGTERM
		code := exit.OK
		_, _ = p.openInterruptibly(new(settings.Config), slog.New(slog.DiscardHandler), func() (*Sidecar, error) {
			code = <-exited
			return nil, nil
		})
		if code != exit.Failed {
			t.Errorf("exit code = %d, want %d", code, exit.Failed)
		}
	})
}
