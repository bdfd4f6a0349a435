// Package groups implements the 'groups' subcommands (commands.go), which inspect groups and change their offsets.
//
// Each needs only one of --admin and --bootstrap, and never mixes two clusters (address.go). Its reports come from
// either port of a sidecar (view.go), or from ordinary Kafka requests (brokerreport.go), to which package observe can
// add a status (watch.go). An undo takes each offset from the sidecars' history or from Kafka's (undoplan.go),
// and refuses a time that neither covers (undogaps.go).
//
// A change is a dry run unless --execute is set. If one group or partition fails, it is reported and the others are
// still processed (skipped.go).
//
// The sidecars themselves change a group whose members run. The subcommand sends them a command (control.go) for a seek
// (live.go) or a pause (pause.go), and reports whether the members follow it (follow.go).
package groups
