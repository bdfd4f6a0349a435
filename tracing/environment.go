package tracing

import (
	"log/slog"
	"slices"
	"strconv"
	"strings"
)

// environment reads the standard OTEL_ variables by OpenTelemetry's specification: an empty one counts as unset, and an invalid
// one is logged and ignored, as if it were unset.
type environment struct {
	get func(name string) string
	log *slog.Logger
}

func (e environment) text(name string) string { return strings.TrimSpace(e.get(name)) }

func (e environment) ignore(name, value, want string) {
	e.log.Warn("an environment variable is not understood and is ignored", "variable", name, "value", value, "want", want)
}

// choice returns the first variable's value that is known, in lower case; "": none is.
func (e environment) choice(names []string, known ...string) string {
	for _, name := range names {
		switch value := strings.ToLower(e.text(name)); {
		case slices.Contains(known, value):
			return value
		case value != "":
			e.ignore(name, value, strings.Join(known, ", "))
		}
	}
	return ""
}

// choices returns all known values of a variable with several.
func (e environment) choices(name string, known ...string) (all []string) {
	for _, value := range strings.Split(strings.ToLower(e.get(name)), ",") {
		if value = strings.TrimSpace(value); slices.Contains(known, value) {
			all = append(all, value)
		} else if value != "" {
			e.ignore(name, value, strings.Join(known, ", "))
		}
	}
	return all
}

// number returns the first variable that is a whole number of at least least, or otherwise.
func (e environment) number(names []string, minimum, fallback int) int {
	for _, name := range names {
		value := e.text(name)
		if value == "" {
			continue
		}
		if n, err := strconv.Atoi(value); err == nil && n >= minimum {
			return n
		}
		e.ignore(name, value, "a whole number, at least "+strconv.Itoa(minimum))
	}
	return fallback
}

// boolean returns the first variable that is set. Anything but true is false.
func (e environment) boolean(names ...string) bool {
	for _, name := range names {
		if value := strings.ToLower(e.text(name)); value != "" {
			if value != "true" && value != "false" {
				e.ignore(name, value, "true, false")
			}
			return value == "true"
		}
	}
	return false
}
