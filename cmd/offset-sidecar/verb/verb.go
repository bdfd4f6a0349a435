package verb

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/phrase"
	"github.com/urfave/cli/v2"
)

// Line is what a verb was called with.
type Line struct {
	*cli.Context
	*Program
	Args   []string
	Behind bool // they stand behind a "--"
}

// CommandPath is the program's name and the verb's.
func (c *Line) CommandPath() string { return c.Command.HelpName }

// Verb makes a command. What follows the name in use are its arguments; without any it takes none.
func (p *Program) Verb(use, short string, do func(*Line) error, flags ...[]cli.Flag) *cli.Command {
	name, arguments, _ := strings.Cut(use, " ")
	return &cli.Command{
		Name: name, Usage: short, ArgsUsage: arguments, HideHelpCommand: true, OnUsageError: misused, Flags: sorted(slices.Concat(flags...)), CustomHelpTemplate: verbHelp,
		Action: func(ctx *cli.Context) error {
			c := &Line{Context: ctx, Program: p, Args: ctx.Args().Slice()}
			c.Behind = p.args[len(p.args)-len(c.Args)-1] == "--" // the parser takes it away
			if len(c.Args) > 0 && arguments == "" {
				hint := ""
				if slices.Contains(flagNames(ctx.Command), "group") {
					hint = ": did you mean --group " + phrase.Quoted(c.Args[0]) + "?"
				}
				return exit.Misuse(fmt.Errorf("unexpected argument %q%s (see '%s --help')", c.Args[0], hint, c.CommandPath()))
			}
			if !c.Behind && !strings.HasPrefix(arguments, "[--") {
				if first := slices.IndexFunc(c.Args, func(arg string) bool { return len(arg) > 1 && arg[0] == '-' }); first > 0 {
					return p.flagsFirst(c, first)
				}
			}
			c.Args = slices.Concat(p.ahead, c.Args)
			if err := p.checkZone(name); err != nil {
				return err
			}
			return do(c)
		},
	}
}

// flagsFirst runs a verb whose flags follow its arguments: the parser stops at the first argument. So those are set aside.
func (p *Program) flagsFirst(c *Line, first int) error {
	again := *p
	again.ahead = slices.Concat(p.ahead, c.Args[:first])
	again.args = slices.Concat(p.args[:len(p.args)-len(c.Args)], c.Args[first:])
	return again.Application().RunContext(c.Context.Context, again.args)
}

// Family makes a command that only has others.
func Family(name, short string, verbs ...*cli.Command) *cli.Command {
	return &cli.Command{Name: name, Usage: short, HideHelpCommand: true, OnUsageError: misused, Subcommands: verbs}
}

func (p *Program) unknownVerb(c *cli.Context) error {
	path, typed := cmp.Or(c.Command.HelpName, c.App.Name), c.Args().First()
	switch typed {
	case "":
		return cli.ShowSubcommandHelp(c)
	case "help": // of a family; the program has a verb for it
		return p.showHelp(c.Context, append(strings.Fields(path)[1:], c.Args().Tail()...))
	}
	var known []string
	for _, v := range c.Command.Subcommands {
		known = append(known, v.Name)
		for _, sub := range v.Subcommands {
			known = append(known, v.Name+" "+sub.Name)
		}
	}
	return exit.Misuse(fmt.Errorf("unknown command %q%s (see '%s --help')", typed, phrase.Meant(typed, known, "'"+path+" ", "'"), path))
}

// Help is the verb: what --help shows.
func Help(c *Line) error { return c.showHelp(c.Context.Context, c.Args) }

func (p *Program) showHelp(ctx context.Context, command []string) error {
	again := *p
	again.ahead, again.args = nil, slices.Concat(p.args[:1], command, []string{"--help"})
	return again.Application().RunContext(ctx, again.args)
}

// misused makes one sentence of a wrong flag, instead of a page of help that hides it.
func misused(c *cli.Context, err error, _ bool) error {
	text := err.Error()
	if name, ok := strings.CutPrefix(text, "flag provided but not defined: -"); ok {
		name = strings.TrimLeft(name, "-")
		known := phrase.Meant(name, flagNames(c.Command), "--", "")
		if text = "unknown flag --" + name + known; known == "" && strings.HasPrefix(c.Command.ArgsUsage, "GROUP") {
			text += "; a group whose name begins with - stands behind a --, after all flags"
		}
		if i := slices.IndexFunc(settings.All, func(s settings.Setting) bool { return s.Name == name }); i >= 0 && c.Command.HelpName == c.App.Name {
			text = fmt.Sprintf("--%s needs a command before it, as in '%s run --%s %s'", name, c.App.Name, name, settings.All[i].Arg)
		}
	} else if name, ok := strings.CutPrefix(text, "flag needs an argument: -"); ok {
		text = "--" + name + " needs a value"
	}
	text = strings.Replace(text, " for flag -", " for flag --", 1)
	return exit.Misuse(fmt.Errorf("%s (see '%s --help')", text, c.Command.HelpName))
}

func flagNames(c *cli.Command) (names []string) {
	for _, flag := range c.Flags {
		names = append(names, flag.Names()[0])
	}
	return names
}

// Flags makes the command line's form of the settings that a verb has, or of some of them.
func Flags(verb string, only ...string) []cli.Flag {
	all := []cli.Flag{&cli.StringFlag{Name: "config", Usage: "read settings from this YAML `FILE`, whose keys are the flag names"}}
	for i := range settings.All {
		s := &settings.All[i]
		if s.In(verb) && (len(only) == 0 || slices.Contains(only, s.Name)) {
			flag := &cli.GenericFlag{Name: s.Name, Usage: s.Usage, Value: &flagValue{setting: s}, DefaultText: cmp.Or(s.DefaultFor(verb), s.Empty[verb])}
			if len(only) == 0 || len(only) > manyFlags {
				flag.Category = s.Heading()
			} else if s.Asked != "" {
				flag.Usage = s.Asked
			}
			all = append(all, settingFlag{flag, s})
		}
	}
	return all
}

// manyFlags is from how many on a verb's help has headings.
const manyFlags = 12

// ViewFlags are those of the verbs that ask a running sidecar.
func ViewFlags() []cli.Flag { return slices.Concat(Flags("run", "admin"), viewOutputFlag) }

// settingFlag is a flag with a help line of our own.
type settingFlag struct {
	*cli.GenericFlag
	setting *settings.Setting
}

// String is the flag's line in the help: its two columns have a tab between them.
func (f settingFlag) String() string {
	arg := f.setting.Arg
	if f.Usage == f.setting.Asked {
		arg = strings.TrimSuffix(arg, "|off")
	}
	line := strings.TrimSpace("--"+f.Name+" "+arg) + "\t" + f.Usage
	if f.DefaultText != "" {
		line += " (default: " + f.DefaultText + ")"
	}
	return line
}

// flagValue takes a flag's text as it was written; settings.Load reads it.
type flagValue struct {
	setting *settings.Setting
	values  []string
}

// IsBoolFlag lets a flag stand without a value, for true (package flag).
func (v *flagValue) IsBoolFlag() bool { return v.setting.Flag }

// Set takes one occurrence of the flag. Of one that is no list the last holds.
func (v *flagValue) Set(text string) error {
	if !v.setting.List {
		v.values = v.values[:0]
	}
	v.values = append(v.values, text)
	return nil
}

// String gives the text as one value.
func (v *flagValue) String() string { return strings.Join(v.values, ",") }

// flagSource reads what the command line set.
func flagSource(c *Line) settings.Source {
	return settings.Source{
		From: func(s *settings.Setting) string { return "--" + s.Name },
		Get: func(s *settings.Setting) (string, bool) {
			v, ok := c.Generic(s.Name).(*flagValue) // a verb may have another flag of that name
			if ok && v.setting == s && slices.Contains(c.LocalFlagNames(), s.Name) {
				return v.String(), true
			}
			return "", false
		},
	}
}
