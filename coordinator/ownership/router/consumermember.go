package router

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/twmb/franz-go/pkg/kmsg"
)

type assignment = kmsg.ConsumerGroupHeartbeatResponseAssignment

// memberStage is how far a migration has got with a KIP-848 member.
type memberStage uint8

const (
	consuming memberStage = iota // it gets the assignments of the upstream coordinator
	revoking                     // it gets empty assignments, and may still own partitions
	revoked                      // it gets empty assignments, and last reported no partitions
)

// unknownEpoch differs from the epoch of every member that has joined.
const unknownEpoch = 0

// consumerMember is a KIP-848 member of a group that is migrating or owned by the upstream cluster. It is replaced when
// its eviction starts or is cancelled, so that responses still in flight cannot change the new state.
type consumerMember struct {
	stage      memberStage
	assignment *assignment // the last one from the upstream; nil if unknown
	delivery   group.Delivery
	epoch      int32 // the one expected in its next heartbeat; unknownEpoch until the upstream has responded

	inFlight   int  // relayed heartbeats without a response
	overlapped bool // several were in flight, so their order at the upstream is unknown; lasts until none is
}

// trackConsumer starts tracking a member from scratch.
func (rt *Router) trackConsumer(key memberKey, stage memberStage) *consumerMember {
	member := &consumerMember{stage: stage}
	putBounded(&rt.consumers, key, member)
	return member
}

func (m *consumerMember) isBeingEvicted() bool { return m.stage != consuming }

// omitsPartitions reports whether a heartbeat leaves out the member's partitions, which means that they are unchanged.
func omitsPartitions(req *kmsg.ConsumerGroupHeartbeatRequest) bool { return req.Topics == nil }

// risksFencing reports whether the upstream might fence the member for this heartbeat. One with an unexpected epoch may
// have missed a response, and Kafka accepts the previous epoch only together with the member's partitions.
func (m *consumerMember) risksFencing(req *kmsg.ConsumerGroupHeartbeatRequest) bool {
	return omitsPartitions(req) && req.MemberEpoch != m.epoch
}

func (m *consumerMember) expectEpoch(epoch int32) { m.epoch = epoch }

// recordRevocation updates the stage of a member that is being evicted, if its heartbeat shows what it still owns.
func (m *consumerMember) recordRevocation(req *kmsg.ConsumerGroupHeartbeatRequest) {
	if omitsPartitions(req) {
		return
	}
	if !ownership.ReportsPartitions(req) {
		m.stage = revoked
		return
	}

	const matchesAssignment = false
	m.stage = revoking
	m.delivery.Reported(matchesAssignment)
}

// admit decides whether an incremental heartbeat is relayed. If not, the caller must demand a full one: it shows what
// the member owns, and makes the upstream send the assignment again. [group.Delivery] limits how often that happens.
func (m *consumerMember) admit(req *kmsg.ConsumerGroupHeartbeatRequest) (admitted bool) {
	if m.risksFencing(req) {
		m.forgetAssignment()
	}

	canCheckDelivery := m.assignment != nil && !omitsPartitions(req)
	if canCheckDelivery {
		return true
	}
	return !m.delivery.DemandReport(time.Now())
}

// startHeartbeat records that a heartbeat is being relayed. Each call must be followed by one to finishHeartbeat.
func (m *consumerMember) startHeartbeat() {
	m.epoch = unknownEpoch
	m.inFlight++
	if m.inFlight > 1 {
		m.overlapped = true
	}
}

// finishHeartbeat records the outcome of a relayed heartbeat, and may add the assignment to its response.
func (m *consumerMember) finishHeartbeat(req *kmsg.ConsumerGroupHeartbeatRequest, response kmsg.Response, err error) {
	m.inFlight--

	// After a failure or an overlap, the upstream may have a newer assignment than the last one that was seen.
	resp, succeeded := successfulHeartbeat(response, err)
	if !succeeded || m.overlapped {
		m.forgetAssignment()
		m.overlapped = m.inFlight > 0
		return
	}
	m.repeatAssignment(req, resp)
}

// successfulHeartbeat returns the response to a relayed heartbeat, and whether there is one without an error code.
func successfulHeartbeat(response kmsg.Response, err error) (*kmsg.ConsumerGroupHeartbeatResponse, bool) {
	resp, ok := response.(*kmsg.ConsumerGroupHeartbeatResponse)
	return resp, err == nil && ok && resp.ErrorCode == 0
}

// forgetAssignment makes the member's assignment unknown, so that a full heartbeat is demanded.
func (m *consumerMember) forgetAssignment() {
	// Resetting the delivery again would lift its limit on such demands.
	if m.assignment == nil {
		return
	}
	m.assignment = nil
	m.delivery = group.Delivery{}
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

	if !omitsPartitions(req) {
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
