package phrase

import (
	"fmt"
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

// ShortList joins the first five names with commas, and counts those that repeat. If there are more, it appends lastSep
// (" and " or ", ") followed by "N more".
func ShortList(names []string, lastSep string) string {
	const maxNames = 5
	text, omitted := joinCounted(names, maxNames)
	if omitted > 0 {
		return fmt.Sprintf("%s%s%d more", text, lastSep, omitted)
	}
	return text
}

// List is like ShortList, but leaves out no name.
func List(names []string) string {
	text, _ := joinCounted(names, len(names))
	return text
}

// joinCounted joins up to limit different names, each once, and returns how many names it has left out.
func joinCounted(names []string, limit int) (text string, omitted int) {
	var shown []string
	counts := map[string]int{}
	for _, name := range names {
		switch {
		case counts[name] > 0:
			counts[name]++
		case len(shown) < limit:
			counts[name] = 1
			shown = append(shown, name)
		default:
			omitted++
		}
	}

	for i, name := range shown {
		if counts[name] > 1 {
			shown[i] = fmt.Sprintf("%s (%d times)", name, counts[name])
		}
	}
	return Escape(strings.Join(shown, ", ")), omitted
}

// SeeHelp says where to read more. It names a subcommand's help before a page of the manual or of the examples, because
// the binary and the image come without those.
func SeeHelp(subcommand, page string) string {
	return "see 'offset-sidecar " + subcommand + " --help' or " + page
}
