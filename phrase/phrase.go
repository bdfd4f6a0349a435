package phrase

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// Quantity is a number of things: 1 group, 2 groups.
func Quantity(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}

// Partition is what Kafka calls a partition: orders-2.
func Partition(topic string, partition int32) string {
	return fmt.Sprintf("%s-%d", Escape(topic), partition)
}

// Group gives a group's name for a sentence, or a table whose cells may not be empty.
func Group(name string) string {
	if name == "" {
		return `""`
	}
	return Escape(name)
}

// Some names the first few of many, and how many more there are, after " and " or a comma.
func Some(names []string, before string) string {
	const maxNames = 5
	if len(names) > maxNames {
		return fmt.Sprintf("%s%s%d more", Escape(strings.Join(names[:maxNames], ", ")), before, len(names)-maxNames)
	}
	return Escape(strings.Join(names, ", "))
}

// LastWords are the names of groups as a command ends with them: one like a flag has to stand behind a "--".
func LastWords(groups ...string) string {
	text := ""
	if slices.ContainsFunc(groups, func(group string) bool { return strings.HasPrefix(group, "-") }) {
		text = "-- "
	}
	for i, group := range groups {
		if i > 0 {
			text += " "
		}
		text += Quoted(group)
	}
	return text
}

var shellSafe = regexp.MustCompile(`^[\w@%+=:,./-]+$`)

// Quoted is a word as a shell takes it.
func Quoted(word string) string {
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
