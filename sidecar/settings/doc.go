// Package settings defines every setting in one table, [All]. The flags, the help, the environment variables, the keys
// of the --config file and docs/reference/configuration.md are all derived from it. The table is in settings.go, and
// the parsers of its values are in parse.go.
//
// [Load] builds a [Config] from a list of sources in order of precedence. It records where each value came from, so
// that an error can point there. [Config.Validate] checks constraints between settings.
package settings
