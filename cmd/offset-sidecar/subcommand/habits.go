package subcommand

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/urfave/cli/v2"
)

// habit is our equivalent of a word of kafka-consumer-groups or rpk.
type habit struct {
	command  string // the 'groups' subcommand that it implies, if any
	ours     string // the words that replace it, where VALUE stands for its value
	accepted bool   // it is replaced silently; otherwise our command is only printed

	convertTime func(string) string // rewrites VALUE, if it is a time, so that it means the same to us
}

// habits is keyed by the word, followed by VALUE if it takes one, or by one particular value.
var habits = map[string]habit{
	"--bootstrap-server VALUE":  {ours: "--bootstrap VALUE", accepted: true},
	"--bootstrap-servers VALUE": {ours: "--bootstrap VALUE", accepted: true},
	"--brokers VALUE":           {ours: "--bootstrap VALUE", accepted: true},
	"--group VALUE":             {ours: "VALUE", accepted: true},
	"--dry-run":                 {accepted: true},
	"--to start":                {ours: "--to earliest", accepted: true},
	"--to end":                  {ours: "--to latest", accepted: true},

	"group":               {},
	"--members":           {},
	"--offsets":           {},
	"--topics VALUE":      {ours: "--topic VALUE"},
	"-X VALUE":            {ours: "--bootstrap HOST:PORT"},
	"--list":              {command: "list"},
	"--all-groups":        {command: "list"},
	"--describe":          {command: "describe"},
	"lag":                 {command: "describe"},
	"--delete":            {command: "delete"},
	"rewind":              {command: "undo"},
	"rollback":            {command: "undo"},
	"--to-datetime VALUE": {command: "seek", ours: "--to VALUE", convertTime: assumeUTC},
	"--by-duration VALUE": {command: "seek", ours: "--to VALUE", convertTime: fromISODuration},
	"reset":               {command: "seek"},
	"reset-offsets":       {command: "seek"},
	"--reset-offsets":     {command: "seek"},
	"--to-earliest":       {command: "seek", ours: "--to earliest"},
	"--to-latest":         {command: "seek", ours: "--to latest"},
	"--to-offset VALUE":   {command: "seek", ours: "--to VALUE"},
	"--shift-by VALUE":    {command: "seek", ours: "--to +VALUE"},
	"--from-file VALUE":   {command: "import", ours: "VALUE"},
	"--to-file VALUE":     {command: "import", ours: "VALUE"},
}

// splitTime matches a flag with a time that was pasted from a table without quotes, so that the shell has split it.
var splitTime = regexp.MustCompile(`^--(to|since|until) \d{4}-\d\d-\d\d \d\d:\d\d[\d:.Z+-]*$`)

var (
	zonelessTime = regexp.MustCompile(`^\d{4}-\d\d-\d\dT[\d:.]+$`)
	isoDuration  = regexp.MustCompile(`(?i)^P(?:(\d+)D)?(?:T((?:[\d.]+[HMS])+))?$`)
)

// assumeUTC adds the zone in which Kafka's tool reads a time without one. We would read it as local time.
func assumeUTC(text string) string {
	if zonelessTime.MatchString(text) {
		return text + "Z"
	}
	return text
}

// fromISODuration rewrites a duration such as P1DT30M as 24h30m0s.
func fromISODuration(text string) string {
	parts := isoDuration.FindStringSubmatch(text)
	if parts == nil {
		return text
	}
	days, _ := strconv.Atoi(parts[1])
	rest, _ := time.ParseDuration(strings.ToLower(parts[2]))
	return (time.Duration(days)*24*time.Hour + rest).String()
}

// translation is a command line in our words.
type translation struct {
	groups       *cli.Command
	command      *cli.Command // nil until a word names or implies one
	flags, args  []string
	used         []string // the habits
	rejected     string   // the first one that is not accepted
	targetChosen bool     // by a habit such as --from-file, which outweighs --reset-offsets
	hasTime      bool     // whether the target is a time, which 'undo' takes too
}

// translateHabits replaces the accepted habits in a command line. For the others, the error has our command.
func translateHabits(app *cli.App, line []string) ([]string, error) {
	t := translation{groups: app.Command("groups")}
	if len(line) < 2 || t.groups == nil {
		return line, nil
	}

	prefix := []string{line[0], "groups"}
	words := line[1:]
	if first := app.Command(words[0]); first == t.groups {
		words = words[1:]
	} else if first != nil && (first.Name == "adopt" || first.Name == "handover") {
		prefix = line[:1]
		words = words[1:]
		t.command = first
	} else if first != nil {
		return line, nil
	}

	for len(words) > 0 {
		words = t.next(words)
	}

	switch {
	case len(t.used) == 0 || t.command == nil:
		return line, nil
	case slices.Contains(t.used, "--dry-run") && slices.ContainsFunc(t.flags, isExecute):
		return nil, exit.UsageError(errors.New("--dry-run contradicts --execute; remove one of them"))
	case t.rejected != "":
		return nil, exit.UsageError(t.suggestion())
	case slices.Contains(t.used, "--dry-run") && t.command.Name == "handover" && len(t.args) == 0:
		return line, nil // that form acts without --execute, so the flag must stay an error
	case slices.Contains(t.flags, "--help") || slices.Contains(t.flags, "-h"):
		t.args = nil
	case len(t.args) > 0:
		t.flags = append(t.flags, "--")
	}
	return slices.Concat(prefix, []string{t.command.Name}, t.flags, t.args), nil
}

func isExecute(word string) bool {
	return isFlag(word) && strings.HasPrefix(strings.TrimLeft(word, "-"), "execute")
}

func findFlag(c *cli.Command, name string) cli.DocGenerationFlag {
	for _, f := range c.Flags {
		if slices.Contains(f.Names(), strings.TrimLeft(name, "-")) {
			return f.(cli.DocGenerationFlag)
		}
	}
	return nil
}

// next translates the first word and its value, and returns the rest.
func (t *translation) next(words []string) []string {
	word, rest := words[0], words[1:]
	h, isHabit := habits[word]
	switch {
	case word == "--":
		t.args = append(t.args, rest...)
		return nil
	case isFlag(word):
		return t.nextFlag(word, rest)
	case t.command == nil && isHabit:
		t.apply(word, h, "")
	case t.command == nil && len(t.args) == 0 && t.groups.Command(word) != nil:
		t.command = t.groups.Command(word)
	default:
		t.args = append(t.args, word)
	}
	return rest
}

func (t *translation) nextFlag(word string, rest []string) []string {
	name, value, hasValue := strings.Cut(word, "=")
	typed := []string{word}
	own := findFlag(cmp.Or(t.command, t.groups.Command("undo")), name)
	withValue, takesValue := habits[name+" VALUE"]

	needsValue := takesValue || (own != nil && own.TakesValue())
	if needsValue && !hasValue {
		if len(rest) == 0 { // the parser reports it, unless an argument follows
			t.flags = append(t.flags, word)
			t.args = nil
			return nil
		}
		value = rest[0]
		typed = append(typed, rest[0])
		rest = rest[1:]
	}

	if len(rest) > 0 && splitTime.MatchString(name+" "+value+" "+rest[0]) {
		t.apply(name, habit{ours: name + " VALUE", accepted: true}, value+" "+rest[0])
		return rest[1:]
	}
	if takesValue && own == nil {
		t.apply(name, withValue, value)
	} else if h, ok := habits[strings.TrimSpace(name+" "+value)]; ok && !takesValue {
		t.apply(name, h, value)
	} else {
		t.flags = append(t.flags, typed...)
	}
	return rest
}

func (t *translation) apply(word string, h habit, value string) {
	t.used = append(t.used, word)
	if !h.accepted {
		t.rejected = cmp.Or(t.rejected, word)
	}
	if h.convertTime != nil {
		value = h.convertTime(value)
		t.hasTime = true
	}
	staysUndo := h.convertTime != nil && t.command == t.groups.Command("undo")
	if h.command != "" && !t.targetChosen && !staysUndo {
		t.command = t.groups.Command(h.command)
		t.targetChosen = value != ""
	}

	switch flag, pattern, _ := strings.Cut(h.ours, " "); {
	case h.ours == "VALUE" && h.command == "import":
		t.args = slices.Insert(t.args, 0, value)
	case h.ours == "VALUE":
		t.args = append(t.args, value)
	case pattern == "+VALUE" && strings.ContainsAny(value, "+-"):
		t.flags = append(t.flags, flag, value)
	case flag != "":
		t.flags = append(t.flags, flag, strings.Replace(pattern, "VALUE", value, 1))
	}
}

// suggestion returns the error that shows our command, with placeholders for what it still needs.
func (t *translation) suggestion() error {
	require := func(flag, placeholder string) {
		if !slices.ContainsFunc(t.flags, func(f string) bool { return f == flag || strings.HasPrefix(f, flag+"=") }) {
			t.flags = append(t.flags, flag, placeholder)
		}
	}
	switch name := t.command.Name; {
	case name == "describe" && len(t.args) == 0 && (t.rejected == "lag" || slices.Contains(t.used, "--all-groups")):
		t.command = t.groups.Command("list")
	case name == "import" && len(t.args) == 2:
		t.flags, t.args = append(t.flags, "--group", t.args[1]), t.args[:1]
	case name == "undo":
		require("--to", "TIME")
	case name == "seek":
		if !slices.Contains(t.flags, "--all-topics") {
			require("--topic", "TOPIC")
		}
		require("--to", "OFFSET")
	}
	if len(t.args) == 0 && t.command.ArgsUsage == "GROUP" {
		t.args = []string{"GROUP"}
	}
	path, unknown := "offset-sidecar "+t.command.Name, fmt.Sprintf("command %q", t.rejected)
	if slices.Contains(t.groups.Subcommands, t.command) {
		path = "offset-sidecar groups " + t.command.Name
	}
	if isFlag(t.rejected) {
		unknown = "flag " + t.rejected
	}
	ours := phrase.Command{Args: strings.Fields(path)}.With(t.flags...).ForGroups(t.args...)
	err := fmt.Errorf("unknown %s: did you mean '%s'? (see '%s --help')", unknown, ours, path)
	if t.hasTime && t.command.Name == "seek" {
		return fmt.Errorf("%w\nThat goes by the records' timestamps, as Kafka's tool does. "+
			"To restore the offsets that the group had at that time, write undo instead of seek", err)
	}
	return err
}
