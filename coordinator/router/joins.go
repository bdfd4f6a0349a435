package router

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A new classic member's first JoinGroup only gets it a member id (KIP-394). Kafka's rebalances then wait for that
// member until the join's session timeout. A join that has waited in the sidecars, as during a handover, may have lost
// its sender meanwhile, so it is relayed with a short timeout. The member's second join sets its real one.
//
// Other joins keep their timeout, because a Java consumer may send the second join only when the application next
// polls. If the short timeout has passed by then, it gets UNKNOWN_MEMBER_ID and rejoins, this time without waiting.
const (
	abandonedAfter     = 100 * time.Millisecond // of waiting
	briefSessionMillis = 6000                   // the default of the brokers' group.min.session.timeout.ms
)

// asksForMemberID reports whether req is a JoinGroup to which Kafka responds with MEMBER_ID_REQUIRED.
func asksForMemberID(req kmsg.Request) bool {
	join, ok := req.(*kmsg.JoinGroupRequest)
	return ok && join.Version >= 4 && join.MemberID == "" && join.InstanceID == nil
}

// requestBriefMemberID sends such a join with a short session timeout, if the upstream cluster allows that.
func requestBriefMemberID(send func(kmsg.Request) (kmsg.Response, error),
	join *kmsg.JoinGroupRequest) (kmsg.Response, error) {
	brief := *join
	brief.SessionTimeoutMillis = min(join.SessionTimeoutMillis, briefSessionMillis)
	response, err := send(&brief)
	if err != nil {
		return nil, err
	}
	switch joined := response.(*kmsg.JoinGroupResponse); joined.ErrorCode {
	case kerr.InvalidSessionTimeout.Code:
		return send(join)
	case 0: // a broker without KIP-394 has added the member, with the wrong timeout
		if _, err := send(&kmsg.LeaveGroupRequest{Group: join.Group, MemberID: joined.MemberID}); err != nil {
			return nil, err
		}
		return send(join)
	}
	return response, nil
}
