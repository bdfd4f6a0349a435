package groups

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// maxFailureTime is the total time that failing groups may take before the remaining groups are skipped. One group can
// take [remote.RetryTimeout].
const maxFailureTime = time.Minute

// skipped collects the groups and partitions that a subcommand could not process, so that it can continue with the
// rest.
type skipped []skipReason

// skipReason is one skipped item and the reason for it.
type skipReason struct {
	what, why  string
	partitions []string // empty if the whole group was skipped
}

// add records a skipped group or other named item.
func (s *skipped) add(what string, why error) {
	*s = append(*s, skipReason{what: what, why: why.Error()})
}

// addPartition records a skipped partition. Partitions of one group with the same reason share an entry.
func (s *skipped) addPartition(p position, format string, args ...any) {
	where, why := phrase.Partition(p.Topic, p.Partition), phrase.Escape(fmt.Sprintf(format, args...))
	if p.fileLine != "" {
		where += " (" + p.fileLine + ")"
	}
	for i := len(*s) - 1; i >= 0 && (*s)[i].what == phrase.Group(p.Group); i-- {
		if r := &(*s)[i]; r.why == why && r.partitions != nil {
			r.partitions = append(r.partitions, where)
			return
		}
	}
	*s = append(*s, skipReason{phrase.Group(p.Group), why, []string{where}})
}

// err returns an error that lists the skipped items, or nil if there are none. If partial is true, other items
// succeeded and the error carries exit.Partial.
func (s skipped) err(partial bool) error {
	if len(s) == 0 {
		return nil
	}
	if partial {
		return exit.PartialError(s.list("skipped:"))
	}
	return s.list("nothing was done:")
}

// list returns an error with the heading and one line for each item.
func (s skipped) list(heading string) error {
	var text strings.Builder
	text.WriteString(heading)
	for _, r := range s {
		text.WriteString("\n  " + phrase.Escape(r.what))
		if len(r.partitions) > 0 {
			text.WriteString(" in " + strings.Join(r.partitions, ", "))
		}
		text.WriteString(": " + strings.ReplaceAll(r.why, "\n", "\n    "))
	}
	return errors.New(text.String())
}

// eachGroup calls do for each group in turn and records failures in skips. It returns an error only if ctx is done.
func eachGroup(
	ctx context.Context, names []string, skips *skipped, progress func(done, of int), do func(name string) error,
) error {
	waited := time.Duration(0)
	for i, name := range names {
		progress(i, len(names))
		started := time.Now()
		err := do(name)
		switch {
		case ctx.Err() != nil:
			return errors.New("interrupted")
		case err == nil:
			continue
		}
		skips.add(phrase.Group(name), err)
		if waited += time.Since(started); waited > maxFailureTime {
			for _, other := range names[i+1:] {
				skips.add(phrase.Group(other), errors.New("not attempted: earlier groups took too long to fail"))
			}
			break
		}
	}
	return nil
}
