package main

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/urfave/cli/v2"
)

var (
	helpHeading = regexp.MustCompile(`(?m)^   (\S.*):$`)
	helpCommand = regexp.MustCompile(`(?m)^     ([a-z-]+)  +\S`)
	helpExample = regexp.MustCompile(`(?m)^   offset-sidecar (.*)$`)
)

// topCommand returns the program's top-level command.
func topCommand() *cli.App {
	return (&subcommand.Program{Subcommands: (&launcher{}).commands}).Application()
}

// helpSection returns a section, such as COMMANDS, of what the program prints for a command line.
func helpSection(t *testing.T, line, title string) string {
	t.Helper()
	code, out, stderr := call(t, nil, strings.Fields(line)...)
	if code != exit.OK {
		t.Fatalf("%q: exit code %d: %s", line, code, stderr)
	}
	_, section, _ := strings.Cut(out, "\n"+title+":\n")
	return regexp.MustCompile(`(?m)^[A-Z]+:$`).Split(section, 2)[0]
}

// captures returns the first group of each match.
func captures(pattern *regexp.Regexp, text string) (all []string) {
	for _, match := range pattern.FindAllStringSubmatch(text, -1) {
		all = append(all, match[1])
	}
	return all
}

func TestHelpGroupsCommandsByTask(t *testing.T) {
	for _, line := range []string{"", "help", "--help"} {
		section := helpSection(t, line, "COMMANDS")
		names := captures(helpCommand, section)
		if len(names) != len(topCommand().Commands) || names[0] != "dev" || names[len(names)-1] != "worker" {
			t.Fatalf("%q: want every command, from dev to worker, got %q in:\n%s", line, names, section)
		}

		headings := captures(helpHeading, section)
		distinct := slices.Compact(slices.Sorted(slices.Values(headings)))
		if len(headings) < 4 || len(distinct) != len(headings) || !strings.HasPrefix(section, "   "+headings[0]) {
			t.Errorf("%q: want each command under one of several headings:\n%s", line, section)
		}
	}
}

func TestHelpStartsWithTheDemo(t *testing.T) {
	_, out, _ := call(t, nil, "--help")
	beforeCommands, _, _ := strings.Cut(out, "COMMANDS:")
	_, section, _ := strings.Cut(beforeCommands, "EXAMPLES:")
	if examples := captures(helpExample, section); len(examples) == 0 || examples[0] != "dev --demo" {
		t.Errorf("want 'dev --demo' as the first example, above the commands:\n%s", out)
	}
}

func TestMainCommandsShowAnExample(t *testing.T) {
	for _, path := range []string{
		"dev", "run", "manifest", "doctor", "adopt", "handover", "recover", "backfill", "groups", "groups list",
		"groups explain", "groups peek", "groups undo", "groups seek", "groups pause", "groups range", "groups import",
	} {
		examples := captures(helpExample, helpSection(t, path+" --help", "EXAMPLES"))
		isOfCommand := func(example string) bool { return strings.HasPrefix(example+" ", path+" ") }
		if !slices.ContainsFunc(examples, isOfCommand) {
			t.Errorf("'%s --help' has no example of that command, only %q", path, examples)
		}
	}
}

func TestExamplesUseExistingCommandsAndFlags(t *testing.T) {
	leaves := leafCommands("", topCommand().Commands)
	examples := captures(helpExample, helpSection(t, "--help", "EXAMPLES"))
	examples = append(examples, captures(helpExample, helpSection(t, "groups --help", "EXAMPLES"))...)
	for _, leaf := range leaves {
		examples = append(examples, captures(helpExample, helpSection(t, leaf.path+" --help", "EXAMPLES"))...)
	}
	if len(examples) < 20 {
		t.Errorf("found only %d examples", len(examples))
	}

	for _, example := range examples {
		i := slices.IndexFunc(leaves, func(c commandDoc) bool { return strings.HasPrefix(example+" ", c.path+" ") })
		if i < 0 {
			t.Errorf("%q has no known command", example)
			continue
		}

		ownWords, _, _ := strings.Cut(example, " -- ")
		for word := range strings.FieldsSeq(ownWords) {
			name, isFlag := strings.CutPrefix(word, "--")
			hasName := func(f cli.Flag) bool { return slices.Contains(f.Names(), name) }
			if isFlag && !slices.ContainsFunc(leaves[i].Flags, hasName) {
				t.Errorf("%q has the unknown flag %s", example, word)
			}
		}
	}
}

// Messages send people to these commands' help, because the binary and the image come without the manual.
func TestHelpHasTheAdviceOfTheGuides(t *testing.T) {
	for path, advice := range map[string][]string{
		"backfill":      {"after a newer one", "KAFKA_BOOTSTRAP_SERVERS", "The group moves last"},
		"manifest":      {"--upstream-config", "AlterGroup"},
		"groups import": {"MirrorMaker", "groups seek --to TIME"},
	} {
		description := strings.Join(strings.Fields(helpSection(t, path+" --help", "DESCRIPTION")), " ")
		for _, want := range advice {
			if !strings.Contains(description, want) {
				t.Errorf("'%s --help' does not mention %q: %s", path, want, description)
			}
		}
	}
}

// Other users of the machine can read a flag's value with ps.
func TestHelpPromotesTheTokenFileOverTheToken(t *testing.T) {
	common, rest, _ := strings.Cut(helpSection(t, "run --help", "OPTIONS"), "\n\n")
	if !strings.Contains(common, "--join-token-file FILE") || strings.Contains(common, "--join-token ") {
		t.Errorf("want only --join-token-file among the common flags:\n%s", common)
	}
	if !regexp.MustCompile(`--join-token TEXT .*\bps\b`).MatchString(rest) {
		t.Errorf("want --join-token with its drawback further down:\n%s", rest)
	}
}
