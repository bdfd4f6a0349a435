package tracing

import (
	"log/slog"
	"os"
	"slices"
	"strings"
)

// environment reads the OTEL_ variables that the Go SDK leaves to the application, such as the choice of exporter.
type environment struct{ log *slog.Logger }

func getenv(name string) string { return strings.TrimSpace(os.Getenv(name)) }

func (e environment) ignore(name, value, want string) {
	e.log.Warn("ignoring invalid environment variable", "variable", name, "value", value, "want", want)
}

// choices returns the elements of a comma-separated variable that are in known, and logs the others.
func (e environment) choices(name string, known ...string) (all []string) {
	for value := range strings.SplitSeq(strings.ToLower(getenv(name)), ",") {
		if value = strings.TrimSpace(value); slices.Contains(known, value) {
			all = append(all, value)
		} else if value != "" {
			e.ignore(name, value, strings.Join(known, ", "))
		}
	}
	return all
}

func (e environment) boolean(name string) bool {
	return slices.Contains(e.choices(name, "true", "false"), "true")
}
