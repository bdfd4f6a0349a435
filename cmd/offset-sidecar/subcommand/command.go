package subcommand

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/urfave/cli/v2"
)

// Invocation is one call of a subcommand.
type Invocation struct {
	*cli.Context
	*Program
	Args        []string
	AfterDashes bool // whether Args followed "--"

	outcome Outcome // so far; see Report
}

// CommandPath returns the program name followed by the subcommand.
func (c *Invocation) CommandPath() string { return c.Command.HelpName }

// UsageError returns a usage error that points to the subcommand's help.
func (c *Invocation) UsageError(message string) error {
	return exit.UsageError(fmt.Errorf("%s (see '%s --help')", message, c.CommandPath()))
}

// NewCommand returns a subcommand. use is its name followed by a synopsis of its arguments. Without a synopsis, it
// accepts no arguments.
func (p *Program) NewCommand(use, short string, do func(*Invocation) error, flags ...[]cli.Flag) *cli.Command {
	name, arguments, _ := strings.Cut(use, " ")
	return &cli.Command{
		Name:               name,
		Usage:              short,
		ArgsUsage:          arguments,
		HideHelpCommand:    true,
		OnUsageError:       usageError,
		Flags:              sortFlags(slices.Concat(flags...)),
		CustomHelpTemplate: commandHelpTemplate,
		Action: func(ctx *cli.Context) error {
			c := &Invocation{Context: ctx, Program: p, Args: ctx.Args().Slice()}
			c.AfterDashes = p.args[len(p.args)-len(c.Args)-1] == "--" // the parser strips "--"
			if len(c.Args) > 0 && arguments == "" {
				return c.unexpectedArgument()
			}
			if !c.AfterDashes && !strings.HasPrefix(arguments, "[--") {
				if first := slices.IndexFunc(c.Args, isFlag); first > 0 {
					return p.rerunWithFlagsFirst(c, first)
				}
			}
			// Only the subcommands for groups check this. A sidecar's flags are often overridden on purpose.
			if findFlag(c.Command, "bootstrap") != nil {
				if err := c.checkReplacedValues(p.args[:len(p.args)-len(c.Args)]); err != nil {
					return err
				}
			}
			c.Args = slices.Concat(p.leadingArgs, c.Args)
			if err := p.checkZone(name); err != nil {
				return err
			}
			return do(c)
		},
	}
}

func isFlag(arg string) bool { return len(arg) > 1 && arg[0] == '-' }

// unexpectedArgument returns the usage error for an argument to a subcommand that takes none.
func (c *Invocation) unexpectedArgument() error {
	hint := ""
	if slices.Contains(flagNames(c.Command), "group") {
		hint = ": did you mean --group " + phrase.ShellQuote(c.Args[0]) + "?"
	}
	return exit.UsageError(fmt.Errorf("unexpected argument %q%s (see '%s --help')", c.Args[0], hint, c.CommandPath()))
}

// rerunWithFlagsFirst handles flags that follow positional arguments. The parser stops at the first positional
// argument, so this sets the leading ones aside and parses again.
func (p *Program) rerunWithFlagsFirst(c *Invocation, first int) error {
	rerun := *p
	rerun.leadingArgs = slices.Concat(p.leadingArgs, c.Args[:first])
	rerun.args = slices.Concat(p.args[:len(p.args)-len(c.Args)], c.Args[first:])
	return rerun.Application().RunContext(c.Context.Context, rerun.args)
}

// CommandGroup returns a command that only contains subcommands.
func CommandGroup(name, short string, subcommands ...*cli.Command) *cli.Command {
	return &cli.Command{
		Name: name, Usage: short, HideHelpCommand: true, OnUsageError: usageError, Subcommands: subcommands,
		CustomHelpTemplate: groupHelpTemplate,
	}
}

func (p *Program) unknownCommand(c *cli.Context) error {
	path, typed := cmp.Or(c.Command.HelpName, c.App.Name), c.Args().First()
	switch typed {
	case "":
		return cli.ShowSubcommandHelp(c)
	case "help": // inside a command group; the top level has a help subcommand
		return p.showHelp(c.Context, append(strings.Fields(path)[1:], c.Args().Tail()...))
	}
	var known []string
	for _, v := range c.Command.Subcommands {
		known = append(known, v.Name)
		for _, sub := range v.Subcommands {
			known = append(known, v.Name+" "+sub.Name)
		}
	}
	suggestion := phrase.SuggestCommand(typed, known, "'"+path+" ", "'")
	return exit.UsageError(fmt.Errorf("unknown command %q%s (see '%s --help')", typed, suggestion, path))
}

// Help implements 'help'.
func Help(c *Invocation) error { return c.showHelp(c.Context.Context, c.Args) }

func (p *Program) showHelp(ctx context.Context, command []string) error {
	rerun := *p
	rerun.leadingArgs, rerun.args = nil, slices.Concat(p.args[:1], command, []string{"--help"})
	return rerun.Application().RunContext(ctx, rerun.args)
}

// Fragments of the errors that the standard library's flag package produces. It has no typed errors for these cases.
const (
	flagUndefinedPrefix = "flag provided but not defined: -"
	flagNoValuePrefix   = "flag needs an argument: -"
	flagBadValueInfix   = " for flag -"
)

// usageError turns a flag parsing error into a one-line message. By default, the library would bury it in a page of
// help.
func usageError(c *cli.Context, err error, _ bool) error {
	text := err.Error()
	if name, ok := strings.CutPrefix(text, flagUndefinedPrefix); ok {
		name = strings.TrimLeft(name, "-")
		suggestion := phrase.SuggestCommand(name, flagNames(c.Command), "--", "")
		text = "unknown flag --" + name + suggestion
		if suggestion == "" && strings.HasPrefix(c.Command.ArgsUsage, "GROUP") {
			text += "; if this is a group name, put it after the flags and a -- separator"
		}
		i := slices.IndexFunc(settings.All, func(s settings.Setting) bool { return s.Name == name })
		if i >= 0 && c.Command.HelpName == c.App.Name {
			text = fmt.Sprintf("--%s needs a command before it, as in '%s run --%s %s'",
				name, c.App.Name, name, settings.All[i].Arg)
		}
	} else if name, ok := strings.CutPrefix(text, flagNoValuePrefix); ok {
		text = "--" + name + " needs a value"
	}
	// Our flags are documented with two dashes.
	text = strings.Replace(text, flagBadValueInfix, flagBadValueInfix+"-", 1)
	return exit.UsageError(fmt.Errorf("%s (see '%s --help')", text, c.Command.HelpName))
}

func flagNames(c *cli.Command) (names []string) {
	for _, flag := range c.Flags {
		names = append(names, flag.Names()[0])
	}
	return names
}

// Flags returns the flags for a subcommand's settings, or for only the named ones.
func Flags(command string, only ...string) []cli.Flag {
	all := []cli.Flag{&cli.StringFlag{
		Name:  "config",
		Usage: "read settings from this YAML `FILE`, whose keys are the flag names",
	}}
	for i := range settings.All {
		s := &settings.All[i]
		if s.AppliesTo(command) && (len(only) == 0 || slices.Contains(only, s.Name)) {
			flag := &cli.GenericFlag{
				Name:        s.Name,
				Usage:       s.Usage,
				Value:       &flagValue{setting: s},
				DefaultText: cmp.Or(s.DefaultFor(command), s.EmptyMeans[command]),
			}
			if len(only) == 0 || len(only) > maxFlagsWithoutHeadings {
				flag.Category = s.Heading()
			} else if s.ClientUsage != "" {
				flag.Usage = s.ClientUsage
			}
			all = append(all, settingFlag{flag, s})
		}
	}
	return all
}

// maxFlagsWithoutHeadings is the largest selection of settings that the help lists without headings.
const maxFlagsWithoutHeadings = 12

// ViewFlags returns the flags of the subcommands that query a running sidecar.
func ViewFlags() []cli.Flag { return slices.Concat(Flags("run", "admin"), viewOutputFlag) }

// settingFlag is the flag for a setting. It formats its own help line.
type settingFlag struct {
	*cli.GenericFlag
	setting *settings.Setting
}

// String returns the flag's help line, with a tab between the two columns.
func (f settingFlag) String() string {
	arg := f.setting.Arg
	if f.Usage == f.setting.ClientUsage {
		arg = strings.TrimSuffix(arg, "|off")
	}
	line := strings.TrimSpace("--"+f.Name+" "+arg) + "\t" + f.Usage
	if f.DefaultText != "" {
		line += " (default: " + f.DefaultText + ")"
	}
	return line
}

// flagValue collects a flag's raw text for settings.Load to parse.
type flagValue struct {
	setting *settings.Setting
	values  []string
}

// IsBoolFlag reports whether the flag may appear without a value. Package flag calls it.
func (v *flagValue) IsBoolFlag() bool { return v.setting.IsBool }

// Set records one occurrence of the flag. Unless the setting is repeatable, the last occurrence wins.
func (v *flagValue) Set(text string) error {
	if !v.setting.Repeatable {
		v.values = v.values[:0]
	}
	v.values = append(v.values, text)
	return nil
}

// String returns the collected values, joined with commas.
func (v *flagValue) String() string { return strings.Join(v.values, ",") }

// flagSource returns a Source for the flags on the command line.
func flagSource(c *Invocation) settings.Source {
	return settings.Source{
		From: func(s *settings.Setting) string { return "--" + s.Name },
		Get: func(s *settings.Setting) (string, bool) {
			v, ok := c.Generic(s.Name).(*flagValue) // a subcommand may have an unrelated flag of the same name
			if ok && v.setting == s && slices.Contains(c.LocalFlagNames(), s.Name) {
				return v.String(), true
			}
			return "", false
		},
	}
}
