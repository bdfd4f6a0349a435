package subcommand

import (
	"fmt"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/urfave/cli/v2"
)

// Values collects the values of a flag that may be repeated. Unlike cli.StringSlice, it does not split them at commas.
type Values []string

// Set adds one occurrence of the flag.
func (v *Values) Set(text string) error {
	*v = append(*v, text)
	return nil
}

// String returns the values, separated by spaces.
func (v *Values) String() string { return strings.Join(*v, " ") }

func isRepeatable(flag cli.Flag) bool {
	switch flag := flag.(type) {
	case *cli.StringSliceFlag:
		return true
	case *cli.GenericFlag:
		_, collects := flag.Value.(*Values)
		return collects
	case settingFlag:
		return flag.setting.Repeatable
	}
	return false
}

// selectsRecords reports whether a flag of the subcommand says which records it reads, repeats or skips.
func (c *Invocation) selectsRecords(flag string) bool {
	// The --until of a pause or limit is only its end.
	endsPeriod := flag == "until" && findFlag(c.Command, "since") != nil
	return endsPeriod || slices.Contains([]string{"from", "to", "since", "offset", "group", "ranges"}, flag)
}

// checkReplacedValues looks for the values of flags that a different one replaces. That is an error if the flag selects
// records, because the user probably wants those of both values, and otherwise a warning. words is the parsed command
// line up to its arguments.
func (c *Invocation) checkReplacedValues(words []string) error {
	values := map[string]string{}
	for i := 0; i < len(words); i++ {
		typed, value, hasValue := strings.Cut(words[i], "=")
		flag := findFlag(c.Command, typed)
		switch {
		case !isFlag(typed) || flag == nil:
			continue
		case hasValue:
		case flag.TakesValue() && i+1 < len(words):
			i++
			value = words[i]
		default:
			value = "true"
		}

		name := flag.Names()[0]
		previous, isRepeated := values[name]
		values[name] = value
		if !isRepeated || previous == value || isRepeatable(flag) {
			continue
		}

		if c.selectsRecords(name) {
			problem := fmt.Sprintf("--%s takes one value, but has both %q and %q; run the command once for each", name, previous, value)
			return c.UsageError(settings.RedactError(problem, words))
		}
		warning := fmt.Sprintf("--%s takes one value; using %q and ignoring %q", name, value, previous)
		c.Warnf("%s\n", settings.RedactError(warning, words))
	}
	return nil
}
