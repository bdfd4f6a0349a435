package group

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"
)

// Each client connection is a session, and its requests are numbered by ordinals. A session's record lists the requests
// that emitted records, and is written in the same append as those records. A request that is retried after a failover
// is therefore executed only once (as in RIFL and Raft client sessions).

// sessionEntry holds the latest record value of one session.
type sessionEntry struct {
	id         Session
	value      []byte
	prev, next *sessionEntry
}

// sessionTable indexes sessions by id and orders them by when they were written. Live traffic keeps that order, but
// records can be applied in any order, in which case unsorted is set.
type sessionTable struct {
	byID     map[Session]*sessionEntry
	ring     sessionEntry // not a session: next is the least recently written one, and prev the most recently
	unsorted bool
}

// sessionState is a session's decoded value.
type sessionState struct {
	highestOrdinal uint64 // the highest ordinal that emitted records
	doneMask       uint64 // bit i is set if ordinal highestOrdinal-i emitted records
	term, seq      uint64 // when the record was written, for eviction order
}

func (v sessionState) encode() []byte {
	dst := make([]byte, 0, 34)
	dst = binary.BigEndian.AppendUint16(dst, uint16(sessionVersion))
	dst = binary.BigEndian.AppendUint64(dst, v.highestOrdinal)
	dst = binary.BigEndian.AppendUint64(dst, v.doneMask)
	dst = binary.BigEndian.AppendUint64(dst, v.term)
	return binary.BigEndian.AppendUint64(dst, v.seq)
}

func decodeSession(value []byte) (v sessionState) {
	r := kbin.Reader{Src: value}
	if r.Int16() != sessionVersion {
		return v
	}
	v.highestOrdinal, v.doneMask = uint64(r.Int64()), uint64(r.Int64())
	v.term, v.seq = uint64(r.Int64()), uint64(r.Int64())
	return v
}

// has reports whether the request with this ordinal emitted records. Ordinals more than 63 below the highest are
// forgotten: a session has at most 64 requests in flight, so those have already completed.
func (v sessionState) has(ordinal uint64) bool {
	if ordinal == 0 || ordinal > v.highestOrdinal || v.highestOrdinal-ordinal > 63 {
		return false
	}
	return v.doneMask>>(v.highestOrdinal-ordinal)&1 == 1
}

func (v sessionState) with(ordinal uint64) sessionState {
	switch {
	case ordinal > v.highestOrdinal:
		v.doneMask = v.doneMask<<min(64, ordinal-v.highestOrdinal) | 1
		v.highestOrdinal = ordinal
	case v.highestOrdinal-ordinal <= 63:
		v.doneMask |= 1 << (v.highestOrdinal - ordinal)
	}
	return v
}

// compareSessions orders sessions by when they were written.
func compareSessions(a, b *sessionEntry) int {
	va, vb := decodeSession(a.value), decodeSession(b.value)
	return cmp.Or(cmp.Compare(va.term, vb.term), cmp.Compare(va.seq, vb.seq), bytes.Compare(a.id[:], b.id[:]))
}

// swap sets the session's value and returns the previous one.
func (t *sessionTable) swap(id Session, value []byte) (previous []byte) {
	e := t.byID[id]
	if e == nil {
		e = &sessionEntry{id: id}
		t.byID[id] = e
	} else {
		e.prev.next, e.next.prev = e.next, e.prev
	}
	if previous, e.value = e.value, value; value == nil {
		delete(t.byID, id)
		return previous
	}
	t.unsorted = t.unsorted || compareSessions(e, t.ring.prev) < 0
	t.pushBack(e)
	return previous
}

func (t *sessionTable) clearRing() { t.ring.prev, t.ring.next, t.unsorted = &t.ring, &t.ring, false }

func (t *sessionTable) pushBack(e *sessionEntry) {
	e.prev, e.next = t.ring.prev, &t.ring
	e.prev.next, t.ring.prev = e, e
}

// oldest returns the least recently written session. The table must not be empty.
func (t *sessionTable) oldest() *sessionEntry {
	if t.unsorted {
		t.clearRing()
		for _, e := range slices.SortedFunc(maps.Values(t.byID), compareSessions) {
			t.pushBack(e)
		}
	}
	return t.ring.next
}

// checkDuplicate looks up a request in its session's record. The first result is true if the request has already
// emitted its records and only the response was lost. superseded is true if a later request has emitted records and
// this one has not. Requests are processed in order, so this one was rejected, and executing it now would undo newer
// changes.
func (s *State) checkDuplicate(c *Client) (duplicate, superseded bool) {
	e := s.sessions.byID[c.Session]
	if e == nil || c.Ordinal == 0 {
		return false, false
	}
	v := decodeSession(e.value)
	duplicate = v.has(c.Ordinal)
	return duplicate, c.Ordinal < v.highestOrdinal && !duplicate
}

// recordSession emits the session's record if the current request emitted any records.
func (s *State) recordSession(c *Client) {
	if len(s.effects.Records) == 0 || c.Ordinal == 0 || s.cfg.MaxSessions < 1 {
		return
	}
	var v sessionState
	if e := s.sessions.byID[c.Session]; e != nil {
		v = decodeSession(e.value)
	} else {
		for len(s.sessions.byID) >= s.cfg.MaxSessions {
			s.put(privatePartition, appendSessionKey(nil, s.sessions.oldest().id), nil)
		}
	}
	v = v.with(c.Ordinal)
	s.seq++
	v.term, v.seq = s.term, s.seq
	s.put(privatePartition, appendSessionKey(make([]byte, 0, 18), c.Session), v.encode())
}
