package router

import (
	"context"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/panics"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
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

// minStaticLeaveVersion is the first LeaveGroup version that can name an instance id (KIP-345).
const minStaticLeaveVersion = 3

// removeMember removes a member that owns no partitions from its group's old coordinator. If respond is not nil,
// removeMember calls it once the local removal is replicated, or as startLeave describes. Until then a failover makes
// the proxy resend r. If the local removal fails, removeMember fails r instead.
func (rt *Router) removeMember(r *queue.Request, id, member string, instance *string, from side, respond func()) {
	delete(rt.evicting, keyOf(id, member))

	leave := kmsg.NewPtrLeaveGroupRequest()
	leave.Version = minStaticLeaveVersion
	leave.Group = id
	leave.MemberID = member
	leave.Members = []kmsg.LeaveGroupRequestMember{
		{MemberID: member, InstanceID: instance, Reason: new(group.MigrationReason)},
	}
	if from == localSide {
		rt.leaveLocally(r, leave, respond)
		return
	}

	done := func() {}
	if respond != nil {
		resume := rt.sessions.Await(r)
		done = func() { resume(respond) }
	}
	rt.startLeave(r.Client.ID, leave, removalsOf(id, member, instance), done)
}

// leaveLocally is the part of removeMember for the local coordinator.
func (rt *Router) leaveLocally(r *queue.Request, leave *kmsg.LeaveGroupRequest, respond func()) {
	rt.executeFor(r, leave, func(response kmsg.Response, err error) {
		// In this case the caller deals with r, and does not wait for the outcome.
		if respond == nil {
			return
		}
		if err != nil {
			r.Done(nil, err)
			return
		}

		code := api.FirstError(response)
		mayStillBeMember := code == api.TimeoutCode(leave) || code == kerr.UnknownServerError.Code
		if mayStillBeMember {
			rt.loop.Fail(r, api.TimeoutCode(r.Body))
			return
		}
		respond()
	})
}

// upstreamLeave is a LeaveGroup of our own on its way to the upstream coordinator.
type upstreamLeave struct {
	request  *kmsg.LeaveGroupRequest
	clientID string
	removals []ownership.Removal
	term     uint64

	startedAt time.Time
	sendBy    time.Time   // no attempt starts later
	lost      *time.Timer // ends the member's wait, always leaveTimeout-leaveSendWindow after sendBy
}

// record stores the removals for the next active sidecar, which must then wait for the whole leaveTimeout.
func (l *upstreamLeave) record(editor group.Editor) {
	const waited = 0
	for _, removal := range l.removals {
		removal.Record(editor, waited)
	}
}

// extend restarts the time for sending, together with the wait that keeps the member from rejoining meanwhile.
func (l *upstreamLeave) extend() {
	l.sendBy = time.Now().Add(leaveSendWindow)
	l.lost.Reset(leaveTimeout)
}

// backoff returns the pause before the next attempt. It grows by a second for every 30 s of failures.
func (l *upstreamLeave) backoff() time.Duration {
	return min(leaveBackoff+time.Since(l.startedAt)/30, maxLeaveBackoff)
}

// startLeave records a LeaveGroup and then sends it, in the background. If it cannot be sent in time, the member's
// session expires instead.
//
// done is called once the upstream has responded or startLeave has given up. So that a client need not wait that long,
// it is also called after maxLeaveWait. It must be safe to call twice, from any goroutine.
func (rt *Router) startLeave(clientID string, leave *kmsg.LeaveGroupRequest, removals []ownership.Removal,
	done func()) {
	active := rt.sessions.Context()
	inFlight, finish := context.WithCancel(active)
	rt.leaves.add(inFlight, removals)

	now := time.Now()
	l := &upstreamLeave{
		request:   leave,
		clientID:  clientID,
		removals:  removals,
		term:      rt.loop.Term(),
		startedAt: now,
		sendBy:    now.Add(leaveSendWindow),
		lost:      time.AfterFunc(leaveTimeout, finish),
	}
	go func() {
		defer panics.Recover(rt.loop.Abort)
		defer l.lost.Stop()

		settled := rt.deliverLeave(inFlight, l, done)
		done()

		// An attempt without a response may still arrive, so the member waits until it counts as lost.
		if !settled {
			<-inFlight.Done()
		}
		finish()
		rt.loop.Wake(leave.Group)
		rt.updateRemovals(active, l.term)
	}()
}

// deliverLeave records and sends a LeaveGroup until it gets a final response. It reports false if time runs out first.
func (rt *Router) deliverLeave(ctx context.Context, l *upstreamLeave, done func()) (settled bool) {
	namesNoMember := len(l.removals) == 0
	if namesNoMember {
		return true
	}

	for attempt := 1; ctx.Err() == nil && time.Now().Before(l.sendBy); attempt++ {
		err := rt.loop.Change(l.term, l.record)

		// The client waits at least for the first attempt at the record, so that a failover before it resends its
		// request.
		if attempt == 1 {
			time.AfterFunc(maxLeaveWait, done)
		}

		if err == nil {
			err = rt.sendLeave(ctx, l)
			if err == nil {
				return true
			}
			isOutage := !api.IsRejection(err)
			if isOutage && time.Since(l.startedAt) < maxLeaveOutage {
				l.extend()
			}
		}

		rt.logger.Debug("failed to remove member from upstream group",
			"group", l.request.Group, "member", l.request.MemberID, "err", err)
		sleep.For(ctx, l.backoff())
	}
	return false
}

// sendLeave sends a LeaveGroup once, and returns an error only if it should be sent again.
func (rt *Router) sendLeave(ctx context.Context, l *upstreamLeave) error {
	response, err := rt.upstream.Relay(ctx, l.clientID, l.request.Group, l.request, l.sendBy)
	if err != nil {
		return err
	}
	if err := kerr.ErrorForCode(api.FirstError(response)); kerr.IsRetriable(err) {
		return err
	}
	return nil
}

// inheritLeaves starts an activation with the LeaveGroup requests that earlier ones may have left in flight.
func (rt *Router) inheritLeaves() {
	rt.leaves = loadPendingLeaves(rt.state())
	if !rt.leaves.hasInherited() {
		return
	}

	// The progress of the wait is recorded, so that a further failover does not restart it.
	active := rt.sessions.Context()
	term := rt.loop.Term()
	go func() {
		defer panics.Recover(rt.loop.Abort)
		for range leaveTimeout / recordInterval {
			sleep.For(active, recordInterval)
			rt.updateRemovals(active, term)
		}
	}()
}

// updateRemovals deletes the records of finished removals, and updates those of inherited ones. It retries until it
// succeeds or the activation ends, because a leftover record would hold back a healthy member after the next failover.
// It must not be called on the event loop.
func (rt *Router) updateRemovals(active context.Context, term uint64) {
	update := func(editor group.Editor) { rt.leaves.updateRecords(rt.state(), editor) }
	for active.Err() == nil {
		if err := rt.loop.Change(term, update); err == nil {
			return
		}
		sleep.For(active, recordInterval)
	}
}

// isLeaving reports whether a request must not proceed because its member's LeaveGroup may still reach the upstream,
// and would then remove a member that has rejoined and is reading.
func (rt *Router) isLeaving(body kmsg.Request, id string) bool {
	if rt.leaves.isEmpty() {
		return false
	}
	phase := rt.phaseOf(id)
	if phase == ownership.Local {
		return false
	}

	// An inherited request does not hold up a migration that continues. It may never have been sent, so it is sent
	// again.
	checkInherited := phase == ownership.Upstream

	var removals []ownership.Removal
	switch req := body.(type) {
	case *kmsg.ConsumerGroupHeartbeatRequest:
		removals = removalsOf(req.Group, req.MemberID, req.InstanceID)
	case *kmsg.JoinGroupRequest:
		removals = removalsOf(req.Group, req.MemberID, req.InstanceID)
	}

	for _, removal := range removals {
		if rt.leaves.isInFlight(removal) {
			return true
		}
		if checkInherited && rt.leaves.inheritedFor(removal) > 0 {
			return true
		}
	}
	return false
}

// checkInheritedLeaves returns an error if a member of a local group would have to wait before it could join upstream.
func (rt *Router) checkInheritedLeaves(id string) error {
	if !rt.leaves.hasInherited() || rt.phaseOf(id) != ownership.Local {
		return nil
	}

	described, _ := rt.state().Describe(id, rt.config.Topics)
	for _, member := range described.Members {
		for _, removal := range removalsOf(id, member.ID, &member.Instance) {
			if remaining := rt.leaves.inheritedFor(removal); remaining > 0 {
				return fmt.Errorf("%s could not join the upstream group yet, because a LeaveGroup request from "+
					"before the last failover may still remove it; try again in %v",
					member.MemberName, remaining.Round(time.Second))
			}
		}
	}
	return nil
}

// waitForLeave handles a request for which isLeaving is true. A KIP-848 member still has an epoch if it has missed the
// response that fenced it. It is fenced again, so that it cannot be reading while it waits.
func (rt *Router) waitForLeave(r *queue.Request, id string) {
	if beat, ok := r.Body.(*kmsg.ConsumerGroupHeartbeatRequest); ok && beat.MemberEpoch > 0 {
		rt.loop.Fail(r, kerr.FencedMemberEpoch.Code)
		return
	}

	// An inherited removal does not name its group, so nothing wakes the request when it expires.
	decision := rt.loop.Machine().WaitForMigration(time.Now(), rt.requestFor(r, id))
	decision.Until = rt.leaves.nextExpiry(decision.Until)
	rt.carryOut(r, id, decision)
}
