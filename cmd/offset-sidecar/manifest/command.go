package manifest

import (
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/urfave/cli/v2"
)

// commandLine is the user's command, from which a refusal derives the one that would work.
type commandLine struct {
	start []string   // the command with its files
	flags [][]string // each with its value

	isHelm           bool   // whether the user has run Helm, with this command as its post-renderer
	releaseNamespace string // "" unless Helm's plugin has found it
}

// readCommandLine returns the command that is running, with a placeholder for the join token.
func readCommandLine(c *subcommand.Invocation) commandLine {
	line := commandLine{start: append(strings.Fields(c.CommandPath()), c.Args...), isHelm: isPostRenderer(c)}
	if line.isHelm {
		line.releaseNamespace, _ = c.Lookup("HELM_NAMESPACE")
	}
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
	l = l.without(name)
	for _, value := range values {
		l.flags = append(l.flags, []string{"--" + name, value})
	}
	return l
}

// withFile returns the command with one more input.
func (l commandLine) withFile(path string) commandLine {
	l.start = append(slices.Clone(l.start), path)
	return l
}

// without returns the command without a flag.
func (l commandLine) without(name string) commandLine {
	l.flags = slices.DeleteFunc(slices.Clone(l.flags), func(flag []string) bool { return flag[0] == "--"+name })
	return l
}

// String returns the command as it is typed in a shell.
func (l commandLine) String() string {
	if l.isHelm {
		return l.forHelm()
	}
	words := slices.Clone(l.start)
	for _, flag := range l.flags {
		words = append(words, flagWords(flag)...)
	}
	return quoteWords(words)
}

// flagWords returns the words for a flag and its value.
func flagWords(flag []string) []string {
	switch flag[1] {
	case "true":
		return flag[:1]
	case "false":
		return []string{flag[0] + "=false"}
	}
	return flag
}

func quoteWords(words []string) string {
	var quoted []string
	for _, word := range words {
		quoted = append(quoted, phrase.ShellQuote(word))
	}
	return strings.Join(quoted, " ")
}
