// Package lag measures how far consumer groups are behind, now and in the past.
//
// # Current lag
//
// In each round, a [Scanner] fetches the log offsets of the topics that groups consume (logoffsets.go), and then scans
// the groups of its [Source] (scan.go). A [Poller] runs one while its sidecar is active. No client request waits for
// it.
//
// Lag in seconds is interpolated from the history of each log's end offset (endhistory.go). If a broker does not
// respond, its partitions keep their previous offsets (pollfailures.go).
//
// # Status
//
// Reports, the dashboard and the liveness probe all take lag and stalls from this package.
//
// Lag is what can still be read ([Unread]). Once an offset stops moving, the scanner reads the log after it, to skip
// transaction markers and aborted records (unread.go).
//
// Package diagnosis has the rules for the status of a partition. evaluator.go applies them to a group, and progress.go
// keeps their facts between scans. verdict.go separately computes Burrow's status, for the metrics that imitate Burrow.
//
// activity.go remembers a few scans of each group, for its lag trend, its rates and its crashes. stalls.go remembers
// stalled members through pauses and rebalances.
//
// Each scan ends by publishing one [Snapshot] in [Results]. Package report reads it, and package tracing exports it.
// None of this is replicated: a sidecar that becomes active starts from scratch.
//
// # Past lag
//
// A [CommitHistory] lists the commits that are still in the replicated log. [CommitHistory.Sample] turns it into a
// [History], and [History.FindLag] asks the upstream cluster where each log ended at the sampled times. This needs no
// scanner. releases.go finds, for each release of the application, the time from which an undo replays its work.
package lag
