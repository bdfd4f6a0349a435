package tracing

import (
	"log/slog"
	"slices"
	"strconv"
	"strings"
)

// environment reads the standard OTEL_ variables as the OpenTelemetry specification requires: an empty variable counts
// as unset, and an invalid one is logged and ignored.
type environment struct {
	get func(name string) string
	log *slog.Logger
}

func (e environment) text(name string) string { return strings.TrimSpace(e.get(name)) }

func (e environment) ignore(name, value, want string) {
	e.log.Warn("ignoring invalid environment variable", "variable", name, "value", value, "want", want)
}

// choice returns the lower-cased value of the first variable that is set to one of known, or "" if there is none.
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

// choices returns the elements of a comma-separated variable that are in known.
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

// number returns the value of the first variable that is an integer of at least minimum, or fallback if there is none.
func (e environment) number(names []string, minimum, fallback int) int {
	for _, name := range names {
		value := e.text(name)
		if value == "" {
			continue
		}
		if n, err := strconv.Atoi(value); err == nil && n >= minimum {
			return n
		}
		e.ignore(name, value, "an integer of at least "+strconv.Itoa(minimum))
	}
	return fallback
}

// boolean reports whether the first variable that is set has the value "true".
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
