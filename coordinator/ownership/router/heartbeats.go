package router

import (
	"crypto/sha256"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The upstream coordinator sends a KIP-848 assignment only once, and relaying adds ways to lose it: a timeout, a
// failover, a cancelled migration. So the router repeats a member's last assignment until the member has reported it.
// When the router does not know that assignment it demands a full heartbeat, which makes the upstream send it again.

// maxTrackedMembers limits each map of members. Evicting a KIP-848 member only costs it a full heartbeat. An evicted
// classic member is not told to rejoin if its migration is cancelled.
const maxTrackedMembers = 1 << 14

type assignment = kmsg.ConsumerGroupHeartbeatResponseAssignment

// memberKey identifies a member of a group. It is a hash because clients choose the ids, of up to 32 KiB each.
type memberKey [sha256.Size]byte

func keyOf(groupID, memberID string) memberKey {
	return sha256.Sum256([]byte(groupID + "\x00" + memberID))
}

// consumerMember is a KIP-848 member of a group that is migrating or owned by the upstream cluster.
type consumerMember struct {
	evicting   bool        // it was told to revoke everything, for a migration
	revoked    bool        // it has done so
	assignment *assignment // the last one from the upstream; nil if unknown
	delivery   group.Delivery
	// epoch is the one expected in its next heartbeat, or 0 if that is unknown. A member with another epoch may have
	// missed a response, and is asked for a full heartbeat.
	epoch int32

	inFlight   int  // relayed heartbeats without a response
	overlapped bool // several were in flight, so their order at the upstream is unknown
}

// trackMember starts tracking a member from scratch.
func (rt *Router) trackMember(key memberKey) *consumerMember {
	m := &consumerMember{}
	putBounded(&rt.members, key, m)
	return m
}

// putBounded stores a value in a map that may be nil. If the map grows too large, it evicts some other member.
func putBounded[V any](members *map[memberKey]V, key memberKey, value V) {
	if *members == nil {
		*members = map[memberKey]V{}
	}
	(*members)[key] = value
	for victim := range *members {
		if len(*members) <= maxTrackedMembers {
			break
		} else if victim != key {
			delete(*members, victim)
		}
	}
}

// relayHeartbeat relays the heartbeat of a group that the upstream cluster owns.
func (rt *Router) relayHeartbeat(r *queue.Request, req *kmsg.ConsumerGroupHeartbeatRequest) {
	key := keyOf(req.Group, req.MemberID)
	if req.MemberEpoch < 0 || req.MemberID == "" {
		delete(rt.members, key)
		rt.relayAs(r, req.Group, relaying{verdict: ownership.Relay})
		return
	}
	m := rt.members[key]
	if m == nil || m.evicting {
		m = rt.trackMember(key)
	}
	if req.MemberEpoch > 0 && !group.IsFullHeartbeat(req) && m.needsFullHeartbeat(req) {
		rt.demandFullHeartbeat(r)
		return
	}
	m.epoch = 0 // unknown until the upstream has responded
	m.inFlight++
	m.overlapped = m.overlapped || m.inFlight > 1
	then := func(response kmsg.Response, err error) {
		m.inFlight--
		resp, _ := response.(*kmsg.ConsumerGroupHeartbeatResponse)
		if err != nil || resp.ErrorCode != 0 || m.overlapped {
			m.forgetAssignment()
			m.overlapped = m.inFlight > 0
			return
		}
		m.repeatAssignment(req, resp)
	}
	how := relaying{verdict: ownership.Relay, then: then}
	if req.MemberEpoch > 0 {
		how.rewrite = rejoinIfGroupMissing
	}
	rt.relayAs(r, req.Group, how)
}

// repeatStaticJoin handles a join that the upstream cluster has rejected with UNRELEASED_INSTANCE_ID, which is fatal to
// clients. Kafka returns it even if the instance id belongs to the same member, as when a failover resends the join.
// So this sends a temporary leave, which succeeds only for that member, and joins again.
func repeatStaticJoin(send func(kmsg.Request) (kmsg.Response, error), join *kmsg.ConsumerGroupHeartbeatRequest,
	rejection kmsg.Response) (kmsg.Response, error) {
	leave := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	leave.Version, leave.Group, leave.MemberID = join.Version, join.Group, join.MemberID
	leave.InstanceID, leave.MemberEpoch = join.InstanceID, group.StaticLeaveEpoch
	left, err := send(leave)
	if err != nil {
		return nil, err
	}
	switch err := kerr.ErrorForCode(api.FirstError(left)); {
	case err == nil:
		return send(join)
	case kerr.IsRetriable(err):
		return left, nil
	}
	return rejection, nil
}

// demandFullHeartbeat fails a heartbeat with a retriable error, after which clients send all fields again.
func (rt *Router) demandFullHeartbeat(r *queue.Request) {
	rt.loop.Fail(r, kerr.NotCoordinator.Code)
}

func (m *consumerMember) needsFullHeartbeat(req *kmsg.ConsumerGroupHeartbeatRequest) bool {
	if req.MemberEpoch != m.epoch && req.Topics == nil {
		m.forgetAssignment() // the upstream accepts the previous epoch only together with the member's partitions
	}
	return (m.assignment == nil || req.Topics == nil) && m.delivery.DemandReport(time.Now())
}

func (m *consumerMember) forgetAssignment() {
	if m.assignment != nil {
		m.assignment, m.delivery = nil, group.Delivery{}
	}
}

// repeatAssignment records a successful heartbeat, and adds the assignment to resp unless the member has reported it.
func (m *consumerMember) repeatAssignment(req *kmsg.ConsumerGroupHeartbeatRequest,
	resp *kmsg.ConsumerGroupHeartbeatResponse) {
	m.epoch = resp.MemberEpoch
	if resp.Assignment != nil {
		m.assignment = resp.Assignment
		m.delivery.Changed(time.Now())
	}
	if m.assignment == nil {
		return
	}
	if req.Topics != nil {
		m.delivery.Reported(reportsExactly(req, m.assignment))
	}
	if !m.delivery.Confirmed() {
		resp.Assignment = m.assignment
	}
}

// reportsExactly reports whether a heartbeat lists the partitions of an assignment and no others.
func reportsExactly(req *kmsg.ConsumerGroupHeartbeatRequest, a *assignment) bool {
	type partition struct {
		topic [16]byte
		index int32
	}
	missing := map[partition]bool{}
	for _, t := range a.Topics {
		for _, p := range t.Partitions {
			missing[partition{t.TopicID, p}] = true
		}
	}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			if !missing[partition{t.TopicID, p}] {
				return false
			}
			delete(missing, partition{t.TopicID, p})
		}
	}
	return len(missing) == 0
}
