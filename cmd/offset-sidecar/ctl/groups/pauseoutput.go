package groups

import (
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// printResult prints the result of a command that has taken effect.
func (p *pauseChange) printResult(d *group.Description) {
	out := p.invocation.Stdout
	what := p.describe(p.cmd.Targets)
	switch {
	case p.cmd.Action == group.PauseAction:
		phrase.Fprintf(out, "Paused %s. Its lag will grow, which can trigger an autoscaler.\n", what)
		if len(p.planned.Members) > 0 {
			phrase.Fprintf(out, "The consumers may still be processing records that they have already fetched.\n")
		}
	case len(p.awaitingIn(d)) > 0:
		phrase.Fprintf(out, "Ended the pause of %s, except in %s.\n", what, listUncommitted(p.awaitingIn(d)))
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

// timeoutError explains a command that has not taken effect by the end of --wait.
func (p *pauseChange) timeoutError(d *group.Description) error {
	why := "the rebalance has not finished"
	if waiting := blockers(d); len(waiting) > 0 {
		why = "the group still waits for " + memberNames(waiting) + "; restart any that is blocked"
	}
	return fmt.Errorf("group %s: the %s is stored and stays in force, but after --wait %v %s (%s)",
		phrase.Group(p.group), p.cmd.Action, controlWait(p.invocation), why,
		seeCommand(p.invocation, "explain", p.group))
}

// printUndo prints the commands that bring back the earlier pauses.
func (p *pauseChange) printUndo() {
	var commands []subcommand.Step
	if p.cmd.Action == group.PauseAction {
		commands = append(commands, subcommand.Step{Command: p.commandLine(group.ResumeAction, topicArgs(p.cmd.Targets...))})
	}

	// A later rule overrides an earlier one. So once a rule has to be repeated, all that followed it have to be too.
	if first := slices.IndexFunc(p.before, p.overlaps); first >= 0 {
		for _, rule := range p.before[first:] {
			commands = append(commands, subcommand.Step{Command: p.commandLineOf(rule)})
		}
	}
	if len(commands) > 0 {
		phrase.Fprintf(p.invocation.Stdout, "To undo: %s\n", p.invocation.AddUndo(commands...))
	}
}

// overlaps reports whether the command and a rule have a partition in common. Either may be the wider one.
func (p *pauseChange) overlaps(rule group.Pause) bool {
	ruleTarget := group.Target{Topic: rule.Topic, Partition: rule.Partition}
	return slices.ContainsFunc(p.cmd.Targets, func(t group.Target) bool {
		return covers(t, rule.Topic, rule.Partition) || covers(ruleTarget, t.Topic, t.Partition)
	})
}

// commandLineOf returns the command line that creates a rule.
func (p *pauseChange) commandLineOf(rule group.Pause) phrase.Command {
	flags := topicArgs(group.Target{Topic: rule.Topic, Partition: rule.Partition})
	if rule.Resumed {
		return p.commandLine(group.ResumeAction, flags)
	}
	if !rule.Until.IsZero() {
		flags = append(flags, "--until", rule.Until.Format(time.RFC3339))
	}
	return p.commandLine(group.PauseAction, flags)
}

// until returns when the pause ends, for a message.
func (p *pauseChange) until() string {
	if p.cmd.Until.IsZero() {
		return "until 'offset-sidecar groups resume'"
	}
	return fmt.Sprintf("until %s (in %v)", p.cmd.Until.Format(time.RFC3339), time.Until(p.cmd.Until).Round(time.Second))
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
