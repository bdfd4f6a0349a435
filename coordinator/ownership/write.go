package ownership

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kerr"
)

// Kafka stores the offsets of one request in one batch, which max.message.bytes limits to 1 MB by default.
const (
	maxWriteOffsets = 2000
	maxWriteBytes   = 256 << 10
	offsetOverhead  = 100 // bytes per offset, besides names and metadata
)

// TopicsFreshFor is how old topic metadata may be when offsets are written.
const TopicsFreshFor = 250 * time.Millisecond

// deniedTopics is the error for offsets that were rejected for lack of an ACL. It lists their topics, sorted.
type deniedTopics []string

func (topics deniedTopics) Error() string {
	return "the upstream cluster rejects some of the group's offsets: the sidecars lack the topic READ ACL on " +
		phrase.ShortList(topics, ", ")
}

func isTopicDenied(err error) bool { return errors.As(err, new(deniedTopics)) }

// nextWrite returns the next action of the current batch, starting one if needed. It returns nil if the entry must wait
// for a slot, or if nothing is left to write, which ends the batch.
func (m *Machine) nextWrite(e *entry, owner Owner) *Action {
	if !m.acquireSlot(e) {
		return nil
	}

	// Kafka accepts a commit without a member only while the group is empty.
	if e.claim.leftover {
		return &Action{Kind: Leave}
	}

	if !e.sync.hasBatch() {
		if topics := m.topicsToCheck(e); len(topics) > 0 {
			e.sync.noteCheck()
			return &Action{Kind: Check, Topics: topics}
		}
		m.changedOffsets -= len(e.sync.changes)
		e.sync.startBatch(m.nextSequence())
	}

	offsets := m.fillWrite(e, owner)
	if len(offsets) == 0 {
		m.finishBatch(e)
		m.advanceAt(e, m.now)
		return nil
	}

	// On a full disk the offsets are written without this record, because that disk may be about to be lost.
	m.recordConfirmed(e)
	m.edit(func(ed group.Editor) { ed.RecordSent(e.id, offsets) })
	return &Action{Kind: Write, Claim: e.claim.member, Offsets: offsets}
}

// topicsToCheck returns the topics of the changes whose metadata is older than TopicsFreshFor. If a topic has been
// recreated, the offsets of the old one must not be written to it. A response does not wait for that check: its commit
// is as recent as it would be on Kafka alone, and checkRecreatedTopics corrects any older one.
func (m *Machine) topicsToCheck(e *entry) []string {
	if e.sync.checked || e.sync.awaited {
		return nil
	}

	topics := map[string]bool{}
	for p := range e.sync.changes {
		topics[p.Topic] = true
	}
	return m.state.StaleTopics(slices.Collect(maps.Keys(topics)), m.now.Add(-TopicsFreshFor))
}

// fillWrite returns as many offsets of the batch as fit into one Write. It removes the partitions that need none.
func (m *Machine) fillWrite(e *entry, owner Owner) []group.Offset {
	var offsets []group.Offset
	size := 0
	for p, c := range e.sync.batch {
		o, isNeeded := m.offsetToWrite(e.id, owner, p, c)
		if !isNeeded {
			e.sync.removeFromBatch(p)
			continue
		}

		// The first offset is sent whatever its size, or the batch could never end.
		size += writeSize(e.id, o)
		isTooLarge := len(offsets) > 0 && size > cmp.Or(e.sync.writeBytes, maxWriteBytes)
		if isTooLarge || len(offsets) == maxWriteOffsets {
			break
		}

		m.watchTopic(p.Topic)
		offsets = append(offsets, o)
	}
	return offsets
}

// offsetToWrite returns the value to write for a change, or false if it is no longer to be written.
func (m *Machine) offsetToWrite(id string, owner Owner, p group.Partition, c change) (group.Offset, bool) {
	o, exists := m.state.Offset(id, p, m.cfg.Topics)
	if !exists || o.Replaced {
		return group.Offset{Partition: p, Offset: none, LeaderEpoch: -1}, c.force
	}

	// A copy came from upstream. In a transactional group, writing it back could undo a later transaction.
	if o.Imported && (!c.force || owner.Transactional()) {
		return group.Offset{}, false
	}

	if c.noMetadata {
		o.Metadata = ""
	}
	return o, true
}

func writeSize(id string, o group.Offset) int {
	return offsetOverhead + len(id) + len(o.Topic) + len(o.Metadata)
}

// confirmWrite records the offsets that the upstream cluster has accepted, even if the claim has lapsed since.
func (m *Machine) confirmWrite(e *entry, a *Action, r *Result) {
	wasRejected := func(o group.Offset) bool { return r.Codes[o.Partition] != 0 }
	stored := slices.DeleteFunc(slices.Clone(a.Offsets), wasRejected)
	e.unrecorded = append(e.unrecorded, stored...)
	m.recordConfirmed(e)
}

// recordConfirmed stores the confirmed writes in the bases, unless the disk is full. It must precede every other use of
// the bases, or a Read would take the sidecars' own offsets for someone else's.
func (m *Machine) recordConfirmed(e *entry) {
	if len(e.unrecorded) == 0 {
		return
	}

	isRecorded := m.edit(func(ed group.Editor) { ed.RecordStored(e.id, e.unrecorded) })
	if isRecorded {
		e.unrecorded = nil
	}
}

// finishWrite handles the response to a Write, and ends the batch if that was its last one.
func (m *Machine) finishWrite(e *entry, a *Action, r *Result) {
	// The batch is gone if the claim has lapsed meanwhile.
	if !e.sync.hasBatch() {
		return
	}

	written, err := m.applyWriteCodes(e, a.Offsets, r.Codes)
	if err != nil {
		m.actionFailed(e, a, &Result{Err: err})
		return
	}
	m.status.MirroredOffsets += int64(len(written))
	m.accessRestored(e)

	if m.Owner(e.id).Transactional() {
		recorded := m.markWritten(e, written)
		if !recorded {
			m.invalidate(e)
		}
	}
	if len(e.sync.batch) == 0 {
		m.finishBatch(e)
	}
}

// applyWriteCodes removes the sent offsets from the batch, except those that are retried in a smaller form. It returns
// the accepted ones, or the first error that fails the whole Write.
func (m *Machine) applyWriteCodes(
	e *entry, sent []group.Offset, codes map[group.Partition]int16,
) (written []group.Offset, err error) {
	size := 0
	for _, o := range sent {
		size += writeSize(e.id, o)
	}

	var bases map[group.Partition]group.Base
	if len(codes) > 0 {
		bases = m.state.Bases(e.id)
	}

	for _, o := range sent {
		code := codes[o.Partition]
		tooLarge := code == kerr.OffsetMetadataTooLarge.Code || code == kerr.InvalidCommitOffsetSize.Code
		switch {
		case code == 0:
			written = append(written, o)
		case code == kerr.TopicAuthorizationFailed.Code && isConfirmed(o, bases):
			// Kafka has had this offset since before the ACL was revoked.
			written = append(written, o)
		case code == kerr.TopicAuthorizationFailed.Code:
			e.sync.noteDeniedTopic(o.Topic)
		case code == kerr.UnknownTopicOrPartition.Code:
			// The offset of a deleted partition is dropped. If the partition exists, a later batch tries again.
			_, partitions, exists := m.cfg.Topics.Topic(o.Topic)
			if exists && o.Index < partitions {
				e.sync.noteRejection(kerr.UnknownTopicOrPartition)
			}
		case code == kerr.InvalidCommitOffsetSize.Code && len(sent) > 1:
			e.sync.writeBytes = size / 2
			continue
		case tooLarge && o.Metadata != "":
			e.sync.omitMetadata(o.Partition)
			continue
		default:
			return nil, kerr.ErrorForCode(code)
		}
		e.sync.removeFromBatch(o.Partition)
	}
	return written, nil
}

// markWritten turns the commits of a transactional group into copies, so that they are never written over the outcome
// of a later transaction. It reports false if the disk is full.
func (m *Machine) markWritten(e *entry, written []group.Offset) bool {
	return m.editOrRetry(e, func(ed group.Editor) {
		for _, o := range written {
			// A newer commit has yet to be written, so it must not become a copy.
			_, committedAgain := e.sync.changes[o.Partition]
			local, _ := m.state.Offset(e.id, o.Partition, m.cfg.Topics)
			if !committedAgain && local.Offset == o.Offset {
				ed.MarkImported(e.id, o.Partition)
			}
		}
	})
}

// finishBatch ends a batch whose offsets have all been written or skipped.
func (m *Machine) finishBatch(e *entry) {
	e.sync.endBatch(m.now)

	// The lag of whatever has changed during the batch counts from now.
	if len(e.sync.changes) > 0 || e.sync.phase != known {
		m.markBehind(e)
	}

	if e.sync.rejected != nil {
		m.offsetsRejected(e)
		return
	}
	m.mirrorSucceeded(e)
}

// mirrorSucceeded ends the backoff and any trouble of a group whose offsets have reached the upstream cluster.
func (m *Machine) mirrorSucceeded(e *entry) {
	m.succeed(e)

	// A rejected claim remains trouble, although commits are mirrored without one.
	if e.claim.rejection == nil {
		m.endTrouble(e)
	}
}

// offsetsRejected handles a batch of which the upstream cluster has rejected some offsets.
func (m *Machine) offsetsRejected(e *entry) {
	if isTopicDenied(e.sync.rejected) && m.Owner(e.id).Phase == Writing {
		m.cancelHandover(e, e.sync.rejected)
	}

	// The offsets of a deleted group need no retry, because DeleteGroup removes them.
	if m.state.Info(e.id).Exists {
		m.retryRejected(e)
	}
}

// retryRejected backs off, and has the group compared, which finds the rejected offsets again. A missing ACL is
// reported at once, and other errors only if they persist.
func (m *Machine) retryRejected(e *entry) {
	err := e.sync.rejected
	m.failAfterResponse(e, &Action{Kind: Write, startedAt: m.now}, err)
	e.retry.isPartial = true
	m.invalidate(e)

	if isTopicDenied(err) {
		m.setTrouble(e, err.Error())
	} else if e.retry.failures > troubleAfter {
		m.reportRepeatedFailure(e, err)
	}
}
