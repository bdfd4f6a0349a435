// Package audit gives the subcommands that change a group the flags --reason and --user, and has the sidecars record
// both in the group's events. A failure to record them never fails a change.
package audit
