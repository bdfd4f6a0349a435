// Package coordinator makes the pure rules of coordinator/group a running group coordinator: it owns the clock, the order of
// requests, the batching of records into entries, and the replies that wait for them to be replicated.
//
// One goroutine, [Coordinator.Run], alone touches group.State. It takes requests, events of the log, finished read fences and
// refreshed topics, and never blocks: it offers the appender its next entry in the same select, and Request.Done must not block.
//
// An activation is one term of raft (activation.go). Steps apply their records at once; only replies wait. Each waits until the
// entry with the last record stepped before it is replicated. A reply that acknowledges records also waits until every in-sync
// replica has stored them. One that reports group state without having appended waits for a read fence that began after the
// request came; for a successful heartbeat, the fence may have begun an election time-out earlier.
//
// An activation that ends, for whatever reason, is undone: the previous record of each key in flight is applied in reverse, soft
// state is dropped, and every unanswered request is given back with [ErrInactive], to be sent again in its session's order to the
// next active sidecar. That includes requests that only wait for copies: their records stand, and the next activation answers
// from the session's record. An activation that ends while raft still leads is never resumed in that term (Leadership.Resign).
//
// While there is no room on disk (Leadership.Full), requests that may yield records (group.State.MayWrite) are refused at once
// with an error that clients retry. Timers stand still, and other requests are answered.
//
// While too many records wait for the log, requests that may yield more wait too, and are refused after the commit time-out. New
// groups and offsets are refused once they have used their share of the memory (backlog.go).
//
// A request's row in coordinator/api says how it is served. Whether it is executed now is decided in one place (admission.go): it may
// wait for its topics (lookup.go), for the log (backlog.go), or for the upstream, which has a group coordinator of its own.
// Later requests of its session wait behind it (coordinator/line).
//
// Two rooms below this one deal with the upstream's coordinator. coordinator/router takes the requests that involve it: a group's
// first, and those of groups that are at home there or moving. The loop knows only the router, by a small interface (forrouter.go).
// coordinator/mirror keeps the upstream's copy of the offsets up to date, on goroutines of its own (formirror.go).
//
// Rules give a position to groups without an offset (start.go). Clients read the log as a topic without the loop (coordinator/topic).
//
// Other goroutines read the state by one call and change it by another (access.go).
//
// Requests for many groups are answered a few groups at a time, and the loop does its other work in between (turns.go): reports
// never delay a commit.
//
// Reports describe groups (report.go, explain.go, refused.go), with the upstream's data on groups that are at home there
// (remotereport.go), on transactions that they wait for (hanging.go) and on topics that it does not have (missing.go). They name
// members that poll too rarely (late.go) and offsets that are not in the log (outofrange.go). The log has a sentence on each
// rebalance (rebalances.go). None of that is replicated: it ends with the process.
//
// From time to time, [Lag.Run] finds out how far groups are behind the logs that they read, and whether they make progress
// (lag.go, progress.go, groupmetrics.go).
//
// What the package does not do: sockets and frames (proxy), who is leader (replicate), what a request means (coordinator/group),
// the upstream's copy of the offsets (coordinator/mirror).
package coordinator
