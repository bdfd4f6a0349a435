// Package status defines the JSON responses of /status and /members, and their text form in the subcommands of the same
// names. Package daemon produces the values and the subcommands consume them.
package status
