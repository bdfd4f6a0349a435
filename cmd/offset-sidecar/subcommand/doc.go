// Package subcommand is the framework for subcommands: it declares them, builds their flags and help, and loads their
// settings.
//
// A subcommand is a function of an [Invocation], which provides its arguments, its configuration, the output streams
// and a context that is canceled by the first signal. The list of subcommands is in cmd/offset-sidecar/main.go.
//
// A subcommand that plans or changes something gets its JSON output from [WithResult] (result.go).
//
// Before parsing, one table translates the words of kafka-consumer-groups and rpk (habits.go).
package subcommand
