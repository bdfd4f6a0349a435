package ownership

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// If a group's upstream offsets changed while its claim had lapsed, its members are removed. But the offsets of a busy
// transactional group always change, because its last transaction ends after the last Read. Its members stay if
//
//  1. each changed offset is one that they have sent in a transaction, and
//  2. the placeholder's new generation shows that no other consumer has been in the group. The first condition is not
//     enough: that transaction may have been aborted, and another consumer may have stopped at the same offset.
//
// Transactional commits wait until the second condition has been checked.

// generationsPerLapse is how far Kafka's generation advances when the placeholder expires and then joins again.
const generationsPerLapse = 2

// outcomes tracks a group's transactions whose outcome the sidecars have not read yet.
type outcomes struct {
	// sent has the last two offsets of each partition: the newer one may be pending or aborted.
	sent       map[group.Partition][2]int64
	generation int32 // the placeholder's, as of its last Join; 0 if it has not joined
	unverified bool  // the members have stayed after a lapse, and the next Join must show that no one else came
}

// noteSent remembers the offsets of a transactional commit that the upstream cluster has accepted.
func (m *Machine) noteSent(e *entry, req *kmsg.TxnOffsetCommitRequest) {
	if e.outcomes.sent == nil {
		e.outcomes.sent = map[group.Partition][2]int64{}
	}
	for _, t := range req.Topics {
		name := m.topicName(t.Topic, t.TopicID)
		for _, p := range t.Partitions {
			partition := group.Partition{Topic: name, Index: p.Partition}
			last, seen := e.outcomes.sent[partition]
			if seen && last[0] != p.Offset {
				e.outcomes.sent[partition] = [2]int64{p.Offset, last[0]}
			} else if _, exists := m.state.Offset(e.id, partition, m.cfg.Topics); exists && !seen { // bounds the map
				e.outcomes.sent[partition] = [2]int64{p.Offset, p.Offset}
			}
		}
	}
}

// mayBeOwn reports whether an upstream offset may be the outcome of a member's transaction, and the next Join can
// confirm that.
func (e *entry) mayBeOwn(o group.Offset) bool {
	sent, ok := e.outcomes.sent[o.Partition]
	return ok && (sent[0] == o.Offset || sent[1] == o.Offset) && e.outcomes.generation > 0 && !e.claim.isHeld()
}

// verifyOutcomes is called with the placeholder's generation after a Join, or 0 if that was rejected. It removes
// the members if they have stayed after a lapse although others may have used the group. It reports false if the disk is
// full.
func (m *Machine) verifyOutcomes(e *entry, generation int32) bool {
	remove := func(ed group.Editor) { m.removeMembers(ed, e.id, changedWhileUnclaimed) }
	if e.outcomes.unverified && generation != e.outcomes.generation+generationsPerLapse && !m.editOrRetry(e, remove) {
		return false
	}
	e.outcomes.generation, e.outcomes.unverified = generation, false
	return true
}
