package proxy

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestFirstJoinNeedsAnAssignment(t *testing.T) {
	type step struct {
		request  kmsg.Request
		response kmsg.Response
	}
	join := func(code int16) step {
		return step{&kmsg.JoinGroupRequest{Group: "g"}, &kmsg.JoinGroupResponse{ErrorCode: code}}
	}
	sync := func(code int16) step {
		return step{&kmsg.SyncGroupRequest{Group: "g"}, &kmsg.SyncGroupResponse{ErrorCode: code}}
	}
	beat848 := func(epoch int32) step {
		return step{&kmsg.ConsumerGroupHeartbeatRequest{MemberEpoch: epoch}, &kmsg.ConsumerGroupHeartbeatResponse{}}
	}
	lookUp := func(code int16) step {
		found := []kmsg.FindCoordinatorResponseCoordinator{{ErrorCode: code}}
		return step{
			&kmsg.FindCoordinatorRequest{Version: 4, CoordinatorKeys: []string{"g"}},
			&kmsg.FindCoordinatorResponse{Version: 4, Coordinators: found},
		}
	}
	beat := step{&kmsg.HeartbeatRequest{Group: "g"}, &kmsg.HeartbeatResponse{}}
	commit := step{&kmsg.OffsetCommitRequest{Group: "g"}, &kmsg.OffsetCommitResponse{}}
	share := step{&kmsg.ShareGroupHeartbeatRequest{}, &kmsg.ShareGroupHeartbeatResponse{}}

	for name, c := range map[string]struct {
		steps   []step
		problem string // "" if it has joined
	}{
		"classic":               {[]step{join(kerr.MemberIDRequired.Code), join(0), sync(0)}, ""},
		"KIP-848":               {[]step{beat848(0)}, ""},
		"share group":           {[]step{share}, ""},
		"older than the proxy":  {[]step{beat}, ""},
		"assign()":              {[]step{lookUp(0), commit}, "has tried to join"},
		"only a leave":          {[]step{beat848(-1)}, "has tried to join"},
		"heartbeat before sync": {[]step{join(kerr.MemberIDRequired.Code), join(0), beat}, "is joining group g"},
		"failed sync":           {[]step{join(0), sync(kerr.RebalanceInProgress.Code)}, "without its assignment"},
		"migrating or loading":  {[]step{join(kerr.CoordinatorLoadInProgress.Code)}, "at the moment"},
		"denied lookup":         {[]step{lookUp(kerr.GroupAuthorizationFailed.Code)}, "g refused the consumer: access"},
		"failover after a refusal": {
			[]step{join(kerr.GroupMaxSizeReached.Code), join(kerr.NotCoordinator.Code)}, "the group is full",
		},
	} {
		var f firstJoin
		for _, s := range c.steps {
			f.noteRequest(s.request)
			f.noteOutcome(s.request, outcome{response: s.response})
		}
		if hasJoined, problem := f.result(); hasJoined != (c.problem == "") || !strings.Contains(problem, c.problem) {
			t.Errorf("%s: joined is %v and the problem %q, want the problem %q", name, hasJoined, problem, c.problem)
		}
	}
}
