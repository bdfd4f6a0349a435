package ownership

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// The members of a stale group may have died long ago, together with their sidecar. A merge that depends on whether they
// are alive (outcomeOf) waits until one of them sends a request, or all have had time to.

// membersReturnWithin is that time. It is librdkafka's reconnect.backoff.max.ms, the longest among the usual clients.
const membersReturnWithin = 10 * time.Second

// noteConsumer records what a request that needs an import shows about the group's consumers.
func (m *Machine) noteConsumer(e *entry, r *Request) {
	switch {
	case m.isFromRunningConsumer(r):
		e.demand.consumerAt = m.now
	case m.haveAllLeft(e.id):
		// This request may add a member, which must not be taken for one of them.
		e.demand.consumerAt = time.Time{}
	}
}

func (m *Machine) haveAllLeft(id string) bool {
	info := m.state.Info(id)
	return info.HadMembers && info.Members == 0
}

// isFromRunningConsumer reports whether a request comes from a member, or is a commit in a group that never had one.
func (m *Machine) isFromRunningConsumer(r *Request) bool {
	isCommit := r.Body.Key() == int16(kmsg.OffsetCommit)
	return m.state.HasMember(r.Group, senderOf(r.Body)) || (isCommit && !m.state.Info(r.Group).HadMembers)
}

// hasLiveConsumer reports whether a stale group has a consumer that has recently sent a request.
func (m *Machine) hasLiveConsumer(e *entry) bool {
	return !m.haveAllLeft(e.id) && m.now.Sub(e.demand.consumerAt) < ClaimSession
}

// membersMayReturn reports whether it is too early to tell that a stale group's members are dead. The entry is then
// revisited.
func (m *Machine) membersMayReturn(e *entry) bool {
	if m.state.Info(e.id).Members == 0 || m.hasLiveConsumer(e) {
		return false
	}
	since := later(time.UnixMilli(m.importOf(e.id).at), m.servingAt)
	return !m.dueOrRevisit(e, since.Add(membersReturnWithin))
}
