// Package remote connects a subcommand to a sidecar's admin API ([Get], [Post]), or to a sidecar or broker over the
// Kafka protocol ([Kafka]). Its errors name the flag and address involved, and the likely fix.
package remote
