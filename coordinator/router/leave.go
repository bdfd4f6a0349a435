package router

import (
	"context"
	"maps"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/line"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A migration removes each member from the old coordinator with a LeaveGroup of our own. Members rejoin under the same
// member or instance id. If the migration is cancelled and that LeaveGroup reaches the upstream after the member has
// rejoined, the upstream reassigns partitions that the member still reads. So a member's requests are queued until the
// upstream has responded to its LeaveGroup.
const (
	leaveTimeout = 45 * time.Second // after which a LeaveGroup counts as lost; Kafka's default session timeout
	leaveBackoff = 250 * time.Millisecond
)

// removeMember removes a member that owns no partitions from its group's old coordinator. It calls done once the
// member may be told so: when the local removal is replicated, or as soon as the upstream's has started.
func (rt *Router) removeMember(r *line.Request, id, member string, instance *string, from group.Home, done func(error)) {
	delete(rt.told, member)
	leave := kmsg.NewPtrLeaveGroupRequest()
	leave.Version, leave.Group, leave.MemberID = 3, id, member
	leave.Members = []kmsg.LeaveGroupRequestMember{{MemberID: member, InstanceID: instance, Reason: new("the group is migrating")}}
	if from == group.Returning {
		rt.loop.Step(&line.Request{Body: leave, Client: r.Client, Term: r.Term, Done: func(_ kmsg.Response, err error) { done(err) }})
		return
	}
	if rt.leaves == nil {
		rt.leaves = map[memberKey]context.Context{}
	}
	maps.DeleteFunc(rt.leaves, func(_ memberKey, pending context.Context) bool { return pending.Err() != nil })
	ctx, finish := context.WithTimeout(rt.lines.Context(), leaveTimeout)
	for _, key := range leaveKeys(id, member, instance) {
		rt.leaves[key] = ctx
	}
	go func(clientID string) {
		defer finish()
		rt.leaveUpstream(ctx, clientID, leave)
	}(r.Client.ID)
	done(nil)
}

// leaveUpstream sends a LeaveGroup until its outcome is known. If ctx ends first, the member's session expires instead.
func (rt *Router) leaveUpstream(ctx context.Context, clientID string, leave *kmsg.LeaveGroupRequest) {
	for ctx.Err() == nil {
		response, err := rt.upstream.Relay(ctx, clientID, leave.Group, leave, time.Time{})
		if err == nil {
			if err = kerr.ErrorForCode(api.FirstError(response)); !kerr.IsRetriable(err) {
				return
			}
		}
		rt.logger.Debug("failed to remove member from upstream group", "group", leave.Group, "member", leave.MemberID, "err", err)
		rt.upstream.Forget(leave.Group)
		select {
		case <-ctx.Done():
		case <-time.After(leaveBackoff):
		}
	}
}

// isLeaving reports whether a request comes from a member whose LeaveGroup is still on its way to the upstream.
func (rt *Router) isLeaving(body kmsg.Request) bool {
	if len(rt.leaves) == 0 {
		return false
	}
	var keys []memberKey
	switch req := body.(type) {
	case *kmsg.ConsumerGroupHeartbeatRequest:
		keys = leaveKeys(req.Group, req.MemberID, req.InstanceID)
	case *kmsg.JoinGroupRequest:
		keys = leaveKeys(req.Group, req.MemberID, req.InstanceID)
	}
	for _, key := range keys {
		if pending := rt.leaves[key]; pending != nil && pending.Err() == nil {
			return true
		}
		delete(rt.leaves, key)
	}
	return false
}

// leaveKeys returns a key for each id by which a LeaveGroup can match a member.
func leaveKeys(groupID, member string, instance *string) (keys []memberKey) {
	if member != "" {
		keys = append(keys, keyOf(groupID, member))
	}
	if instance != nil {
		keys = append(keys, keyOf(groupID, "\x00"+*instance))
	}
	return keys
}
