package proxy

// target is the coordinator that is active in term, either local or behind a link. The zero value means none.
type target struct {
	term uint64
	link *link // nil for the local coordinator
}

func (t target) exists() bool { return t != target{} }

// target returns the current destination of group requests. If the local coordinator and the peers disagree, the higher
// term wins.
func (p *Proxy) target() target {
	status := p.backend().Coordinator.Status()
	if p.backend().Peers == nil {
		if status.Active {
			return target{term: status.Term}
		}
		return target{}
	}
	return p.forwarder.target(status)
}

// delivery tracks where a session's calls are in flight. It is guarded by session.mu.
//
// All calls in flight are at the same target. Once the target has changed, or has returned a call unanswered, nothing
// is sent until all of them are back. Otherwise a new commit could overtake an older one, which would overwrite it.
type delivery struct {
	target         target
	targetInactive bool // it has returned a call unanswered
	inFlight       int  // calls at the target, including those that have timed out

	stream        *stream // carries the calls if the target is another sidecar; nil until it is needed
	streamsOpened uint64
}

// isIdle reports whether no call is in flight.
func (d *delivery) isIdle() bool { return d.inFlight == 0 }

// continuesAt reports whether calls sent to the given target would line up behind the earlier ones.
func (d *delivery) continuesAt(to target) bool { return d.target == to && !d.targetInactive }

// maySendTo reports whether calls can go to the given target without overtaking any.
func (d *delivery) maySendTo(to target) bool { return d.isIdle() || d.continuesAt(to) }

// switchTo sets the target of the next calls, for which the caller has checked maySendTo. It returns the stream that
// this makes useless, if any, as detachStream does.
func (d *delivery) switchTo(to target) (stale *stream) {
	if d.continuesAt(to) {
		return nil
	}
	d.target = to
	d.targetInactive = false
	return d.detachStream()
}

// begin puts a call in flight.
func (d *delivery) begin(c *call) {
	d.inFlight++
	c.beginAttempt(d.target)
}

// end takes a call out of flight.
func (d *delivery) end(c *call) {
	d.inFlight--
	c.endAttempt()
}

// endUnanswered takes a call out of flight that the target has returned without a response.
func (d *delivery) endUnanswered(c *call) {
	d.end(c)
	d.targetInactive = true
}

// ensureStream returns the stream to the target, which must be another sidecar. Each new stream has a higher number, by
// which the peer tells it from the session's older ones.
func (d *delivery) ensureStream(s *session) *stream {
	if d.stream == nil {
		d.streamsOpened++
		d.stream = &stream{link: d.target.link, session: s, number: d.streamsOpened}
	}
	return d.stream
}

// detachStream returns the current stream, if any, whose responses the session ignores from now on. Unless its link
// has closed, the caller closes it after releasing session.mu.
func (d *delivery) detachStream() *stream {
	detached := d.stream
	d.stream = nil
	return detached
}
