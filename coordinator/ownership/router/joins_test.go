package router

import (
	"fmt"
	"maps"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestMemberKeepsItsSessionTimeoutOnABrokerWithoutKIP394(t *testing.T) {
	sessions, joins := map[string]int32{}, 0
	send := func(req kmsg.Request) (kmsg.Response, error) {
		if leave, ok := req.(*kmsg.LeaveGroupRequest); ok {
			delete(sessions, leave.MemberID)
			return req.ResponseKind(), nil
		}
		joins++
		id := fmt.Sprint("m", joins)
		sessions[id] = req.(*kmsg.JoinGroupRequest).SessionTimeoutMillis
		return &kmsg.JoinGroupResponse{MemberID: id}, nil
	}
	response, err := joinWithShortSession(send, &kmsg.JoinGroupRequest{Version: 5, SessionTimeoutMillis: 45_000})
	if err != nil {
		t.Fatal(err)
	}
	if want := map[string]int32{response.(*kmsg.JoinGroupResponse).MemberID: 45_000}; !maps.Equal(sessions, want) {
		t.Errorf("the group has the sessions %v, want %v", sessions, want)
	}
}
