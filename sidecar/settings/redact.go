package settings

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/internal/input"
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

// RedactError returns the text of an error about the command line args, without the values of secret flags. A mistake
// in quoting or spacing makes the parser report such a value as part of a flag, or as an unexpected argument.
func RedactError(text string, args []string) string {
	afterSecretFlag := false
	for _, arg := range args {
		flag, value := cutFlag(arg)
		if strings.HasPrefix(arg, "-") {
			afterSecretFlag = isSecretFlag(flag)
		} else if afterSecretFlag {
			text = strings.ReplaceAll(text, "argument "+strconv.Quote(arg), "argument "+redacted+" after the secret")
		}
		if value != "" && isSecretFlag(flag) {
			// The parser drops or adds dashes, and cuts at the first =, which may be within the value.
			start, _, _ := strings.Cut(value, "=")
			name := strings.TrimLeft(arg[:len(flag)+1], "-")
			text = strings.NewReplacer(name+value, name+redacted, name+start, name+redacted).Replace(text)
		}
	}
	return text
}

// cutFlag splits arg at its first = or space.
func cutFlag(arg string) (flag, value string) {
	if i := strings.IndexAny(arg, "= "); i >= 0 {
		return arg[:i], arg[i+1:]
	}
	return arg, ""
}

// checkNoSecret returns an error if a secret has ended up in the value of an ordinary setting, which is printed and
// logged.
func (s *Setting) checkNoSecret(o origin) error {
	switch flag, _ := cutFlag(o.Value); {
	case s.secret:
	case isSecretFlag(flag):
		return fmt.Errorf("%s has no value: it is followed by %s", s.describe(o), flag)
	case strings.Contains(o.Value, "PRIVATE KEY-----"):
		return fmt.Errorf("%s contains a private key: save the key in a file, and pass the file's path", s.describe(o))
	}
	return nil
}

// quotedYAML matches the values that the YAML parser quotes in its errors. An unquoted secret that starts with * is
// taken for an anchor.
var quotedYAML = regexp.MustCompile("`.*`|unknown anchor '.*' referenced")

// redactYAMLError returns the text of a parser error on one line, without values from the file.
func redactYAMLError(err error) string {
	return quotedYAML.ReplaceAllStringFunc(strings.Join(strings.Fields(err.Error()), " "), func(match string) string {
		if match[0] == '`' {
			return redacted
		}
		return "unknown anchor; put a value that starts with * in quotes"
	})
}

// generatedSecret matches random bytes in hex or base64, unlike most paths.
var generatedSecret = regexp.MustCompile(`^([[:xdigit:]-]{16,}|[[:alnum:]+/]{20,}==?|[[:alnum:]+]{20,})$`)

// readSecretFile reads the file that flag names. Its error omits a path that looks like the secret itself.
func readSecretFile(flag, path string) ([]byte, error) {
	content, err := input.Settings.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) && generatedSecret.MatchString(path) {
		return nil, fmt.Errorf("%s: no such file; it takes the path of a file, not the secret itself", flag)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", flag, err)
	}
	return content, nil
}
