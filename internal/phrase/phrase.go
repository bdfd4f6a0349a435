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

// ShortList joins the first five names with commas. If there are more, it appends lastSep (" and " or ", ")
// followed by "N more".
func ShortList(names []string, lastSep string) string {
	const maxNames = 5
	if len(names) > maxNames {
		return fmt.Sprintf("%s%s%d more", Escape(strings.Join(names[:maxNames], ", ")), lastSep, len(names)-maxNames)
	}
	return Escape(strings.Join(names, ", "))
}

// SeeHelp says where to read more. It names a subcommand's help before a page of the manual or of the examples, because
// the binary and the image come without those.
func SeeHelp(subcommand, page string) string {
	return "see 'offset-sidecar " + subcommand + " --help' or " + page
}
