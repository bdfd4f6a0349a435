// Package part has the rules of a backfill worker, as a pure state machine. A [Machine] is shown the application's
// requests, the brokers' Fetch responses, snapshots of the group, and the time. It decides which records the
// application gets, and whether its part is done.
//
//	Joining ─► Reading ─► Waiting ─► Revoking ─► Stopping ─► Done
//	              ├──────────┼──────────┼──────► Leaving ───► Done
//	              └──────────┴──────────┴──────► Resting ───► Failed
//
// Every phase can end in Failed. A worker that does not see the application's exit goes from Revoking to Done, and one
// that trusts its commits skips Waiting. A stall leads from Reading to Revoking, and a commit there back to Waiting.
//
// A commit at the stop proves nothing, because a client may have reset its offset. A part is done only if all of this
// holds:
//
//   - Each range was delivered without a gap. The application neither fetched nor committed beyond what it had been
//     sent, and retention took nothing that it asked for (fetch.go, requests.go). The end of a log is delivered last
//     and alone, so that this also catches a seek to it.
//   - The last record of each range is committed, not counting markers and aborted records (cursor.go).
//   - A commit can precede the work, so the application was then no busier than when it was idle, for the final wait
//     (watch.go).
//   - The members then revoked their partitions. The part fails if one of them goes away too early (members.go).
//   - The application ended cleanly after SIGTERM. Leaving the group and exiting with 0 replaces that and the final
//     wait (end.go).
//   - The topics still had their ids after the last commit.
//
// A partition whose range is delivered is left out of the fetches that the broker gets. So it needs no pause of its
// own, and the group rebalances only once, at the end. The rate limit works in the same way (rate.go).
//
// A part by offset fails before it delivers a record with a key, unless any order is accepted (keyless.go).
//
// A part by key scans all ranges, and delivers only the records of its keys (keys.go). It delivers only while production
// is known to stand still, and is done only if that still held after the application's last work (order.go).
//
// A part that fails can still settle its older commits, so that they are not repeated (end.go). If it watches its
// application, that must have gone quiet after an interruption.
package part
