package settings

import (
	"slices"
	"strings"
)

// redacted replaces a secret value in output.
const redacted = "(not shown)"

// RedactArgs returns a copy of a command line without the values of secret flags. It also hides the arguments of the
// command after "--", because we cannot know which of them are secret.
func RedactArgs(args []string) []string {
	safe := slices.Clone(args)
	dashes := slices.Index(args, "--")
	for i, arg := range args {
		flag, _, hasValue := strings.Cut(arg, "=")
		switch {
		case i > 0 && isSecretFlag(args[i-1]), dashes >= 0 && i > dashes+1:
			safe[i] = redacted
		case hasValue && isSecretFlag(flag):
			safe[i] = flag + "=" + redacted
		}
	}
	return safe
}

// isSecretFlag reports whether arg names a secret setting. The parser accepts one dash as well as two.
func isSecretFlag(arg string) bool {
	name := strings.TrimLeft(arg, "-")
	return name != arg && slices.ContainsFunc(All, func(s Setting) bool { return s.secret && s.Name == name })
}
