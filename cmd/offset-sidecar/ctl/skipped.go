package ctl

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/phrase"
)

// patience is how long groups may fail one after the other before those after them are not tried. Each may take [retryTimeout].
const patience = time.Minute

// skipped is what a verb has left as it is, with the reasons: the trouble of one group or partition is not that of the others.
type skipped []reason

// reason is why something is left.
type reason struct {
	what, why  string
	partitions []string // of a group; none: all
}

// add adds a group, or anything else that has a name, with the reason.
func (u *skipped) add(what string, why error) { *u = append(*u, reason{what: what, why: why.Error()}) }

// partition adds one of a group, with the reason.
func (u *skipped) partition(p position, format string, args ...any) {
	where, why := phrase.Partition(p.Topic, p.Partition), phrase.Escape(fmt.Sprintf(format, args...))
	if p.at != "" {
		where += " (" + p.at + ")"
	}
	for i := len(*u) - 1; i >= 0 && (*u)[i].what == phrase.Group(p.Group); i-- {
		if r := &(*u)[i]; r.why == why && r.partitions != nil {
			r.partitions = append(r.partitions, where)
			return
		}
	}
	*u = append(*u, reason{phrase.Group(p.Group), why, []string{where}})
}

// err tells all of it; with an exit status of its own if the rest was done. None of it is nil.
func (u skipped) err(rest bool) error {
	if len(u) == 0 {
		return nil
	}
	var text strings.Builder
	text.WriteString(map[bool]string{true: "left out:", false: "nothing could be done:"}[rest])
	for _, r := range u {
		text.WriteString("\n  " + phrase.Escape(r.what))
		if len(r.partitions) > 0 {
			text.WriteString(" in " + strings.Join(r.partitions, ", "))
		}
		text.WriteString(": " + strings.ReplaceAll(r.why, "\n", "\n    "))
	}
	if rest {
		return exit.Partly(errors.New(text.String()))
	}
	return errors.New(text.String())
}

// eachGroup does something with one group after the other. Those with which it fails are left; an error ends it all.
func eachGroup(ctx context.Context, names []string, left *skipped, progress func(done, of int), do func(name string) error) error {
	waited := time.Duration(0)
	for i, name := range names {
		progress(i, len(names))
		began := time.Now()
		err := do(name)
		switch {
		case ctx.Err() != nil:
			return errors.New("interrupted")
		case err == nil:
			continue
		}
		left.add(phrase.Group(name), err)
		if waited += time.Since(began); waited > patience {
			for _, other := range names[i+1:] {
				left.add(phrase.Group(other), errors.New("not tried: the groups before it have got no answer for too long"))
			}
			break
		}
	}
	return nil
}
