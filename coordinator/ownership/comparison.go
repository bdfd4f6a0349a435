package ownership

import (
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Anyone can reset an unclaimed group in Kafka. A member that has started from an outdated offset is made to rejoin,
// but nothing makes an assign() consumer fetch its offsets again. So while an unclaimed mirrored group has no members,
// a consumer's offset fetch waits for a comparison with upstream, or gets a retriable error.

// needsComparison reports whether a request must wait for a Read because the upstream offsets may have changed. The
// entry may be nil.
func (m *Machine) needsComparison(e *entry, id string, req kmsg.Request) bool {
	// A fetch counts even if it names no topics, because that is how franz-go's consumers ask.
	wanted := intentOf(req)
	fetchesEmptyGroup := wanted == toFetch && m.state.Info(id).Members == 0 && m.mirrorsOwnOffsets(id)
	isFirstJoin := wanted.joins() && m.isMemberless(id)
	keptOthersOut := e != nil && e.claim.hasKeptOthersOut()
	mayBeChanged := (fetchesEmptyGroup || isFirstJoin) && !keptOthersOut

	mayBeDeleted := wanted == toFetch && m.namesTopicWithoutID(req) && m.mirrorsOwnOffsets(id)
	if !mayBeChanged && !mayBeDeleted {
		return false
	}
	return m.mayImport(id) && !e.isDenied() && !m.state.UsesOnlyLocalTopic(req, m.cfg.Topics)
}

// namesTopicWithoutID reports whether a request names a topic whose recreation the sidecars might not recognize. Kafka
// then shows it by having deleted the topic's offsets, which no claim prevents.
func (m *Machine) namesTopicWithoutID(req kmsg.Request) bool {
	return slices.ContainsFunc(group.TopicsOf(req, m.cfg.Topics), func(name string) bool {
		id, _, isKnown := m.cfg.Topics.Topic(name)
		return isKnown && id == [16]byte{}
	})
}

// wasReadFor reports whether a Read has begun and ended since the request arrived. An earlier one does not count,
// because a partition can move from a direct consumer at any moment. The entry may be nil.
func (e *entry) wasReadFor(r *Request) bool {
	return e != nil && r.Wait.precedes(e.demand.readStart)
}

// mustBeCompared reports whether a request that waits for a Read is a consumer's fetch that cannot do without it.
// Members that are known only from the log do not count, because they may have died long ago.
func (m *Machine) mustBeCompared(r *Request) bool {
	isConsumerFetch := intentOf(r.Body) == toFetch && r.ClientID != api.CommandClientID
	return isConsumerFetch && m.isMirrored(r.Group) && !m.hasHeardFromMember(r.Group)
}

// fetchesTimeOut reports whether one of a group's fetches has recently waited for a Read in vain.
func (m *Machine) fetchesTimeOut(id string) bool {
	e := m.entries[id]
	return e != nil && m.now.Sub(e.demand.timedOutAt) < ErrorGap
}
