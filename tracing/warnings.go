package tracing

import (
	"fmt"
	"log/slog"
	"sync"
	"time"
)

const (
	warnInterval = 10 * time.Second
	maxWarnings  = 256 // different ones remembered; with more, it starts again
)

// Warnings logs warnings that may come again and again, each only every ten seconds. Its methods may be called from any goroutine.
type Warnings struct {
	Logger *slog.Logger

	mu      sync.Mutex
	windows map[string]warnWindow // by key
}

// warnWindow counts the lines of one key since its first one.
type warnWindow struct {
	since time.Time
	lines int
}

// Warn logs a text, unless it did so just now.
func (w *Warnings) Warn(text string, args ...any) { w.WarnOf(text, 1, text, args...) }

// Warnf is like Warn, with a formatted text.
func (w *Warnings) Warnf(format string, args ...any) { w.Warn(fmt.Sprintf(format, args...)) }

// WarnOf logs a text, unless most lines were logged under that key in the last ten seconds. Where several are allowed, the last one
// says that more are left out.
func (w *Warnings) WarnOf(key string, limit int, text string, args ...any) {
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
		text += "; similar messages are suppressed for ten seconds"
	}
	w.Logger.Warn(text, args...)
}
