package manifest

import (
	"fmt"
	"strings"
)

// report collects what the user reads on stderr.
type report struct {
	notes          string
	needsAttention bool // whether a note says that the result may not work as it is
}

// note adds a line or a paragraph.
func (r *report) note(format string, args ...any) {
	r.notes += strings.TrimSuffix(fmt.Sprintf(format, args...), "\n") + "\n"
}

// ask adds a note about a change that the user must still make. It counts as a warning.
func (r *report) ask(format string, args ...any) {
	r.note(format, args...)
	r.needsAttention = true
}

// warn adds a warning.
func (r *report) warn(format string, args ...any) { r.ask("Warning: "+format, args...) }
