// Package lag measures how far consumer groups are behind, now and in the past.
//
// # Current lag
//
// A [Poller] runs while its sidecar is active. In each round it fetches the log offsets of the topics that groups
// consume (poller.go), then scans all groups (scan.go). It reads local groups through the coordinator's event loop, a
// few at a time, and requests the others from the upstream cluster (upstreamgroups.go). No client request waits for it.
//
// Lag in seconds is interpolated from the history of each log's end offset (endhistory.go). If a broker does not
// respond, its partitions keep their previous offsets (pollfailures.go).
//
// # Status
//
// This package alone decides what lag and a stall are. Reports, the dashboard and the liveness probe use its results.
//
// Lag is what can still be read ([Unread]). Once an offset stops moving, the poller reads the log after it, to skip
// transaction markers and aborted records (unread.go).
//
// Each partition is idle, moving, paused, behind, uncommitted, unread or stalled, or has no status until there is
// evidence. It is stalled if a readable record has waited unusually long for a member that was making progress and is
// not busy with another backlog. progress.go has the rules, and evaluator.go applies them to a group. verdict.go
// separately computes Burrow's status, for the metrics that imitate Burrow.
//
// activity.go remembers a few scans of each group, for its lag trend, its rates and its crashes. stalls.go remembers
// stalled members through pauses and rebalances.
//
// The poller publishes metrics as tracing.Groups, and the status of each partition as [Results] for package report.
// None of this is replicated: a sidecar that becomes active starts from scratch.
//
// # Past lag
//
// A [CommitHistory] lists the commits that are still in the replicated log. [CommitHistory.Sample] turns it into a
// [History], and [History.FindLag] asks the upstream cluster where each log ended at the sampled times. This needs no
// poller.
package lag
