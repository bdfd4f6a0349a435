package report

import (
	"fmt"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// Step is one piece of advice.
type Step struct {
	Text    string          `json:"text"`                   // what to do, and when
	Command *phrase.Command `json:"command,omitempty"`      // the command that does it, if there is one
	Line    string          `json:"command_line,omitempty"` // that command, quoted for a shell
}

// with sets the step's command.
func (s *Step) with(command phrase.Command) {
	s.Command = &command
	s.Line = command.String()
}

// String returns the step as one line. A command is at its end.
func (s *Step) String() string {
	switch {
	case s.Command == nil:
		return s.Text
	case len(s.Command.Placeholders) > 0:
		return fmt.Sprintf("%s (%s): '%s'", s.Text, s.Command.Legend(), s.Line)
	}
	return fmt.Sprintf("%s: '%s'", s.Text, s.Line)
}

// problem is something that keeps a group from being healthy.
type problem struct {
	verdict  string   // one sentence
	details  []string // the sentences that follow it
	evidence string   // shown in place of details that the summary does not need
	steps    []*Step
}

// problems lists a group's problems, worst first. Both the summary and the advice are built from it, so they cannot
// disagree about whether the group is healthy.
type problems []*problem

// adviceFunc appends a step to a problem's advice, and returns it.
type adviceFunc func(format string, args ...any) *Step

// add records a problem, and returns the function that adds advice to it. Details may be empty.
func (p *problems) add(verdict string, details ...string) adviceFunc {
	i := slices.IndexFunc(*p, func(other *problem) bool { return other.verdict == verdict })
	if i < 0 {
		i = len(*p)
		*p = append(*p, &problem{verdict: verdict, details: details})
	}
	return (*p)[i].advise
}

func (p *problem) advise(format string, args ...any) *Step {
	step := &Step{Text: fmt.Sprintf(format, args...)}
	p.steps = append(p.steps, step)
	return step
}

// joinSentences joins those that are not empty.
func joinSentences(all ...string) string { return strings.Join(withoutEmpty(all), " ") }

func withoutEmpty(all []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(s string) bool { return s == "" })
}

// Address has the flags with which a suggested command reaches the same cluster. The zero value is the local sidecar.
type Address struct {
	Client []string // for a sidecar's client port, or a broker
	Admin  []string // for the admin port

	// Backfill is the start of 'backfill', whose workers connect to the brokers. Without it, the reader must name those.
	Backfill phrase.Command
}

// Groups returns the start of a 'groups' subcommand that uses the client port.
func (a Address) Groups(subcommand string) phrase.Command {
	return phrase.NewCommand("groups", subcommand).With(a.Client...)
}

// List returns 'groups list'.
func (a Address) List() phrase.Command { return phrase.NewCommand("groups", "list").With(a.Admin...) }

// Peek returns the start of 'groups peek'.
func (a Address) Peek() phrase.Command { return a.Groups("peek").With(a.Admin...) }

// Migration returns the start of 'adopt' or 'handover'.
func (a Address) Migration(subcommand string) phrase.Command {
	return phrase.NewCommand(subcommand).With(a.Client...).With(a.Admin...)
}

// Readdress makes the steps' commands reach the sidecar as the reader has, with client in place of the sidecar's own
// Address.Client. The reader may be on another host, or need a login.
func (e *Explanation) Readdress(client []string) {
	for _, step := range slices.Concat(e.Steps, e.OtherSteps) {
		if step.Command == nil || step.Command.Args[0] != phrase.NewCommand().Args[0] {
			continue
		}

		// An Address puts its flags right after the subcommand.
		command, at := *step.Command, 2
		replaced := []string{"--bootstrap"}
		if command.Args[1] == "groups" {
			at, replaced = 3, []string{"--bootstrap", "--admin"}
		}
		rest := command.Args[at:]
		for len(rest) > 1 && slices.Contains(replaced, rest[0]) {
			rest = rest[2:]
		}
		command.Args = slices.Concat(command.Args[:at], client, rest)
		step.with(command)
	}
	e.NextSteps = formatSteps(e.Steps)
	e.Advice = formatSteps(slices.Concat(e.Steps, e.OtherSteps))
}

// migrate returns the 'adopt' or 'handover' that changes the group's owner.
func (r *Report) migrate(subcommand string) phrase.Command {
	return r.Address.Migration(subcommand).With("--execute").ForGroups(r.Group)
}

// topicFlags returns the flags that select the partitions.
func topicFlags(all []*group.OffsetDescription) (flags []string) {
	for i, o := range all {
		if i > 0 && all[i-1].Topic == o.Topic {
			flags[len(flags)-1] += fmt.Sprintf(",%d", o.Partition)
		} else {
			flags = append(flags, "--topic", fmt.Sprintf("%s:%d", o.Topic, o.Partition))
		}
	}
	return flags
}

// liveFlag returns the flag, if any, with which a seek moves the group's running consumers.
func (r *Report) liveFlag() []string {
	if len(r.Members) > 0 && r.followsLiveSeeks() {
		return []string{"--live"}
	}
	return nil
}
