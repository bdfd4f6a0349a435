// Package suggest builds the 'groups' commands that the messages about a backfill suggest. It makes no requests.
package suggest

import (
	"fmt"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// BrokerPlaceholder stands for an address that a suggested command needs.
var BrokerPlaceholder = phrase.Placeholder{Name: "BROKER:PORT", Meaning: "the address of a Kafka broker"}

// GroupsCommand returns a 'groups' subcommand. Its flags come last, where they are easy to edit, unless an argument
// looks like one.
func GroupsCommand(name string, args []string, flags ...string) phrase.Command {
	command := phrase.NewCommand("groups", name)
	if slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "-") }) {
		return command.With(flags...).ForGroups(args...)
	}
	return command.With(args...).With(flags...)
}

// AdvanceCommand returns the command that moves a group across spans.
func AdvanceCommand(id string, spans rangefile.Ranges, flags ...string) phrase.Command {
	args := []string{id}
	for _, r := range spans {
		args = append(args, r.Argument())
	}
	return GroupsCommand("advance", args, flags...)
}

// SeekCommands returns the commands that move a group to the starts of spans, on indented lines.
func SeekCommands(id string, spans rangefile.Ranges, flags ...string) string {
	var commands []string
	for _, r := range spans {
		args := []string{"--topic", fmt.Sprintf("%s:%d", r.Topic, r.Partition), "--to", fmt.Sprint(r.Start)}
		commands = append(commands, "  "+GroupsCommand("seek", []string{id}, append(args, flags...)...).String())
	}
	return strings.Join(commands, " &&\n")
}
