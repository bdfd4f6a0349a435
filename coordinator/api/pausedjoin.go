package api

import "github.com/twmb/franz-go/pkg/kmsg"

// pausedLeader is the leader in the response to a join that only a pause refuses. Its error code must make the client
// retry, and so says nothing about the cause. Clients ignore the leader in a response with an error.
const pausedLeader = "paused"

// MarkPaused records in the response to a refused join that only a pause keeps the member out.
func MarkPaused(resp *kmsg.JoinGroupResponse) { resp.LeaderID = pausedLeader }

// IsPaused reports whether a response has the mark of [MarkPaused].
func IsPaused(resp *kmsg.JoinGroupResponse) bool {
	return resp.ErrorCode != 0 && resp.LeaderID == pausedLeader
}
