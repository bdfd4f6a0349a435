package subcommand

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
)

// A subcommand that plans or changes something prints text as it goes, and collects the same values in a Result. With
// -o json, the text goes to stderr, and the result is printed last, however the subcommand ends.

// Result is the JSON document of a subcommand. Most get their method by embedding an [Outcome].
type Result interface {
	// Conclude adds how the subcommand has ended.
	Conclude(Outcome)
}

// Outcome is the part of the JSON that all such subcommands share.
type Outcome struct {
	// `planned` after a dry run with exit code 0, `done` after a change with 0, `partial` with 3, and otherwise `failed`.
	// Even a command that has failed may have changed something, which the other keys show.
	Status   string   `json:"outcome"`
	DryRun   bool     `json:"dry_run"`         // Whether this is only a plan, because --execute is missing.
	ExitCode int      `json:"exit_code"`       // The command's exit code.
	Error    string   `json:"error,omitempty"` // The error that the command has printed.
	Warnings []string `json:"warnings"`        // The warnings that it has printed.
	Undo     []Step   `json:"undo"`            // The commands that revert the change, to be run in this order.
	Next     []Step   `json:"next"`            // Commands that may come next. Choose among them by their `purpose`.
}

// Conclude implements [Result].
func (o *Outcome) Conclude(final Outcome) { *o = final }

// Step is a command that a subcommand suggests.
type Step struct {
	// In `next`, what the command is for: `backfill` the saved offsets, `advance` the group past a backfill, `resume` it,
	// `seek_by_time` instead of an import, `keep_skipped` records out of an undo, give partitions without an offset one
	// with `skip_old_records` or `read_whole_log`, or `delete_offsets` that a group which never commits has got.
	Purpose string `json:"purpose,omitempty"`
	phrase.Command
	Input []string `json:"stdin,omitempty"` // The lines to send to the command's standard input.
}

// String returns the step as one line for a shell.
func (s Step) String() string {
	if len(s.Input) == 0 {
		return s.Command.String()
	}
	printf := phrase.Command{Args: []string{"printf", `%s\n`}}.With(s.Input...)
	return printf.String() + " | " + s.Command.String()
}

// WithResult returns the implementation of a subcommand that has [ExecuteFlag] and [OutputFlag].
func WithResult[R any, P interface {
	*R
	Result
}](do func(*Invocation, P) error) func(*Invocation) error {
	return func(c *Invocation) error {
		result := P(new(R))
		return c.Report(result, !c.Bool("execute"), func() error { return do(c, result) })
	}
}

// Report calls do, which fills in result, and returns its error. With -o json, it then prints result.
func (c *Invocation) Report(result Result, isDryRun bool, do func() error) error {
	format, err := OutputFormat(c, "table", "json")
	if err != nil {
		return err
	}
	if format == "table" {
		return do()
	}

	original := c.Program
	redirected := *original
	redirected.Stdout = original.Stderr
	c.Program = &redirected
	err = do()
	c.Program = original

	result.Conclude(c.conclude(isDryRun, err))
	fillEmptyLists(reflect.ValueOf(result).Elem())
	return cmp.Or(err, c.Show(format, result, nil))
}

func (c *Invocation) conclude(isDryRun bool, err error) Outcome {
	outcome := c.outcome
	outcome.DryRun = isDryRun
	outcome.ExitCode, err = exit.Code(err)
	if err != nil {
		outcome.Error = settings.RedactError(err.Error(), c.args)
	}

	switch {
	case outcome.ExitCode == exit.Partial:
		outcome.Status = "partial"
	case outcome.ExitCode != exit.OK:
		outcome.Status = "failed"
	case isDryRun:
		outcome.Status = "planned"
	default:
		outcome.Status = "done"
	}
	return outcome
}

// fillEmptyLists replaces nil slices, so that a script gets [] instead of null.
func fillEmptyLists(v reflect.Value) {
	switch v.Kind() {
	case reflect.Struct:
		for _, field := range v.Fields() {
			fillEmptyLists(field)
		}
	case reflect.Slice:
		if v.IsNil() && v.CanSet() {
			v.Set(reflect.MakeSlice(v.Type(), 0, 0))
		}
		for i := range v.Len() {
			fillEmptyLists(v.Index(i))
		}
	}
}

// Warnf prints a warning on stderr, as [phrase.Fprintf] does, and adds it to the outcome.
func (c *Invocation) Warnf(format string, args ...any) {
	var text strings.Builder
	phrase.Fprintf(&text, format, args...)
	fmt.Fprint(c.Stderr, "warning: ", text.String())
	c.AddWarning(text.String())
}

// AddWarning adds a warning to the outcome. The caller prints it.
func (c *Invocation) AddWarning(text string) {
	c.outcome.Warnings = append(c.outcome.Warnings, strings.TrimSpace(text))
}

// AddUndo adds steps that revert the change to the outcome. It returns them as one line, for the caller to print.
func (c *Invocation) AddUndo(steps ...Step) string {
	c.outcome.Undo = append(c.outcome.Undo, steps...)

	var lines []string
	for _, step := range steps {
		lines = append(lines, step.String())
	}
	return strings.Join(lines, " && ")
}

// AddNext is like AddUndo for a command that may come next. The outcome has each only once.
func (c *Invocation) AddNext(purpose string, command phrase.Command) string {
	isSame := func(s Step) bool { return s.Purpose == purpose && slices.Equal(s.Args, command.Args) }
	if !slices.ContainsFunc(c.outcome.Next, isSame) {
		c.outcome.Next = append(c.outcome.Next, Step{Purpose: purpose, Command: command})
	}
	return command.String()
}
