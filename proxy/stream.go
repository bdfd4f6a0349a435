package proxy

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/wire"
)

// stream carries one session's requests to the active sidecar during one term.
type stream struct {
	link    *link
	session *session
	number  uint64

	calls []*call // in flight, in order; guarded by session.mu

	// Guarded by the link's mu.
	id      uint32 // 0 until opened
	closed  bool
	pending int
}

// addCalls records calls that are about to be sent. The caller holds session.mu.
func (st *stream) addCalls(calls []*call) { st.calls = append(st.calls, calls...) }

// takeCall removes and returns the call that a peer's response belongs to. The caller holds session.mu.
func (st *stream) takeCall(response *wire.PeerMessage) (*call, error) {
	byOrdinal := func(c *call, ordinal uint64) int { return cmp.Compare(c.ordinal, ordinal) }
	i, found := slices.BinarySearchFunc(st.calls, response.Ordinal, byOrdinal)
	if !found {
		return nil, errUnexpectedResponse
	}

	// The frame reaches the client unchanged, so it must have the correlation id that the client chose.
	c := st.calls[i]
	correlationID := c.frame[4:8]
	if response.Code == wire.PeerAnswered && !bytes.HasPrefix(response.Frame, correlationID) {
		return nil, errUnexpectedResponse
	}

	st.calls = slices.Delete(st.calls, i, i+1)
	return c, nil
}

// takeAllCalls removes and returns the calls in flight. The caller holds session.mu.
func (st *stream) takeAllCalls() []*call {
	calls := st.calls
	st.calls = nil
	return calls
}
