package group

import (
	"bytes"
	"cmp"
	"encoding/binary"

	"github.com/google/btree"
	"github.com/twmb/franz-go/pkg/kbin"
)

// Each client connection is a session, and its requests are numbered by ordinals. A session's record lists the requests
// that emitted records, and is written in the same append as those records. A request that is retried after a failover
// is therefore executed only once (as in RIFL and Raft client sessions).

// sessionEntry holds the latest record value of one session.
type sessionEntry struct {
	id    Session
	value []byte
	state sessionState // decoded from value
}

// sessionTable indexes sessions by id, and by when they were written.
type sessionTable struct {
	byID  map[Session]*sessionEntry
	byAge *btree.BTreeG[*sessionEntry]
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

	v.highestOrdinal = uint64(r.Int64())
	v.doneMask = uint64(r.Int64())
	v.term = uint64(r.Int64())
	v.seq = uint64(r.Int64())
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

func writtenBefore(a, b *sessionEntry) bool {
	if order := cmp.Or(cmp.Compare(a.state.term, b.state.term), cmp.Compare(a.state.seq, b.state.seq)); order != 0 {
		return order < 0
	}
	return bytes.Compare(a.id[:], b.id[:]) < 0
}

// swap sets the session's value and returns the previous one.
func (t *sessionTable) swap(id Session, value []byte) (previous []byte) {
	e := t.byID[id]
	if e == nil {
		e = &sessionEntry{id: id}
		t.byID[id] = e
	} else {
		t.byAge.Delete(e)
	}

	previous = e.value
	e.value = value
	if value == nil {
		delete(t.byID, id)
		return previous
	}

	e.state = decodeSession(value)
	t.byAge.ReplaceOrInsert(e)
	return previous
}

// checkDuplicate looks up a request in its session's record. The first result is true if the request has already
// emitted its records and only the response was lost. overtaken is true if a later request has emitted records and
// this one has not. Requests are processed in order, so this one was rejected, and executing it now would undo newer
// changes.
func (s *State) checkDuplicate(c *Client) (duplicate, overtaken bool) {
	e := s.sessions.byID[c.Session]
	if e == nil || c.Ordinal == 0 {
		return false, false
	}
	duplicate = e.state.has(c.Ordinal)
	return duplicate, c.Ordinal < e.state.highestOrdinal && !duplicate
}

// recordSession emits the session's record if the current request emitted any records.
func (s *State) recordSession(c *Client) {
	if len(s.effects.Records) == 0 || c.Ordinal == 0 || s.cfg.MaxSessions < 1 {
		return
	}

	var v sessionState
	if e := s.sessions.byID[c.Session]; e != nil {
		v = e.state
	} else {
		for len(s.sessions.byID) >= s.cfg.MaxSessions {
			oldest, _ := s.sessions.byAge.Min()
			s.put(privatePartition, appendSessionKey(nil, oldest.id), nil)
		}
	}

	v = v.with(c.Ordinal)
	s.seq++
	v.term = s.term
	v.seq = s.seq
	s.put(privatePartition, appendSessionKey(make([]byte, 0, 18), c.Session), v.encode())
}
