package proxy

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
