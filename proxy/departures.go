package proxy

import (
	"errors"
	"io"
	"slices"
	"syscall"
	"time"

	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/wire"
)

// A restarted consumer inherits the membership of its dead predecessor (see package coordinator/group). For that the
// coordinator must learn which members' processes have exited.
//
// A closed coordinator connection is not proof: after an error, a live client closes that connection and keeps its
// others. Connections can only be matched to a process by client id and host. A member therefore counts as departed if
// no other connection could belong to it, or if such a connection closed at the same time. Other members' connections
// are not evidence, because live consumers that share a client id get the same errors at the same time.
//
// Shared client ids can still cause false positives. So a departure is reported only when a join for the same group
// arrives on a connection opened after it, as a restarted process's connection must be.
const (
	closeWindow  = 250 * time.Millisecond
	maxUndecided = 16   // closed member connections tracked per client id and host
	maxDeparted  = 1024 // departures still waiting for a join; the oldest are dropped
)

// closedConn is a connection that its client closed.
type closedConn struct {
	session core.Session
	group   string
	at      time.Time
}

// recentCloses is the evidence that one client's process has exited. It is guarded by clientRegistry.mu.
type recentCloses struct {
	undecided     []closedConn // member connections that do not count as departed yet, oldest first
	otherClosedAt time.Time    // when the client last closed a non-member connection
}

// add records that the client closed a connection.
func (r *recentCloses) add(c closedConn, member bool) {
	if member {
		r.undecided = appendBounded(r.undecided, c, maxUndecided)
	} else {
		r.otherClosedAt = c.at
	}
}

// departures holds the departed members that have not been reported yet, oldest first. It is guarded by
// clientRegistry.mu.
type departures []closedConn

// collect moves the members that now count as departed from closes to d. othersOpen is the number of non-member
// connections that their client still has.
func (d *departures) collect(closes *recentCloses, othersOpen int, now time.Time) {
	otherJustClosed := now.Sub(closes.otherClosedAt) < closeWindow
	closes.undecided = slices.DeleteFunc(closes.undecided, func(c closedConn) bool {
		closedTogether := otherJustClosed && now.Sub(c.at) < closeWindow
		departed := othersOpen == 0 || closedTogether
		if departed {
			*d = appendBounded(*d, c, maxDeparted)
		}
		return departed
	})
}

// take removes the members of group that departed before the given time, and returns their sessions.
func (d *departures) take(group string, before time.Time) (gone []core.Session) {
	*d = slices.DeleteFunc(*d, func(c closedConn) bool {
		if c.group != group || !c.at.Before(before) {
			return false
		}
		gone = append(gone, c.session)
		return true
	})
	return gone
}

// appendBounded appends c to conns, and drops the oldest elements so that at most limit remain.
func appendBounded(conns []closedConn, c closedConn, limit int) []closedConn {
	return append(conns[max(0, len(conns)+1-limit):], c)
}

// endedByClient reports whether the client closed the connection, given the reader's last error. The error is
// inconclusive if the writer noticed first and closed the socket, or if the client stopped within a header, which
// yields a protocol error. In those cases the socket state decides.
func (c *conn) endedByClient(err error) bool {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return c.closedByClient
	}
	return hungUp(c.client)
}

// reportGone reports departed sessions to the active coordinator. Without one the report is dropped, as the next
// coordinator will not know these sessions anyway.
func (p *Proxy) reportGone(sessions []core.Session) {
	for _, session := range sessions {
		switch to := p.target(); {
		case to.link != nil:
			to.link.post(wire.PeerGone, wire.AppendPeer(nil, &wire.PeerMessage{Kind: wire.PeerGone, Session: session}))
		case to.term != 0:
			p.backend().Coordinator.Closed(session)
		}
	}
}
