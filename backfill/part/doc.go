// Package part has the rules of a backfill worker, as a pure state machine. A [Machine] is shown the application's
// requests, the brokers' Fetch responses, snapshots of the group, and the time. It decides which records the
// application gets, and whether its part is done.
//
//	Joining ─► Reading ─► Revoking ─► Waiting ─► Done
//	   └──────────┴───────────┴──────────┴─────► Failed
//
// A commit at the stop proves nothing, because a client may have reset its offset. A part is done only if all of this
// holds:
//
//   - Each range was delivered without a gap. The application neither fetched nor committed beyond what it had been
//     sent, and retention took nothing that it asked for (fetch.go, requests.go). The end of a log is delivered last
//     and alone, so that this also catches a seek to it.
//   - The last record of each range is committed, not counting markers and aborted records (cursor.go).
//   - The members then revoked their partitions, and were all heard from after the final wait. A commit can precede
//     the work, so the part fails if a member goes away after the first delivery (machine.go).
//   - The topics still had their ids after the last commit.
//
// A partition whose range is delivered is left out of the fetches that the broker gets. So it needs no pause of its
// own, and the group rebalances only once, at the end. The rate limit works in the same way (rate.go).
package part
