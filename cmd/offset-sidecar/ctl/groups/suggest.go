package groups

import (
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// readingCommand returns a 'groups' subcommand that reaches the same cluster as c.
func readingCommand(c *subcommand.Invocation, name, id string, flags ...string) phrase.Command {
	return phrase.NewCommand("groups", name).With(flags...).With(remote.AddressArgs(c)...).ForGroups(id)
}

// changingCommand is like readingCommand, for a change that is executed in the same manner as c.
func changingCommand(c *subcommand.Invocation, name, id string, flags ...string) phrase.Command {
	return phrase.NewCommand("groups", name).With(flags...).With(remote.ExecuteArgs(c)...).ForGroups(id)
}

// seekCommand returns the changingCommand that moves partitions to a value of --to.
func seekCommand(c *subcommand.Invocation, id string, targets selection, to string) phrase.Command {
	return changingCommand(c, "seek", id, append(topicArgs(targets...), "--to", to)...)
}

// seeCommand returns the end of a message that points to a report on a group.
func seeCommand(c *subcommand.Invocation, name, id string, flags ...string) string {
	return "see " + readingCommand(c, name, id, flags...).Inline()
}
