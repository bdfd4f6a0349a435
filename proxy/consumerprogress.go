package proxy

import (
	"hash/maphash"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// maxConsumerOffsets limits the offsets kept for one consumer. Beyond that, a new partition replaces an arbitrary one.
const maxConsumerOffsets = 256

var partitionSeed = maphash.MakeSeed()

// consumerProgress follows the commits of one consumer. Its member id changes when it rejoins, so all ids of a group
// that have used the same connection share one. It is guarded by clientRegistry.mu.
type consumerProgress struct {
	id         uint64
	offsets    map[uint64]int64 // its last commit, by the hash of a committedPartition
	lastCommit commitSum
	advancedAt time.Time
}

// commitSum adds up a commit. It shows an advance even if the commit has more partitions than are kept.
type commitSum struct {
	partitions uint64 // of their hashes
	offsets    int64
}

type committedPartition struct {
	topicPartition
	topicID [16]byte
}

// noteOffset records the commit of one offset, and adds it to sum.
func (c *consumerProgress) noteOffset(sum *commitSum, at committedPartition, offset int64, now time.Time) {
	key := maphash.Comparable(partitionSeed, at)
	sum.partitions += key
	sum.offsets += offset

	last, known := c.offsets[key]
	if known && offset > last {
		c.advancedAt = now
	}

	if !known && len(c.offsets) == maxConsumerOffsets {
		deleteArbitrary(c.offsets)
	}
	c.offsets[key] = offset
}

// noteSum records a whole commit, after its offsets.
func (c *consumerProgress) noteSum(sum commitSum, now time.Time) {
	if sum.partitions == c.lastCommit.partitions && sum.offsets > c.lastCommit.offsets {
		c.advancedAt = now
	}
	c.lastCommit = sum
}

// keepLaterAdvance adopts the other's last advance, if that is the later one.
func (c *consumerProgress) keepLaterAdvance(other *consumerProgress) {
	if other.advancedAt.After(c.advancedAt) {
		c.advancedAt = other.advancedAt
	}
}

// noteCommit records a member's commit.
func (r *clientRegistry) noteCommit(req *kmsg.OffsetCommitRequest) {
	r.mu.Lock()
	defer r.mu.Unlock()
	m := r.notePoll(memberKey{req.Group, req.MemberID})
	if m == nil {
		return
	}

	var sum commitSum
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			at := committedPartition{topicPartition{t.Topic, p.Partition}, t.TopicID}
			m.consumer.noteOffset(&sum, at, p.Offset, m.polledAt)
		}
	}
	m.consumer.noteSum(sum, m.polledAt)
}

// noteTxnCommit records a commit that a producer makes in a member's name (KIP-447).
func (r *clientRegistry) noteTxnCommit(req *kmsg.TxnOffsetCommitRequest) {
	r.mu.Lock()
	defer r.mu.Unlock()
	m := r.notePoll(memberKey{req.Group, req.MemberID})
	if m == nil {
		return
	}

	var sum commitSum
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			at := committedPartition{topicPartition{t.Topic, p.Partition}, t.TopicID}
			m.consumer.noteOffset(&sum, at, p.Offset, m.polledAt)
		}
	}
	m.consumer.noteSum(sum, m.polledAt)
}

// notePoll records that a member's application is running, and returns its progress. It returns nil if the member is
// unknown or has left. The caller holds mu.
func (r *clientRegistry) notePoll(key memberKey) *memberProgress {
	m := r.members[key].memberProgress
	if m == nil || m.hasLeft() {
		return nil
	}
	m.markPolled(time.Now())
	return m
}
