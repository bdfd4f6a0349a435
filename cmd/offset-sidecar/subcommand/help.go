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

// The parts that both help templates have. See SetExamples for UsageText.
const (
	examplesTemplate = `{{if .UsageText}}

EXAMPLES:
   {{examples .UsageText}}{{end}}`

	descriptionTemplate = `{{if .Description}}

DESCRIPTION:
   {{template "descriptionTemplate" .}}{{end}}`
)

// commandHelpTemplate renders a subcommand's help. Unlike cli's default template, it keeps flags and headings in order.
const commandHelpTemplate = `NAME:
   {{template "helpNameTemplate" .}}

USAGE:
   {{.HelpName}} [command options]{{with .ArgsUsage}} {{.}}{{end}}` + examplesTemplate + descriptionTemplate + `

OPTIONS:{{$heading := ""}}{{range .VisibleFlags}}{{if ne .GetCategory $heading}}{{$heading = .GetCategory}}

   {{$heading}}{{end}}
   {{fold .String}}{{end}}
`

// groupHelpTemplate renders the help of the program or of a command group. Unlike cli's default template, it keeps the
// sections in order.
const groupHelpTemplate = `NAME:
   {{template "helpNameTemplate" .}}

USAGE:
   {{.HelpName}} command [command options]` + examplesTemplate + `

COMMANDS:{{$heading := ""}}{{range .VisibleCommands}}{{if ne .Category $heading}}{{if $heading}}
{{end}}{{$heading = .Category}}
   {{$heading}}:{{end}}
     {{printf "%-10s" .Name}}  {{wrap .Usage 17}}{{end}}` + descriptionTemplate + `

Run '{{.HelpName}} COMMAND --help' for a command's options.
`

// Section returns commands, which the help will list under a heading.
func Section(heading string, commands ...*cli.Command) []*cli.Command {
	for _, c := range commands {
		c.Category = heading
	}
	return commands
}

// SetExamples makes a command's help show some lines of shell. The library has no field for examples, so they go into
// UsageText, which our templates do not otherwise need.
func SetExamples(c *cli.Command, lines string) { c.UsageText = strings.TrimSpace(lines) }

// indentExamples indents all lines but the first, and puts an empty line before each comment among them. It wraps
// nothing, so that a command can be pasted.
func indentExamples(lines string) string {
	return strings.NewReplacer("\n#", "\n\n   #", "\n", "\n   ").Replace(lines)
}

func init() {
	cli.HelpPrinter = func(w io.Writer, template string, data any) {
		funcs := map[string]any{"fold": wrapUsage, "examples": indentExamples, "wrapAt": func() int { return helpWidth }}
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
	for _, name := range settings.UnknownVariables(c.Environ()) {
		err = fmt.Errorf("%w; unknown environment variable %s%s", err, name,
			phrase.SuggestCommand(strings.TrimPrefix(name, variablePrefix), variableSuffixes(), variablePrefix, ""))
	}
	return err
}

// CheckVariables returns an error if an unknown variable is almost the name of a setting. The default that would apply
// instead may be what the user wanted to avoid. Any other may be meant for another version.
func (c *Invocation) CheckVariables() error {
	for _, name := range settings.UnknownVariables(c.Environ()) {
		if meant := phrase.Closest(strings.TrimPrefix(name, variablePrefix), variableSuffixes()); meant != "" {
			return fmt.Errorf("unknown environment variable %s: did you mean %s?", name, variablePrefix+meant)
		}
	}
	return nil
}

const variablePrefix = "OFFSET_SIDECAR_"

// variableSuffixes returns the names of the settings' variables, without variablePrefix.
func variableSuffixes() (suffixes []string) {
	for i := range settings.All {
		suffixes = append(suffixes, strings.TrimPrefix(settings.All[i].Env(), variablePrefix))
	}
	return suffixes
}
