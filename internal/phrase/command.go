package phrase

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// Command is a command that we suggest to the reader, as arguments. Its methods return changed copies.
type Command struct {
	Args         []string      `json:"args"`                   // the program and its arguments, without any quoting
	Placeholders []Placeholder `json:"placeholders,omitempty"` // the values that must be filled in first
}

// Placeholder stands for a value in a [Command] that only the reader knows.
type Placeholder struct {
	Name    string `json:"name"`    // as it stands in the arguments, such as <OFFSET>
	Meaning string `json:"meaning"` // what to replace it with
}

// NewPlaceholder returns a placeholder. name is one word in capitals, and meaning follows "replace <NAME> with".
func NewPlaceholder(name, meaning string) Placeholder {
	return Placeholder{Name: "<" + name + ">", Meaning: meaning}
}

// NewCommand returns a command of this program, such as NewCommand("groups", "seek").
func NewCommand(args ...string) Command {
	return Command{Args: []string{"offset-sidecar"}}.With(args...)
}

// With appends arguments.
func (c Command) With(args ...string) Command {
	c.Args = slices.Concat(c.Args, args)
	return c
}

// WithPlaceholder appends a flag whose value the reader must fill in.
func (c Command) WithPlaceholder(flag string, value Placeholder) Command {
	return c.With(flag, value.Name).Explaining(value)
}

// Explaining declares placeholders that are part of an argument, as in "orders:<PARTITION>".
func (c Command) Explaining(placeholders ...Placeholder) Command {
	c.Placeholders = slices.Concat(c.Placeholders, placeholders)
	return c
}

// ForGroups appends group ids, after "--" if any of them looks like a flag. No flag may follow.
func (c Command) ForGroups(groups ...string) Command {
	if slices.ContainsFunc(groups, func(group string) bool { return strings.HasPrefix(group, "-") }) {
		c = c.With("--")
	}
	return c.With(groups...)
}

// String returns the command as one line for a shell. Placeholders are quoted too, so that they redirect nothing.
func (c Command) String() string {
	words := make([]string, len(c.Args))
	for i, arg := range c.Args {
		words[i] = ShellQuote(arg)
	}
	return strings.Join(words, " ")
}

// Legend explains the placeholders, as in "replace <OFFSET> with the next offset". It is "" if there are none.
func (c Command) Legend() string {
	if len(c.Placeholders) == 0 {
		return ""
	}
	var parts []string
	for _, p := range c.Placeholders {
		parts = append(parts, p.Name+" with "+p.Meaning)
	}
	return "replace " + strings.Join(parts, ", and ")
}

// Inline returns the command in quotes for use within a sentence, followed by its Legend.
func (c Command) Inline() string {
	if legend := c.Legend(); legend != "" {
		return "'" + c.String() + "' (" + legend + ")"
	}
	return "'" + c.String() + "'"
}

var placeholderName = regexp.MustCompile(`<[A-Z]+>`)

// CheckFilledIn returns an error if value still has a placeholder. It is for values that cannot contain angle brackets,
// such as times, offsets and topics.
func CheckFilledIn(value string) error {
	if name := placeholderName.FindString(value); name != "" {
		return fmt.Errorf("%s is a placeholder: replace it as the text beside the suggested command says", name)
	}
	return nil
}

// GroupArgs formats group ids as the final arguments of a shell command.
func GroupArgs(groups ...string) string { return Command{}.ForGroups(groups...).String() }

// shellSafe matches the words that need no quotes. In zsh, a leading "=" expands to the path of a program.
var shellSafe = regexp.MustCompile(`^[\w@%+:,./-][\w@%+=:,./-]*$`)

// ShellQuote quotes word for a shell, if necessary.
func ShellQuote(word string) string {
	if shellSafe.MatchString(word) {
		return word
	}
	if Escape(word) != word { // bash and zsh understand escapes in $'...'
		var quoted strings.Builder
		for _, b := range []byte(word) {
			switch {
			case b < ' ' || b > '~':
				fmt.Fprintf(&quoted, `\x%02x`, b)
			case b == '\'' || b == '\\':
				quoted.Write([]byte{'\\', b})
			default:
				quoted.WriteByte(b)
			}
		}
		return "$'" + quoted.String() + "'"
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}
