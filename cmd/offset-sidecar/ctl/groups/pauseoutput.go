package groups

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// printResult prints the result of a command that has taken effect.
func (p *pauseChange) printResult(d *group.Description) {
	out := p.invocation.Stdout
	what := strings.TrimSuffix(p.describeScope(), ",")
	switch {
	case p.cmd.Action == group.PauseAction:
		phrase.Fprintf(out, "Paused %s.\n", what)
		if len(p.planned.Members) > 0 {
			phrase.Fprintf(out, "The consumers may still be processing records that they have already fetched.\n")
		}
	case len(p.awaitingIn(d)) > 0:
		phrase.Fprintf(out, "Ended the pause of %s, except in %s.\n", what, listUncommitted(p.awaitingIn(d)))
	case len(p.result.Others) > 0:
		phrase.Fprintf(out, "Ended that pause of %s, where others stay in force.\n", what)
	case len(d.Members) == 0 && p.keptOut:
		phrase.Fprintf(out, "Resumed %s, but no member has rejoined. If the application is running, restart it.\n", what)
	case len(d.Members) == 0:
		phrase.Fprintf(out, "Resumed %s. The group has no members at present.\n", what)
	case len(p.resumed) == 0:
		phrase.Fprintf(out, "Resumed %s.\n", what)
	default:
		phrase.Fprintf(out, "Resumed %s. The members have their partitions again.\n", what)
	}

	if len(p.stalled) > 0 {
		phrase.Fprintf(out, "A %s does not unblock a consumer that hangs: check %s, and restart any that does.\n",
			p.cmd.Action, memberNames(p.stalled))
	}
}

// printPauses prints pauses with their users and reasons under a heading, unless there are none.
func (p *pauseChange) printPauses(heading string, pauses group.PauseEntries) {
	if len(pauses) > 0 {
		fmt.Fprintln(p.invocation.Stdout, heading)
	}
	for _, e := range pauses {
		phrase.Fprintf(p.invocation.Stdout, "  the pause of %s\n", report.DescribePause(e))
	}
}

// printUndo prints the command that ends only this pause, or those that restore what this resume has ended.
func (p *pauseChange) printUndo() {
	var steps []subcommand.Step
	switch {
	case p.cmd.Action != group.PauseAction:
	case p.cmd.MayOverwrite && len(p.result.Others) == 0:
		steps = append(steps, subcommand.Step{Command: p.commandLine(group.ResumeAction, topicArgs(p.cmd.Targets...))})
	case !p.cmd.MayOverwrite:
		// With --id, this may be only one part of a pause.
		flags := []string{"--id", p.result.ID}
		if p.cmd.PauseID != "" {
			flags = append(flags, topicArgs(p.cmd.Targets...)...)
		}
		steps = append(steps, subcommand.Step{Command: p.commandLine(group.ResumeAction, flags)})
	}

	// A step fails once its time limit has passed, which must not keep a longer pause from being restored.
	never := time.Unix(1<<40, 0)
	longestFirst := func(a, b group.PauseEntry) int { return cmp.Or(b.Until, never).Compare(cmp.Or(a.Until, never)) }
	for _, e := range slices.SortedStableFunc(slices.Values(p.result.Ended), longestFirst) {
		// Without the topics that ACLs hide, the command would pause the whole group.
		if len(e.Targets) > 0 {
			steps = append(steps, subcommand.Step{Command: p.commandLine(group.PauseAction, pauseArgs(e))})
		}
	}
	if len(steps) > 0 {
		phrase.Fprintf(p.invocation.Stdout, "To undo: %s\n", p.invocation.AddUndo(steps...))
	}
}

// pauseArgs returns the flags of 'groups pause' that make a pause again.
func pauseArgs(e group.PauseEntry) []string {
	args := append([]string{"--id", e.ID}, topicArgs(e.Targets...)...)
	for i, arg := range topicArgs(e.Except...) {
		if isName := i%2 == 0; isName {
			arg = "--except"
		}
		args = append(args, arg)
	}

	return append(args, restoringArgs(e.Until, e.Author)...)
}

// describeScope names what the command applies to.
func (p *pauseChange) describeScope() string {
	if len(p.cmd.Except) == 0 {
		return p.describe(p.cmd.Targets)
	}
	return p.describe(p.cmd.Targets) + ", except " + report.PauseScope(group.PauseEntry{Targets: p.cmd.Except}) + ","
}

// describe names targets for a message.
func (p *pauseChange) describe(targets []group.Target) string {
	var names []string
	for _, t := range targets {
		switch {
		case t.Topic == "":
			return "group " + phrase.Group(p.group)
		case t.Partition == group.AllPartitions:
			names = append(names, "topic "+t.Topic)
		default:
			names = append(names, phrase.Partition(t.Topic, t.Partition))
		}
	}
	return phrase.ShortList(names, " and ") + " in group " + phrase.Group(p.group)
}
