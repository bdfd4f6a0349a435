package lag

import (
	"context"
	"iter"
	"slices"
	"time"
)

const (
	maxMarkerLag   = 100              // a lag this small often consists only of transaction markers
	tailDelay      = 10 * time.Second // without a commit, before a log that is still growing is read
	maxTailAge     = time.Hour        // older records may be in tiered storage, and are read only for a member
	maxTailQueries = 1000             // partitions read per poll
)

// Unread returns the lag at a committed offset, in a log that has nothing to read before first.
func Unread(offset, first, end int64) int64 { return max(0, end-max(0, offset, first)) }

// tail is the search for a record that a read_committed consumer would receive after a committed offset.
type tail struct {
	TopicPartition
	floor    int64 // the lowest offset that counts
	next     int64 // where the search continues, or the record's offset
	since    int64 // the record could not be read before this time, in Unix milliseconds
	found    bool
	atOffset bool // there is a record before floor, at the committed offset
	drained  bool // the last poll read as far as it could: to the end, or to an open transaction
}

// measure finds the lag and the first waiting record, and starts the search for that record once the offset has stopped.
func (c *partitionProgress) measure(s *observation, t timing) {
	log, now := s.log, time.UnixMilli(t.now)
	age := func(offset int64) int64 { return log.ends.age(offset, now).Milliseconds() }
	// Many applications commit the last record's offset instead of the next one.
	floor := s.offset + 1
	if s.offset < 0 {
		floor = c.baseline.end // a consumer that starts at the end has nothing to commit until a record arrives
	} else if c.advancedAt > 0 && s.committedAt > 0 && log.ends.endAt(s.committedAt) <= s.offset {
		floor = s.offset // this record was written after the commit
	}
	if c.tail != nil && c.tail.floor < floor || log.end < c.firstUnread { // the latter if the log was truncated
		c.tail = nil
	}
	var read tail
	if c.tail != nil {
		read = *c.tail
	}
	next, open := max(floor, log.start, read.next), read.drained && read.next < log.end
	if open && age(next) < MinStallWindow.Milliseconds() {
		next, read.next, open = log.end, log.end, false
	}
	if c.firstUnread = max(s.offset, log.start); !read.atOffset || s.offset < log.start {
		c.firstUnread = max(c.firstUnread, min(read.next, log.end))
	}
	s.lag, s.lagAge = Unread(s.offset, c.firstUnread, log.end), age(c.firstUnread)
	c.cause, c.stuckSince, c.waitingSince, c.backlog = "", 0, 0, 0
	if next < log.end && !open {
		c.waitingSince = max(c.movedAt, t.now-age(next), read.since)
	}
	if s.lag == 0 || s.offset < 0 {
		return
	}
	c.stuckSince, c.backlog = max(c.movedAt, t.now-s.lagAge), max(0, c.movedAt-t.now+age(next))
	switch {
	case open:
		c.cause = OpenTransaction
	case next >= log.end:
		c.cause = LastRecord
	case read.found:
		c.cause = Waiting
	}
	nearEnd := s.lag <= maxMarkerLag
	stopped := t.now-c.stuckSince >= tailDelay.Milliseconds()+c.commitGap || nearEnd && log.ends.isIdle()
	if c.tail == nil && !s.moved && stopped && (nearEnd || c.owner != "" || s.lagAge < maxTailAge.Milliseconds()) {
		c.tail = &tail{TopicPartition: TopicPartition{c.topic, c.partition}, floor: floor, next: c.firstUnread}
	}
}

// pollTails continues the unfinished searches. Until an offset has been read, it counts as lag but not toward a stall.
func (l *Poller) pollTails(ctx context.Context, now time.Time) {
	byTopic, n := map[string][]*tail{}, 0
	for _, t := range l.tails {
		t.drained = false
		if logs := l.logs[t.Topic]; int(t.Partition) < len(logs) && n < maxTailQueries {
			if t.next = max(t.next, logs[t.Partition].start); t.next < logs[t.Partition].end {
				byTopic[t.Topic], n = append(byTopic[t.Topic], t), n+1
			}
		}
	}
	for topic, tails := range byTopic {
		for more := l.config.Tails != nil; more && len(tails) > 0 && ctx.Err() == nil; {
			from := map[int32]int64{}
			for _, t := range tails {
				from[t.Partition] = t.next
			}
			more = false // after an error, the next poll tries again
			_ = l.config.Tails(ctx, topic, from, func(partition int32, records iter.Seq2[int64, time.Time], next int64) {
				for _, t := range tails {
					if t.Partition == partition && t.next == from[partition] {
						t.advance(records, next, now)
						t.drained, more = t.drained || !t.found && next >= l.logs[topic][partition].end, true
					}
				}
			})
			tails = slices.DeleteFunc(tails, func(t *tail) bool { return t.found || t.drained })
		}
	}
}

// advance records the result of reading up to next.
func (t *tail) advance(records iter.Seq2[int64, time.Time], next int64, now time.Time) {
	for offset, at := range records {
		if offset >= t.floor {
			t.found, t.next, t.since = true, offset, max(t.since, min(at.UnixMilli(), now.UnixMilli()))
			return
		}
		t.atOffset = true
	}
	if t.drained, t.next = next == t.next, next; t.drained {
		t.since = now.UnixMilli()
	}
}
