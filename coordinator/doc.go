// Package coordinator runs the state machine of package group as a consumer group coordinator. It owns the clock,
// orders requests, batches records into raft entries, and parks replies until their records are replicated.
//
// # The event loop
//
// Only one goroutine, [Coordinator.Run], touches group.State. It receives requests, log events, read barrier results
// and topic lookups. It never blocks: the next entry is offered to the appender in the same select, and Request.Done
// must not block. Other goroutines reach the state through the loop (access.go). Requests that cover many groups are
// served a few groups at a time, so that reports never delay a commit (turns.go).
//
// # Activations
//
// An activation is one raft term (activation.go). A Step applies its records immediately, and only its reply waits.
// Every reply waits until all records produced before it are replicated. A reply that acknowledges records also waits
// until every in-sync replica has stored them. A reply that reports group state without writing waits for a read
// barrier that started after the request arrived; for a successful heartbeat, the barrier may be up to one election
// timeout older.
//
// When an activation ends, unreplicated records are undone in reverse order and soft state is dropped. Every unanswered
// request fails with [ErrInactive], and the caller resubmits it, in session order, to the next active sidecar. This
// includes requests that were only waiting for in-sync replicas: their records remain, and the next activation responds
// from the session's record. An activation is never resumed within the same term (Leadership.Resign).
//
// # Panics
//
// Run recovers every panic of the event loop, and the goroutines of the router and the mirror pass theirs to it. The
// request being served fails with UNKNOWN_SERVER_ERROR, the activation ends and the state is discarded (restart.go).
// The next activation first loads the state from the store. If that panics too, it resigns from its term, with backoff.
// A panic in a goroutine that serves a report, a --start lookup, the lag poller or the offsets topic fails only that
// work. Every goroutine that does more than pass on a result must use package panics.
//
// # Admission
//
// The table in package api says how each request type is served, and admission.go decides whether a request runs now.
// It may wait for topic metadata (topiclookup.go), for the log (backlog.go) or for the upstream cluster. The later
// requests of its session wait behind it (package queue).
//
// While the disk is full, requests that may write get a retriable error, timers are frozen, and other requests are
// served. While too many records are unreplicated, writes wait for up to the commit timeout. New groups and offsets are
// rejected once the state has used its share of memory.
//
// # The upstream coordinator
//
// The event loop also drives an ownership.Machine, which decides whether the sidecars or the upstream cluster own each
// group (ownershiploop.go). Package router asks it about every request, and relays, rejects or parks those that are not
// served locally. Package mirror carries out its actions, such as imports, claims and offset writes, on other
// goroutines. Groups without an offset can get an initial position from --start (startrules.go).
// Paused partitions can also get the start of their log (pausedstarts.go).
//
// # Reports and lag
//
// Package report describes groups and suggests fixes. The event loop records rebalances and rejected clients for it,
// and answers report requests (reportloop.go). Package lag computes each group's lag and status in the background
// (lagloop.go). Neither imports this package, and their state is not replicated.
//
// Connections and framing belong to package proxy, leader election to replicate, and serving the log as
// __consumer_offsets to coordinator/topic.
package coordinator
