package manifest

import (
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/urfave/cli/v2"
)

// commandLine is the user's command, from which a refusal derives the one that would work. Each element is the command
// with its file, or one flag with its value.
type commandLine [][]string

// readCommandLine returns the command that is running, with a placeholder for the join token.
func readCommandLine(c *subcommand.Invocation) commandLine {
	line := commandLine{append(strings.Fields(c.CommandPath()), c.Args...)}
	if len(c.Args) == 0 {
		line = line.withFile("-")
	}
	for _, flag := range c.Command.Flags {
		name := flag.Names()[0]
		_, isList := flag.(*cli.StringSliceFlag)
		switch {
		case !c.IsSet(name):
		case isList:
			line = line.with(name, c.StringSlice(name)...)
		case name == "join-token":
			line = line.with(name, "TOKEN")
		default:
			line = line.with(name, c.String(name))
		}
	}
	return line
}

// with returns the command with a flag set to the given values.
func (l commandLine) with(name string, values ...string) commandLine {
	line := l.without(name)
	for _, value := range values {
		line = append(line, []string{"--" + name, value})
	}
	return line
}

// withFile returns the command with one more input.
func (l commandLine) withFile(path string) commandLine {
	line := slices.Clone(l)
	line[0] = append(slices.Clone(l[0]), path)
	return line
}

// without returns the command without a flag.
func (l commandLine) without(name string) commandLine {
	return slices.DeleteFunc(slices.Clone(l), func(words []string) bool { return words[0] == "--"+name })
}

// String returns the command as it is typed in a shell.
func (l commandLine) String() string {
	var quoted []string
	for _, words := range l {
		switch words[1] {
		case "true":
			words = words[:1]
		case "false":
			words = []string{words[0] + "=false"}
		}
		for _, word := range words {
			quoted = append(quoted, phrase.ShellQuote(word))
		}
	}
	return strings.Join(quoted, " ")
}
