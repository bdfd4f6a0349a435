package router

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/panics"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A migration removes each member from the old coordinator with a LeaveGroup of our own. Members rejoin under the same
// member or instance id. If the migration is cancelled and that LeaveGroup reaches the upstream after the member has
// rejoined, the upstream reassigns partitions that the member still reads. So a member's requests are queued until the
// upstream has responded to its LeaveGroup.
//
// A LeaveGroup can outlive its sender, so it is recorded before it is sent (ownership.Removal). The next active sidecar
// cannot learn its outcome, and keeps the member out of the upstream group for leaveTimeout. It records how long it has
// waited, so that a further failover does not restart the wait.
//
// Kafka cannot fence a LeaveGroup, so two cases remain: a request that is more than 30 s late (leaveTimeout minus
// leaveSendWindow), and one whose connection broke but which arrives after its retry was answered.
const (
	leaveTimeout    = 45 * time.Second // after which a LeaveGroup counts as lost; Kafka's default session timeout
	leaveSendWindow = 15 * time.Second // the part of leaveTimeout in which it may be sent
	maxLeaveOutage  = 5 * time.Minute  // until then, an attempt that cannot reach the coordinator restarts both
	leaveBackoff    = 250 * time.Millisecond
	maxLeaveBackoff = 2 * time.Second
	maxLeaveWait    = 500 * time.Millisecond // how long a leaving member's response waits for our LeaveGroup
	recordInterval  = 5 * time.Second        // between updates of the records, or attempts at one
)

// pendingLeaves holds LeaveGroup requests whose outcome is unknown. Each context ends when its request has been
// answered or counts as lost.
type pendingLeaves map[ownership.Removal]context.Context

func (p pendingLeaves) has(r ownership.Removal) bool { return p[r] != nil && p[r].Err() == nil }

// removalsOf returns a key for each id by which a LeaveGroup can match a member. A static member needs both, because a
// heartbeat may omit its instance id, and a restart changes its member id.
func removalsOf(groupID, member string, instance *string) (removals []ownership.Removal) {
	if member != "" {
		removals = append(removals, ownership.Removal(keyOf(groupID, member)))
	}
	if instance != nil {
		removals = append(removals, ownership.Removal(keyOf(groupID, "\x00"+*instance)))
	}
	return removals
}

// removeMember removes a member that owns no partitions from its group's old coordinator. If respond is not nil,
// removeMember calls it once the local removal is replicated, or as startLeave describes. Until then a failover makes
// the proxy resend r. If the local removal fails, removeMember fails r instead.
func (rt *Router) removeMember(r *queue.Request, id, member string, instance *string, from ownership.Phase,
	respond func()) {
	delete(rt.evicting, keyOf(id, member))
	leave := kmsg.NewPtrLeaveGroupRequest()
	leave.Version, leave.Group, leave.MemberID = 3, id, member
	leave.Members = []kmsg.LeaveGroupRequestMember{
		{MemberID: member, InstanceID: instance, Reason: new(group.MigrationReason)},
	}
	if from == ownership.Returning {
		rt.executeFor(r, leave, func(response kmsg.Response, err error) {
			switch code := api.FirstError(response); {
			case respond == nil:
			case err != nil:
				r.Done(nil, err)
			case code == api.TimeoutCode(leave), code == kerr.UnknownServerError.Code: // it may still be a member
				rt.loop.Fail(r, api.TimeoutCode(r.Body))
			default:
				respond()
			}
		})
		return
	}
	done := func() {}
	if respond != nil {
		resume := rt.sessions.Await(r)
		done = func() { resume(respond) }
	}
	rt.startLeave(r.Client.ID, leave, removalsOf(id, member, instance), done)
}

// startLeave records a LeaveGroup and then sends it, in the background. If it cannot be sent in time, the member's
// session expires instead.
//
// done is called once the upstream has responded or startLeave has given up. So that a client need not wait that long,
// it is also called after maxLeaveWait. It must be safe to call twice, from any goroutine.
func (rt *Router) startLeave(clientID string, leave *kmsg.LeaveGroupRequest, removals []ownership.Removal,
	done func()) {
	term, active, began := rt.loop.Term(), rt.sessions.Context(), time.Now()
	ctx, finish := context.WithCancel(active)
	sendBy, lost := began.Add(leaveSendWindow), time.AfterFunc(leaveTimeout, finish)
	for _, removal := range removals {
		rt.leaves[removal] = ctx
	}
	record := func(ed group.Editor) {
		for _, removal := range removals {
			removal.Record(ed, 0)
		}
	}
	go func() {
		defer panics.Recover(rt.loop.Abort)
		defer lost.Stop()
		answered := len(removals) == 0 // the request names no member
		for first := true; !answered && time.Now().Before(sendBy) && ctx.Err() == nil; first = false {
			err := rt.loop.Change(term, record)
			if first {
				time.AfterFunc(maxLeaveWait, done)
			}
			if err == nil {
				err = rt.leaveUpstream(ctx, clientID, leave, sendBy)
				if err != nil && !api.IsRejection(err) && time.Since(began) < maxLeaveOutage {
					sendBy = time.Now().Add(leaveSendWindow) // isLeaving keeps the member from rejoining meanwhile
					lost.Reset(leaveTimeout)
				}
			}
			if answered = err == nil; !answered {
				rt.logger.Debug("failed to remove member from upstream group",
					"group", leave.Group, "member", leave.MemberID, "err", err)
				sleep(ctx, min(leaveBackoff+time.Since(began)/30, maxLeaveBackoff))
			}
		}
		if done(); !answered {
			<-ctx.Done()
		}
		finish()
		rt.loop.Wake(leave.Group)
		rt.updateRemovals(active, term)
	}()
}

// leaveUpstream sends a LeaveGroup once, and returns an error if it should be sent again.
func (rt *Router) leaveUpstream(ctx context.Context, clientID string, leave *kmsg.LeaveGroupRequest,
	sendBy time.Time) error {
	response, err := rt.upstream.Relay(ctx, clientID, leave.Group, leave, sendBy)
	if err == nil {
		if err = kerr.ErrorForCode(api.FirstError(response)); !kerr.IsRetriable(err) {
			return nil
		}
	}
	return err
}

// inheritLeaves starts an activation with the LeaveGroup requests that earlier ones may have left in flight.
func (rt *Router) inheritLeaves() {
	rt.leaves, rt.inheritedLeaves = pendingLeaves{}, map[ownership.Removal]time.Time{}
	for r, waited := range ownership.Removals(rt.state()) {
		rt.inheritedLeaves[r] = time.Now().Add(leaveTimeout - waited)
	}
	if len(rt.inheritedLeaves) == 0 {
		return
	}
	active, term := rt.sessions.Context(), rt.loop.Term()
	go func() {
		defer panics.Recover(rt.loop.Abort)
		for range leaveTimeout / recordInterval {
			sleep(active, recordInterval)
			rt.updateRemovals(active, term)
		}
	}()
}

// updateRemovals deletes the records of finished removals, and updates those of inherited ones. It retries until it
// succeeds or the activation ends, because a leftover record would hold back a healthy member after the next failover.
// It must not be called on the event loop.
func (rt *Router) updateRemovals(active context.Context, term uint64) {
	update := func(ed group.Editor) {
		maps.DeleteFunc(rt.leaves, func(r ownership.Removal, _ context.Context) bool { return !rt.leaves.has(r) })
		for r := range ownership.Removals(rt.state()) {
			switch left := time.Until(rt.inheritedLeaves[r]); {
			case rt.leaves.has(r):
			case left > 0: // rounded, so that most calls change no record
				r.Record(ed, (leaveTimeout - left).Truncate(recordInterval))
			default:
				r.Delete(ed)
			}
		}
	}
	for active.Err() == nil && rt.loop.Change(term, update) != nil {
		sleep(active, recordInterval)
	}
}

// sleep returns after d, or earlier if ctx is done.
func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// isLeaving reports whether a request must not proceed because its member's LeaveGroup may still reach the upstream.
// An inherited one does not hold up a migration that continues: it may never have been sent, so it is sent again.
func (rt *Router) isLeaving(body kmsg.Request, id string) bool {
	if len(rt.leaves)+len(rt.inheritedLeaves) == 0 || rt.phaseOf(id) == ownership.Local {
		return false
	}
	var removals []ownership.Removal
	checkInherited := rt.phaseOf(id) == ownership.Upstream
	switch req := body.(type) {
	case *kmsg.ConsumerGroupHeartbeatRequest:
		removals = removalsOf(req.Group, req.MemberID, req.InstanceID)
	case *kmsg.JoinGroupRequest:
		removals = removalsOf(req.Group, req.MemberID, req.InstanceID)
		// A member with partitions has rejoined under an older version.
		checkInherited = checkInherited && !ownsPartitions(req)
	}
	return slices.ContainsFunc(removals, func(r ownership.Removal) bool {
		return rt.leaves.has(r) || checkInherited && time.Now().Before(rt.inheritedLeaves[r])
	})
}

// checkInheritedLeaves returns an error if a member of a local group would have to wait before it could join upstream.
func (rt *Router) checkInheritedLeaves(id string) error {
	if len(rt.inheritedLeaves) == 0 || rt.phaseOf(id) != ownership.Local {
		return nil
	}
	described, _ := rt.state().Describe(id, rt.config.Topics)
	for _, m := range described.Members {
		for _, r := range removalsOf(id, m.ID, &m.Instance) {
			if left := time.Until(rt.inheritedLeaves[r]); left > 0 {
				return fmt.Errorf("%s could not join the upstream group yet, because a LeaveGroup request from "+
					"before the last failover may still remove it; try again in %v",
					m.MemberName, left.Round(time.Second))
			}
		}
	}
	return nil
}

// waitForLeave handles a request for which isLeaving is true. A KIP-848 member that still has an epoch is fenced first,
// so that it cannot be reading while it waits: an older version ignores the records, and may have let it rejoin.
func (rt *Router) waitForLeave(r *queue.Request, id string) {
	if beat, ok := r.Body.(*kmsg.ConsumerGroupHeartbeatRequest); ok && beat.MemberEpoch > 0 {
		rt.loop.Fail(r, kerr.FencedMemberEpoch.Code)
		return
	}
	d := rt.loop.Machine().WaitForMigration(time.Now(), rt.requestFor(r, id))
	for _, at := range rt.inheritedLeaves { // they do not name a group to wake
		if at.After(time.Now()) && at.Before(d.Until) {
			d.Until = at
		}
	}
	rt.carryOut(r, id, d)
}
