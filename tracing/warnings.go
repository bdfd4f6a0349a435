package tracing

import (
	"log/slog"
	"slices"
	"sync"
	"time"
)

const (
	warnInterval = 10 * time.Second
	maxWarnings  = 256 // distinct keys tracked; all are forgotten when this is reached
)

// Warnings rate-limits repeated warnings to one every ten seconds. It is safe for concurrent use.
type Warnings struct {
	Logger *slog.Logger

	mu      sync.Mutex
	windows map[string]warnWindow // by key
}

// warnWindow counts the warnings for one key in the current interval.
type warnWindow struct {
	since time.Time
	lines int
}

// Warn logs text, unless it was already logged in the current interval.
func (w *Warnings) Warn(text string, args ...any) { w.WarnLimited(text, 1, text, args...) }

// WarnLimited logs text, allowing at most limit messages per key in each ten-second interval. If limit is greater
// than 1, the last allowed message gets a field that says that further ones are suppressed.
func (w *Warnings) WarnLimited(key string, limit int, text string, args ...any) {
	now := time.Now()
	w.mu.Lock()
	l := w.windows[key]
	if now.Sub(l.since) >= warnInterval {
		l = warnWindow{since: now}
	}
	l.lines++
	if w.windows == nil || len(w.windows) >= maxWarnings {
		w.windows = map[string]warnWindow{}
	}
	w.windows[key] = l
	w.mu.Unlock()
	if l.lines > limit {
		return
	}
	if l.lines == limit && limit > 1 {
		args = append(slices.Clip(args), "note", "similar messages are suppressed for 10s")
	}
	w.Logger.Warn(text, args...)
}
