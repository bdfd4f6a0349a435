package subcommand

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/urfave/cli/v2"
)

// The total width of the help, and the width of its description column.
const (
	helpWidth  = 120
	usageWidth = 80
)

// commandHelpTemplate renders a subcommand's help. Unlike cli's default template, it keeps flags and headings in order.
const commandHelpTemplate = `NAME:
   {{template "helpNameTemplate" .}}

USAGE:
   {{template "usageTemplate" .}}{{if .Description}}

DESCRIPTION:
   {{template "descriptionTemplate" .}}{{end}}

OPTIONS:{{$heading := ""}}{{range .VisibleFlags}}{{if ne .GetCategory $heading}}{{$heading = .GetCategory}}

   {{$heading}}{{end}}
   {{fold .String}}{{end}}
`

func init() {
	cli.HelpPrinter = func(w io.Writer, template string, data any) {
		funcs := map[string]any{"fold": wrapUsage, "wrapAt": func() int { return helpWidth }}
		cli.HelpPrinterCustom(w, template, data, funcs)
	}
}

// truncateAfterHelp drops the arguments after --help, which the parser would treat as a help topic.
func truncateAfterHelp(args []string) []string {
	for i, arg := range args {
		switch arg {
		case "--help", "-h":
			return args[:i+1]
		case "--":
			return args
		}
	}
	return args
}

// wrapUsage wraps the description in a flag's help line. A tab separates the flag from its description.
func wrapUsage(line string) string {
	flag, usage, _ := strings.Cut(line, "\t")
	text, width := flag+"\t", 0
	for i, word := range strings.Fields(usage) {
		if width += len(word) + 1; i > 0 && width > usageWidth {
			text, width = text+"\n   \t", len(word)+1
		} else if i > 0 {
			text += " "
		}
		text += word
	}
	return text
}

// sortFlags returns flags in help order, with those that have no heading first.
func sortFlags(flags []cli.Flag) []cli.Flag {
	category := func(f cli.Flag) string { return f.(cli.CategorizableFlag).GetCategory() }
	if !slices.ContainsFunc(flags, func(f cli.Flag) bool { return category(f) != "" }) {
		return flags
	}
	var first, rest []cli.Flag
	for _, f := range flags {
		if category(f) == "" {
			first = append(first, f)
		} else {
			rest = append(rest, f)
		}
	}
	return slices.Concat(first, []cli.Flag{cli.HelpFlag}, rest)
}

// WithEnvHints appends unknown OFFSET_SIDECAR_* variables to err, because a misspelled name may explain a missing
// setting.
func (c *Invocation) WithEnvHints(err error) error {
	const prefix = "OFFSET_SIDECAR_"
	var known []string
	for i := range settings.All {
		known = append(known, strings.TrimPrefix(settings.All[i].Env(), prefix))
	}
	for _, name := range settings.UnknownVariables(c.Environ()) {
		err = fmt.Errorf("%w; unknown environment variable %s%s",
			err, name, phrase.SuggestCommand(strings.TrimPrefix(name, prefix), known, prefix, ""))
	}
	return err
}
