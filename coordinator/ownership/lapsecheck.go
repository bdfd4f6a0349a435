package ownership

import (
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// If a group's upstream offsets changed while its claim had lapsed, its members are removed. But the offsets of a busy
// transactional group always change, because its last transaction ends after the last Read. Its members stay if
//
//  1. each changed or pending offset may be one that they have sent in a transaction, and
//  2. the placeholder's new generation shows that no other consumer has joined the group. The first condition is not
//     enough: that transaction may have been aborted, and another consumer may have stopped at the same offset.
//
// Transactional commits wait for the Join that checks the second condition. The owner record has the old generation
// until then, so that a failover cannot skip the check. It cannot detect a commit from a client that did not join.
//
// Replicating the sent offsets would cost a record per transaction, so they are saved only during an upstream outage.
// If a new active sidecar finds no saved offsets, it treats every change as another client's.

const (
	// generationsPerLapse is how far Kafka's generation advances when the placeholder expires and then joins again.
	generationsPerLapse = 2

	maxSavedPartitions = 3000 // keeps the owner record below replicate.MaxRecordBytes, even with the longest topic names
)

// lapseCheck is what a transactional group must remember for those conditions.
type lapseCheck struct {
	// sent has the last two accepted offsets for each partition, newest first, until their outcome is read.
	// Two are needed because the newest may be pending or aborted. -1 stands for none.
	sent       map[group.Partition][2]int64
	generation int32 // the placeholder's, as of its last Join; 0 if it is unknown
}

// noteSentOffsets records a transactional commit. If accepted is false, the commit got no response, and only its
// partitions are recorded: its offsets may be pending, but the producer cannot commit that transaction.
func (m *Machine) noteSentOffsets(e *entry, req *kmsg.TxnOffsetCommitRequest, accepted bool) {
	if e.lapse.sent == nil {
		e.lapse.sent = map[group.Partition][2]int64{}
	}
	for _, t := range req.Topics {
		name := m.topicName(t.Topic, t.TopicID)
		for _, p := range t.Partitions {
			partition := group.Partition{Topic: name, Index: p.Partition}
			last, seen := e.lapse.sent[partition]
			if !seen {
				last = [2]int64{-1, -1}
			}
			if accepted && last[0] != p.Offset {
				last = [2]int64{p.Offset, last[0]}
			}
			e.lapse.sent[partition] = last
		}
	}
}

// saveLapseCheck replicates a group's lapseCheck if the upstream cluster has stopped responding, so that it survives a
// failover during the outage.
func (m *Machine) saveLapseCheck(e *entry) {
	if n := len(e.lapse.sent); n == 0 || n > maxSavedPartitions || hasSavedLapseCheck(m.state, e.id) {
		return
	}
	if since, silent := m.silentSince(e); silent && m.now.Sub(later(since, e.sync.transactedAt)) >= silentAfter {
		m.putLapseCheck(e, e.lapse)
	}
}

// discardSavedLapseCheck is called when the upstream cluster responds again, which outdates the saved copy.
func (m *Machine) discardSavedLapseCheck(e *entry) {
	if hasSavedLapseCheck(m.state, e.id) {
		m.putLapseCheck(e, lapseCheck{})
	}
}

// putLapseCheck ignores a full disk: without a current copy the members are normally removed, and the generation is
// checked in any case.
func (m *Machine) putLapseCheck(e *entry, c lapseCheck) {
	if owner := m.Owner(e.id); owner.Transactional() {
		m.edit(func(ed group.Editor) { putOwnerWithCheck(ed, e.id, owner, m.generationBeforeLapse(e.id), c) })
	}
}

// offsetChange is what a Read shows about a group's upstream offsets. Higher values take precedence.
type offsetChange uint8

const (
	unchanged     offsetChange = iota
	ownChange                  // the members' own transactions can explain the change
	foreignChange              // they cannot
)

// classify returns who may have changed an offset. A partition's first offset never counts as the members' own: Kafka
// deletes an empty group without offsets, and its generation then starts again.
func (c *lapseCheck) classify(local, upstream group.Offset) offsetChange {
	if sent, ok := c.sent[upstream.Partition]; ok && local.Offset >= 0 && slices.Contains(sent[:], upstream.Offset) {
		return ownChange
	}
	return foreignChange
}

// classifyPending is like classify for the partitions whose offsets an open transaction is about to change.
func (c *lapseCheck) classifyPending(pending []group.Partition) (change offsetChange) {
	for _, p := range pending {
		if _, ok := c.sent[p]; !ok {
			return foreignChange
		}
		change = ownChange
	}
	return change
}

// startLapseCheck keeps a group's members for now, and records the generation that the next Join is compared with.
func (m *Machine) startLapseCheck(ed group.Editor, e *entry) {
	putOwnerWithCheck(ed, e.id, m.Owner(e.id), e.lapse.generation, lapseCheck{})
}

// finishLapseCheck notes the placeholder's generation after a Join. If members were kept after a lapse and others may
// have joined, it removes them. It reports false if the disk is full.
func (m *Machine) finishLapseCheck(e *entry, generation int32) bool {
	before := m.generationBeforeLapse(e.id)
	if before != 0 && !m.editOrRetry(e, func(ed group.Editor) {
		if generation == before+generationsPerLapse {
			putOwner(ed, e.id, m.Owner(e.id))
		} else {
			m.removeMembers(ed, e.id, changedWhileUnclaimed)
		}
	}) {
		return false
	}
	e.lapse.generation = generation
	return true
}

// failLapseCheck removes the members that were kept after a lapse, because the placeholder cannot join. No
// generation is 0, so the check cannot pass.
func (m *Machine) failLapseCheck(e *entry) { m.finishLapseCheck(e, 0) }
