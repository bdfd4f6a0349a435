package phrase

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// Quantity formats a count with a noun: "1 group", "2 groups".
func Quantity(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// Partition formats a topic partition as Kafka does: "orders-2".
func Partition(topic string, partition int32) string {
	return fmt.Sprintf("%s-%d", Escape(topic), partition)
}

// Group formats a group id for display. It escapes the id, and shows an empty one as "" in quotes.
func Group(name string) string {
	if name == "" {
		return `""`
	}
	return Escape(name)
}

// ShortList joins the first five names with commas. If there are more, it appends lastSep (" and " or ", ")
// followed by "N more".
func ShortList(names []string, lastSep string) string {
	const maxNames = 5
	if len(names) > maxNames {
		return fmt.Sprintf("%s%s%d more", Escape(strings.Join(names[:maxNames], ", ")), lastSep, len(names)-maxNames)
	}
	return Escape(strings.Join(names, ", "))
}

// GroupArgs formats group ids as the final arguments of a shell command. It puts "--" first if any id looks like a
// flag.
func GroupArgs(groups ...string) string {
	text := ""
	if slices.ContainsFunc(groups, func(group string) bool { return strings.HasPrefix(group, "-") }) {
		text = "-- "
	}
	for i, group := range groups {
		if i > 0 {
			text += " "
		}
		text += ShellQuote(group)
	}
	return text
}

var shellSafe = regexp.MustCompile(`^[\w@%+=:,./-]+$`)

// SeeHelp says where to read more. It names a subcommand's help before a page of the manual or of the examples, because
// the binary and the image come without those.
func SeeHelp(subcommand, page string) string {
	return "see 'offset-sidecar " + subcommand + " --help' or " + page
}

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
