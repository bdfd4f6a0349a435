package router

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A new classic member's first JoinGroup only gets it a member id (KIP-394). Kafka then holds up every rebalance until
// the member joins with that id, or the first join's session timeout passes. If a join has waited in the sidecars, as
// during a handover, its client may have disconnected meanwhile, or a failover may lose the response. So it is relayed
// with a short session timeout, and the member's second join sets the real one.
//
// A Java consumer may send its second join only when the application next polls. If that is too late, it gets
// UNKNOWN_MEMBER_ID and starts again. Its new join has not waited, so it keeps its timeout.

// minMemberIDVersion is the first JoinGroup version with KIP-394.
const minMemberIDVersion = 4

// asksForMemberID reports whether req is a JoinGroup to which Kafka responds with MEMBER_ID_REQUIRED.
func asksForMemberID(req kmsg.Request) bool {
	join, ok := req.(*kmsg.JoinGroupRequest)
	if !ok || join.Version < minMemberIDVersion {
		return false
	}

	// Kafka adds a static member at its first join.
	return join.MemberID == "" && join.InstanceID == nil
}

// joinWithShortSession sends such a join with a short session timeout. If the upstream cluster rejects that timeout, it
// sends the original join. If it adds the member at once, joinWithShortSession first removes it again.
func joinWithShortSession(send func(kmsg.Request) (kmsg.Response, error),
	join *kmsg.JoinGroupRequest) (kmsg.Response, error) {
	short := *join
	short.SessionTimeoutMillis = min(join.SessionTimeoutMillis, int32(group.DelayedJoinTimeout.Milliseconds()))
	response, err := send(&short)
	if err != nil {
		return nil, err
	}

	switch joined := response.(*kmsg.JoinGroupResponse); joined.ErrorCode {
	case kerr.InvalidSessionTimeout.Code:
		return send(join)
	case 0:
		// A broker without KIP-394 has added the member, with the wrong timeout.
		if _, err := send(&kmsg.LeaveGroupRequest{Group: join.Group, MemberID: joined.MemberID}); err != nil {
			return nil, err
		}
		return send(join)
	}
	return response, nil
}
