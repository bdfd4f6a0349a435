package manifest

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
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

// instructions returns a paragraph for each workload, with the user's next steps and the notes.
func instructions(workloads []*workload) (paragraphs []string) {
	for _, w := range workloads {
		heading := ""
		if len(workloads) > 1 {
			heading = w.Kind + " " + w.Name + "\n"
		}
		paragraphs = append(paragraphs, heading+w.render("instructions")+w.notes)
	}
	return paragraphs
}

// printNotes prints the input's notes and the paragraphs. It returns an error if --fail-on-warning forbids a result.
func printNotes(c *subcommand.Invocation, file *manifestFile, workloads []*workload, paragraphs []string) error {
	fmt.Fprint(c.Stderr, file.notes, strings.Join(paragraphs, "\n"))

	hasWarned := slices.ContainsFunc(workloads, func(w *workload) bool { return w.needsAttention })
	if c.Bool("fail-on-warning") && (hasWarned || file.needsAttention) {
		return exit.UsageError(errors.New("--fail-on-warning: there is a warning or a manual change above. " +
			"Fix its cause, or remove that flag to accept it"))
	}

	namesFlag := func(w *workload) bool { return strings.Contains(w.notes, " --") || w.HasDefaultImage() }
	if isPostRenderer(c) && slices.ContainsFunc(workloads, namesFlag) {
		fmt.Fprint(c.Stderr, helmFlagsHint)
	}
	return nil
}

// HasDefaultImage reports whether the sidecar's image is the one that is not published.
func (w *workload) HasDefaultImage() bool { return w.Image == defaultImage }
