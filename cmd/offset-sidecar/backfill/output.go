package backfill

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// maxLineBytes is the length at which a line is passed on without its end.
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
func (o *output) share(to io.Writer) (_ io.Writer, flush func()) {
	if subcommand.IsTerminal(to) {
		return to, func() {}
	}
	w := &lineWriter{output: o, to: to}
	return w, w.flush
}

type lineWriter struct {
	output  *output
	to      io.Writer
	pending []byte
}

func (w *lineWriter) Write(p []byte) (int, error) {
	w.pending = append(w.pending, p...)
	end := bytes.LastIndexByte(w.pending, '\n') + 1
	if len(w.pending)-end >= maxLineBytes {
		end = len(w.pending)
	}
	if end == 0 {
		return len(p), nil
	}

	w.output.mu.Lock()
	defer w.output.mu.Unlock()
	_, err := w.to.Write(w.pending[:end])
	w.pending = slices.Delete(w.pending, 0, end)
	w.output.err = cmp.Or(w.output.err, err)
	return len(p), err
}

func (w *lineWriter) flush() {
	if len(w.pending) > 0 {
		_, _ = w.Write([]byte("\n"))
	}
}
