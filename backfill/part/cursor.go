package part

import (
	"cmp"
	"slices"
	"sort"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// none stands for an offset that does not exist.
const none = -1

// hole is a run of offsets without a record for the application. to is the first offset after it.
type hole struct{ from, to int64 }

// cursor is the progress in one partition. By key, an offset counts as delivered once it has been scanned, and the records
// are only those of the part.
type cursor struct {
	rangefile.Range
	// pieces are the file's offsets within Range. Only a part by key can have several.
	pieces rangefile.Ranges
	// origin is the group's offset before the application commits.
	origin int64

	// limit is where deliveries end: at Stop, or one before while the last offset is held back (holdBackEnd).
	limit         int64
	isEndReleased bool
	// next is the offset after the last batch that was delivered. Everything from Start up to it has been delivered.
	next int64
	// isDelivered is set once there are no more records before limit. After compaction, next can be lower.
	isDelivered bool
	// lastRecord is the offset of the last delivered record of the range that a consumer receives, or none.
	lastRecord int64
	// hole follows the last record in the latest response.
	hole hole

	lastFetch  int64 // the offset in the latest Fetch, or none
	lastCommit int64 // the offset in the latest OffsetCommit, which may have been rejected; or none
	committed  int64 // the application's committed offset, or none

	// settled is the highest commit that a later one has confirmed, or Start. unsettled has those after it, in order.
	settled   int64
	unsettled []commit

	// From the broker's latest response.
	end, lastStable int64
	fetchError      error
}

func newCursor(pieces rangefile.Ranges, origin int64) *cursor {
	r := pieces.Spans()[0]
	return &cursor{
		Range:      r,
		pieces:     pieces,
		origin:     origin,
		limit:      r.Stop,
		next:       r.Start,
		lastRecord: none,
		lastFetch:  none,
		lastCommit: none,
		committed:  none,
		settled:    r.Start,
		end:        r.Stop,
		lastStable: r.Stop,
	}
}

func (c *cursor) name() string { return phrase.Partition(c.Topic, c.Partition) }

// skipGap moves an offset that is before a piece, and in no other, to the start of that piece.
func (c *cursor) skipGap(offset int64) int64 {
	i := sort.Search(len(c.pieces), func(i int) bool { return c.pieces[i].Stop > offset })
	if i == len(c.pieces) {
		return offset
	}
	return max(offset, c.pieces[i].Start)
}

// before returns the file's offsets that are lower than some offset.
func (c *cursor) before(offset int64) rangefile.Ranges {
	rest := c.Range
	rest.Start = offset
	return c.pieces.Subtract(rangefile.Ranges{rest})
}

// countBefore returns the size of before(offset).
func (c *cursor) countBefore(offset int64) (count int64) {
	for _, piece := range c.pieces {
		piece.Stop = min(piece.Stop, offset)
		count += piece.Count()
	}
	return count
}

// skipHoles moves a fetch past delivered batches that have no more records for it. kafka-go asks again for a batch whose
// end compaction has removed, and might get only that batch forever.
func (c *cursor) skipHoles(offset int64) int64 {
	if offset >= c.hole.from {
		return max(offset, c.hole.to)
	}
	return offset
}

// holdBackEnd keeps the last offset from the application if the log ends there too. Clients fetch far ahead, so a seek to
// the end of the log would otherwise look just like having read everything.
func (c *cursor) holdBackEnd() {
	if c.end <= c.Stop && !c.isDelivered && !c.isEndReleased {
		c.limit = c.Stop - 1
	}
}

// releaseEnd ends holdBackEnd once the application has committed its way there, or has stopped committing.
func (c *cursor) releaseEnd(idleFor time.Duration) {
	hasArrived := c.committed >= c.lastRecord || idleFor >= commitWait
	if c.limit < c.Stop && c.isDelivered && hasArrived {
		c.limit = c.Stop
		c.isEndReleased = true
		c.isDelivered = c.next >= c.Stop
	}
}

// isOneShort reports whether the committed offset is that of the range's last record. Either the application has not
// processed that record, or it commits the offsets of records instead of the next ones.
func (c *cursor) isOneShort() bool { return c.isDelivered && c.committed == c.lastRecord }

// isFinished reports whether a range is delivered, and its last record committed.
func (m *Machine) isFinished(c *cursor) bool { return m.isFinishedBy(c, c.committed) }

// isFinishedBy reports whether a range is finished if this offset is committed.
func (m *Machine) isFinishedBy(c *cursor, committed int64) bool {
	if c.lacksRecords() {
		return false
	}
	if m.options.AcceptLastOffset && committed == c.lastRecord {
		return true
	}
	return c.lastRecord == none || committed > c.lastRecord
}

// lacksRecords reports whether some of the range has yet to be delivered, if only the offset that is held back.
func (c *cursor) lacksRecords() bool { return !c.isDelivered || c.limit < c.Stop }

func (m *Machine) isAllDelivered() bool {
	return !slices.ContainsFunc(m.cursors, (*cursor).lacksRecords)
}

func (m *Machine) firstUnfinished() *cursor {
	for _, c := range m.cursors {
		if !m.isFinished(c) {
			return c
		}
	}
	return nil
}

// cursorOf returns the cursor of a partition, or nil if it is not in the part. A request has a topic's name or its id.
func (m *Machine) cursorOf(topic string, id rangefile.TopicID, partition int32) *cursor {
	return m.byPartition[group.Partition{Topic: cmp.Or(topic, m.topicNames[id]), Index: partition}]
}
