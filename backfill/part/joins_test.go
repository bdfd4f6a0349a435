package part

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// joinsOf returns a group's join in each protocol.
func joinsOf(id string, topics ...string) []kmsg.Request {
	subscription := kmsg.ConsumerMemberMetadata{Topics: topics}
	return []kmsg.Request{
		&kmsg.JoinGroupRequest{Group: id, ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{
			{Name: "range", Metadata: subscription.AppendTo(nil)},
		}},
		&kmsg.ConsumerGroupHeartbeatRequest{Group: id, SubscribedTopicNames: topics},
	}
}

func TestOtherGroupThatMayFillALookupTableFailsThePart(t *testing.T) {
	byRegex := &kmsg.ConsumerGroupHeartbeatRequest{Group: "table", SubscribedTopicRegex: new("prices.*")}
	later := &kmsg.ConsumerGroupHeartbeatRequest{Group: "table", MemberEpoch: 1, SubscribedTopicNames: []string{"prices"}}
	for _, join := range append(joinsOf("table", "t", "prices"), byRegex, later) {
		h := joined(t, 0, 10, usual)
		if _, ok := h.send(join); ok {
			t.Errorf("%#v was admitted", join)
		}
		h.expectFailure(OtherGroup, "to read prices")
		h.expectFailure(OtherGroup, "add --read-group table; otherwise add --pause-other-groups")
	}
}

func TestOtherGroupIsPausedAndNamedUnlessItMayRead(t *testing.T) {
	for _, c := range []struct {
		topic                 string
		readGroups            []string
		pauseOthers, isPaused bool
	}{
		{topic: "t", isPaused: true},
		{topic: "prices", pauseOthers: true, isPaused: true},
		{topic: "prices", readGroups: []string{"table"}, pauseOthers: true, isPaused: true},
		{topic: "prices", readGroups: []string{"table-1f"}, pauseOthers: true},
		{topic: "prices", readGroups: []string{"table-*"}},
	} {
		for _, join := range joinsOf("table-1f", c.topic) {
			options := usual
			options.ReadGroups, options.PauseOtherGroups = c.readGroups, c.pauseOthers
			h := joined(t, 0, 10, options)
			paused, ok := h.send(join)
			warnings := strings.Join(h.Progress().Warnings, "\n")
			if !ok || (paused == "table-1f") != c.isPaused || strings.Contains(warnings, "table-1f") != c.isPaused {
				t.Errorf("%+v: admitted is %v, the paused group %q, and the warnings %q", c, ok, paused, warnings)
			}
		}
	}
}

func TestGroupThatMayReadGetsNoTopicOfTheFile(t *testing.T) {
	options := usual
	options.ReadGroups = []string{"*"}
	byRegex := &kmsg.ConsumerGroupHeartbeatRequest{Group: "table", SubscribedTopicRegex: new("prices|[s-u]")}
	for _, join := range append(joinsOf("table", "prices", "t"), byRegex) {
		h := joined(t, 0, 10, options)
		if _, ok := h.send(join); ok {
			t.Errorf("%#v was admitted", join)
		}
		h.expectFailure(OtherGroup, "which reads t,")
	}
}

func TestGroupThatMayReadIsAdmittedIfItsRegexMatchesOnlyPartOfAName(t *testing.T) {
	options := usual
	options.ReadGroups = []string{"table"}
	h := joined(t, 0, 10, options)
	if _, ok := h.send(&kmsg.ConsumerGroupHeartbeatRequest{Group: "table", SubscribedTopicRegex: new("(prices)?")}); !ok {
		t.Error("the join was refused")
	}
}
