package settings

import (
	"slices"
	"strings"
)

// Setting is one configurable value. It is set with the flag --name, the variable OFFSET_SIDECAR_NAME or the file key
// name.
type Setting struct {
	Name            string
	Default         string
	CommandDefaults map[string]string // overrides Default, by subcommand
	excludedFrom    []string          // subcommands that do not accept it
	Repeatable      bool              // repeated flags are joined with commas
	IsBool          bool              // the flag alone means true
	// secret hides the value in all output.
	secret      bool
	Arg         string // placeholder in the help
	Usage       string
	Common      bool              // listed first in the help
	ClientUsage string            // replaces Usage in subcommands that query a running sidecar
	EmptyMeans  map[string]string // describes an empty default, by subcommand
	set         func(c *Config, value string) error
}

// AppliesTo reports whether a subcommand accepts the setting.
func (s *Setting) AppliesTo(command string) bool { return !slices.Contains(s.excludedFrom, command) }

// Env returns the name of the setting's environment variable.
func (s *Setting) Env() string {
	return "OFFSET_SIDECAR_" + strings.ToUpper(strings.ReplaceAll(s.Name, "-", "_"))
}

// DefaultFor returns the setting's default in a subcommand.
func (s *Setting) DefaultFor(command string) string {
	if v, ok := s.CommandDefaults[command]; ok {
		return v
	}
	return s.Default
}

// Heading returns the help section of the setting, or "" for a common setting.
func (s *Setting) Heading() (title string) {
	if s.Common {
		return ""
	}
	next := 0
	for i := range All {
		if next < len(Sections) && All[i].Name == Sections[next].First {
			title = Sections[next].Title
			next++
		}
		if &All[i] == s {
			return title
		}
	}
	return ""
}

// DefaultOf returns the default value of the named setting.
func DefaultOf(name string) string {
	return All[slices.IndexFunc(All, func(s Setting) bool { return s.Name == name })].Default
}
