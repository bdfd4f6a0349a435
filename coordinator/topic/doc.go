// Package topic serves the compacted log to clients as __consumer_offsets, hiding the upstream topic of that name.
//
// Upstream brokers are advertised as its partition leaders, so one request may name both this topic and upstream ones.
// [Topic.Split] divides such a request, [Topic.Answer] serves the local part, and [Topic.Join] merges the two
// responses. rows.go has one row for each API that names topics. Fetch and Metadata responses are too large to decode,
// so the proxy merges them as bytes (package wire).
//
// # Which sidecar responds
//
// An offset refers to the same record on every replica, but a follower learns of a commit up to 100 ms late. A sidecar
// therefore reads its own replica as long as that has records for the reader. It asks the active sidecar when it must
// wait for new records or report end offsets, and falls back to its own replica if that fails. Only the active sidecar
// reports an offset as out of range.
//
// # The head cache
//
// While the topic has readers, each new record is encoded once, cached, and shared by all of them (head.go). Readers
// that are further behind take turns reading the store. Without readers, the topic adds no cost to a commit.
//
// # Limits
//
// Fetches share a memory budget, so responses shrink as the number of readers grows. Fetch sessions are never created.
// The leader epoch is always 0, because an offset is never reused under the same topic ID.
//
// All methods are safe for concurrent use. The package starts no goroutines other than the head cache's timers.
package topic
