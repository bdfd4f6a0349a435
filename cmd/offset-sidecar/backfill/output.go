package backfill

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// maxLineBytes is the length at which a line is broken.
const maxLineBytes = 4 << 20

// output merges what the workers and the launcher print, without mixing their lines. Applications write to files and
// pipes in blocks that end anywhere.
type output struct {
	mu  sync.Mutex
	err error // of the first write of a worker's output that has failed
}

func (o *output) printf(to io.Writer, format string, args ...any) {
	o.mu.Lock()
	defer o.mu.Unlock()
	fmt.Fprintln(to, phrase.EscapeLines(fmt.Sprintf(format, args...)))
}

// loss returns an error if output was lost. It may have been the result of the application's work.
func (o *output) loss() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.err
}

// share returns a worker's writer for a destination, and the function to call after its last write.
func (o *output) share(to io.Writer, number int) (_ io.Writer, flush func()) {
	w := &lineWriter{output: o, to: to, prefix: fmt.Sprintf("[worker %d] ", number)}
	return w, w.flush
}

// openLog opens a worker's file in --output-dir.
func openLog(dir string, number int) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	return os.OpenFile(filepath.Join(dir, fmt.Sprintf("worker-%d.log", number)), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
}

type lineWriter struct {
	output  *output
	to      io.Writer
	prefix  string
	pending []byte
}

func (w *lineWriter) Write(p []byte) (int, error) {
	w.pending = append(w.pending, p...)
	end := bytes.LastIndexByte(w.pending, '\n') + 1
	if len(w.pending)-end >= maxLineBytes {
		w.pending = append(w.pending, '\n')
		end = len(w.pending)
	}
	if end == 0 {
		return len(p), nil
	}

	var lines []byte
	for line := range bytes.Lines(w.pending[:end]) {
		lines = append(append(lines, w.prefix...), line...)
	}
	w.pending = slices.Delete(w.pending, 0, end)

	w.output.mu.Lock()
	defer w.output.mu.Unlock()
	_, err := w.to.Write(lines)
	w.output.err = cmp.Or(w.output.err, err)
	return len(p), err
}

func (w *lineWriter) flush() {
	if len(w.pending) > 0 {
		_, _ = w.Write([]byte("\n"))
	}
}
