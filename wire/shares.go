package wire

import (
	"encoding/binary"
	"errors"
)

// findShare finds the new leaders' addresses at the end of a ShareFetch or ShareAcknowledge response.
func (a *addresses) findShare(r *reader, version int16, fetch bool) {
	for topics := skipShareHeader(r, version, fetch); topics > 0 && r.err == nil; topics-- {
		r.skip(16)
		for partitions := r.partialArrayLen(); partitions > 0 && r.err == nil; partitions-- {
			skipSharePartitionHeader(r, fetch)
			if fetch {
				r.skipBytes(true)
				skipAcquiredRecords(r)
			}
			r.skipTags()
		}
		r.skipTags()
	}
	for n := r.partialArrayLen(); n > 0 && r.err == nil; n-- {
		a.readBroker(r, true)
		r.skipTags()
	}
}

// ShareFetchScanner scans a ShareFetch response incrementally, starting after the size prefix, to find the new leaders'
// addresses (KIP-951). They follow all the records, so without it a response of many megabytes would have to be
// buffered.
type ShareFetchScanner struct {
	version        int16
	started        bool
	topicsLeft     int
	partitionsLeft int  // partitions left in the current topic
	recordsSkipped bool // the current partition's records have been skipped
}

// NewShareFetchScanner returns a scanner for a response of the given version.
func NewShareFetchScanner(version int16) *ShareFetchScanner {
	return &ShareFetchScanner{version: version}
}

// Next continues the scan and returns how many bytes can be relayed. That may exceed len(ahead), because records need
// no inspection. ErrShort means that ahead must be longer. 0 means that the rest of the response is for [HideLeaders].
func (s *ShareFetchScanner) Next(ahead []byte) (pass int, err error) {
	r := &reader{b: ahead, flexible: true}
	for !s.started || s.topicsLeft > 0 {
		next := *s
		records := next.step(r)
		if errors.Is(r.err, ErrShort) && pass > 0 {
			return pass, nil
		}
		if r.err != nil {
			return 0, r.err
		}
		*s = next
		if pass = r.pos + records; pass >= len(ahead) {
			return pass, nil
		}
		r.pos = pass
	}
	return pass, nil
}

// step advances by one element. If it stops at a partition's records, it returns their length.
func (s *ShareFetchScanner) step(r *reader) (records int) {
	switch {
	case !s.started:
		r.skip(4) // the correlation id
		r.skipTags()
		s.started = true
		s.topicsLeft = skipShareHeader(r, s.version, true)
	case s.partitionsLeft == 0:
		r.skip(16)
		s.partitionsLeft = r.partialArrayLen()
		if s.partitionsLeft == 0 {
			s.endTopic(r)
		}
	case !s.recordsSkipped:
		skipSharePartitionHeader(r, true)
		s.recordsSkipped = true
		return max(r.length(), 0)
	default:
		skipAcquiredRecords(r)
		r.skipTags()
		s.recordsSkipped = false
		s.partitionsLeft--
		if s.partitionsLeft == 0 {
			s.endTopic(r)
		}
	}
	return 0
}

func (s *ShareFetchScanner) endTopic(r *reader) {
	r.skipTags()
	s.topicsLeft--
}

// skipShareHeader skips to the topics and returns their number.
func skipShareHeader(r *reader, version int16, fetch bool) (topics int) {
	r.skip(4 + 2) // throttle time, error code
	r.skipString(true)
	// ShareFetch has the acquisition lock timeout from v1, and ShareAcknowledge from v2.
	firstWithLockTimeout := int16(2)
	if fetch {
		firstWithLockTimeout = 1
	}
	if version >= firstWithLockTimeout {
		r.skip(4)
	}
	return r.partialArrayLen()
}

// skipSharePartitionHeader skips the fields of a partition that precede its records or, in ShareAcknowledge, its tags.
func skipSharePartitionHeader(r *reader, fetch bool) {
	r.skip(4 + 2) // partition, error code
	r.skipString(true)
	if fetch {
		r.skip(2) // acknowledge error code
		r.skipString(true)
	}
	r.skip(4 + 4) // leader id, leader epoch
	r.skipTags()
}

func skipAcquiredRecords(r *reader) {
	for n := r.partialArrayLen(); n > 0 && r.err == nil; n-- {
		r.skip(8 + 8 + 2)
		r.skipTags()
	}
}

// paddingTag is a tag number that no response uses.
const paddingTag = 0x7f

// HideLeaders removes the leaders' addresses from the end of a response, in place. The frame size has already been
// sent, so it fills the space with a tag that clients skip. Clients still find the new leaders by the ids in the
// partitions.
func HideLeaders(end []byte) error {
	r := &reader{b: end, flexible: true}
	leaders := r.partialArrayLen()
	if r.err != nil {
		return r.err
	}
	if leaders == 0 {
		return nil
	}
	if len(end) < 4 {
		return ErrShort
	}
	hidden := append(end[:0], 1, 1) // empty leader array, one tag
	tag := uint64(paddingTag)
	size := len(end) - 2 - 1 - 1
	for 2+uvarintLen(tag)+uvarintLen(uint64(size))+size > len(end) {
		size--
	}
	// One byte is left over, and a larger size would overshoot, so use a two-byte tag.
	if 2+uvarintLen(tag)+uvarintLen(uint64(size))+size < len(end) {
		tag += 1 << 7
	}
	hidden = binary.AppendUvarint(hidden, tag)
	hidden = binary.AppendUvarint(hidden, uint64(size))
	clear(end[len(hidden):])
	return nil
}

func uvarintLen(v uint64) int {
	return len(binary.AppendUvarint(make([]byte, 0, binary.MaxVarintLen64), v))
}
