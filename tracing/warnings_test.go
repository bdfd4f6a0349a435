package tracing

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestRepeatedWarningIsLoggedEveryTenSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		w := Warnings{Logger: slog.New(slog.NewTextHandler(&log, nil))}
		lines := func(text string, want int) {
			t.Helper()
			if n := strings.Count(log.String(), text); n != want {
				t.Errorf("%d lines with %q, want %d:\n%s", n, text, want, log.String())
			}
		}
		for range 3 {
			w.Warn("full", "groups", 5)
			w.Warn("port 9092")
		}
		lines("msg=full groups=5", 1)
		lines("port 9092", 1)
		for i := range 5 {
			w.WarnLimited("client", 3, fmt.Sprint("error ", i))
		}
		lines("error", 3)
		lines(`"error 2" note="similar messages are suppressed`, 1)
		time.Sleep(warnInterval)
		w.Warn("full")
		w.WarnLimited("client", 3, "error 5")
		lines("msg=full", 2)
		lines("error", 4)
		for i := range 2 * maxWarnings { // clients can cause any number of distinct warnings
			w.Warn(fmt.Sprint("another ", i))
		}
		if len(w.windows) > maxWarnings {
			t.Errorf("%d keys are tracked", len(w.windows))
		}
	})
}
