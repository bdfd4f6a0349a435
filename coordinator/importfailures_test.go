package coordinator

import (
	"os"
	"strings"
	"testing"
	"time"
)

// A timeout is no evidence that the group has no offsets, so the group keeps waiting. The log and the status say why.
func TestImportThatKeepsTimingOutIsReported(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.Upstream.WithLock(func() { w.Upstream.Down, w.Upstream.DownError = true, os.ErrDeadlineExceeded })
		for began := time.Now(); time.Since(began) < time.Minute; {
			if got := w.SubmitAndWait(commit("orders", 5), 6*time.Second); got == "NONE" {
				t.Fatal("the group was served without its upstream offsets")
			}
		}
		if log := w.LogOutput.String(); strings.Count(log, "cannot import the group's offsets") != 1 || !strings.Contains(log, "i/o timeout") {
			t.Errorf("log:\n%s", log)
		}
		if status := w.OffsetsUpstream(); !strings.Contains(status, "1 group waiting") || strings.Contains(status, "up to date") {
			t.Errorf("status: %s", status)
		}
		w.Upstream.WithLock(func() { w.Upstream.Down = false })
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), 6*time.Second), "NONE")
		time.Sleep(2 * time.Second) // the status is updated once a second
		if status := w.OffsetsUpstream(); strings.Contains(status, "waiting") {
			t.Errorf("status after the import: %s", status)
		}
	})
}
