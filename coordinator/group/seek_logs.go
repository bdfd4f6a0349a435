package group

import "time"

// A commit that no gate explains is judged by where the log ended when its reader began, and by where it starts now.

// LogEndQuery asks where a log ends, for the current reader of a rewind.
type LogEndQuery struct {
	Partition
	watch  uint64
	reader uint32
}

func (c *control) logEndQuery(seek *Seek) LogEndQuery {
	return LogEndQuery{seek.partition(), c.watchID(seek), seek.Reader}
}

// MissingLogEnds returns what SetLogEnds has yet to answer.
func (s *State) MissingLogEnds() (queries []LogEndQuery) {
	s.eachSeek((*Seek).needsLogEnd, func(c *control, seek *Seek) {
		if s.isUpstreamTopic(seek.Topic) {
			queries = append(queries, c.logEndQuery(seek))
		}
	})
	return queries
}

// SetLogEnds stores high watermarks. They must have been requested after MissingLogEnds returned the query, in the same
// activation.
func (s *State) SetLogEnds(ends map[LogEndQuery]int64) {
	s.eachSeek((*Seek).needsLogEnd, func(c *control, seek *Seek) {
		if end, found := ends[c.logEndQuery(seek)]; found {
			seek.setLogEnd(end)
		}
	})
}

func (s *State) isUpstreamTopic(name string) bool {
	return !s.cfg.LocalOffsetsTopic || name != OffsetsTopic
}

// DoubtedPartitions returns the partitions whose last commit was deferred or dropped. SetLogStarts should be called for them
// regularly.
func (s *State) DoubtedPartitions() (partitions []Partition) {
	s.eachSeek((*Seek).IsInDoubt, func(_ *control, seek *Seek) {
		if s.isUpstreamTopic(seek.Topic) {
			partitions = append(partitions, seek.partition())
		}
	})
	return partitions
}

// SetLogStarts keeps the stored offsets of those partitions within their logs. At an offset that has expired, the next
// consumer would apply auto.offset.reset, and with latest skip the rest of the replay.
func (s *State) SetLogStarts(now time.Time, starts map[Partition]int64) Effects {
	s.begin(now)
	s.eachSeek((*Seek).IsInDoubt, func(c *control, seek *Seek) {
		c.raiseStoredOffset(s, seek, min(starts[seek.partition()], max(seek.Deferred, seek.Dropped)), seek.Metadata)
	})
	return s.finish()
}
