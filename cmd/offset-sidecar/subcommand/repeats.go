package subcommand

import (
	"fmt"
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

// warnOfReplacedValues prints a warning for each value of a flag that a different one replaces. words is the parsed
// command line up to its arguments.
func (c *Invocation) warnOfReplacedValues(words []string) {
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
		if isRepeated && previous != value && !isRepeatable(flag) {
			warning := fmt.Sprintf("--%s takes one value; using %q and ignoring %q", name, value, previous)
			c.Warnf("%s\n", settings.RedactError(warning, words))
		}
		values[name] = value
	}
}
