// Package remote connects a subcommand to a sidecar's admin API ([Get], [Post]), or to a sidecar or broker over the
// Kafka protocol ([Kafka]). Its errors name the flag and address involved, and the likely fix.
//
// A bad broker fails only the requests that need it. What any broker can serve goes to a seed that has responded
// (seeds.go), and the rest to a group's coordinator (coordinator.go) or a partition's leader (topics.go). A listing of
// groups says what it may be missing (listing.go), and many groups are read in batches (batch.go).
//
// It also has what several subcommands share: --check (check.go), and the flags that suggested commands repeat
// (suggest.go).
package remote
