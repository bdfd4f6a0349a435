// Package ctl implements the operator subcommands, which inspect a running sidecar, change groups and recover a
// cluster.
//
// They never share a process with the sidecar. They use its admin API at --admin (adminclient.go), the Kafka protocol
// at --bootstrap, which may also be a plain broker (kafkaclient.go), or the data directory of a stopped sidecar
// (recover.go).
//
// A 'groups' subcommand needs only one of the two addresses, and never mixes two clusters (address.go). Its reports come
// from either port of a sidecar (view.go), or from ordinary Kafka requests (brokerreport.go). An undo takes its offsets
// from the sidecars' history or from Kafka's, never from both (undoplan.go).
//
// A subcommand that changes groups or data is a dry run unless --execute is set. If one group or partition fails, it is
// reported and the others are still processed (skipped.go).
//
// The sidecars themselves change a group whose members run. The subcommand sends them a command (control.go) for a seek
// (live.go) or a pause (pause.go), and reports whether the members follow it (follow.go).
//
// Offsets can be read from the files of many tools (positions.go, table.go). Ambiguous input is rejected, because a
// wrong offset skips records.
package ctl
