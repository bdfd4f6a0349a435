package proxy

import (
	"encoding/binary"
	"time"
)

// A stray response is one that no slot waits for: its request has timed out, or was a Produce with acks=0. The writer
// discards it, or the client would take it for the response to a later request.

// lateResponses counts the requests on a connection that have timed out, but may still get a response. A broker
// responds in order, so those come ahead of the response to any later slot. It belongs to the writer goroutine.
type lateResponses struct{ count int }

// add records that a request has timed out.
func (l *lateResponses) add() { l.count++ }

// remove records that a late response has been discarded, or is wanted after all.
func (l *lateResponses) remove() { l.count-- }

func (l *lateResponses) areExpected() bool { return l.count > 0 }

// awaitsLateResponse reports whether a response that has timed out may still arrive.
func (up *upstreamConn) awaitsLateResponse() bool {
	return up.dialSucceeded.Load() && !up.broken.Load() && up.late.areExpected()
}

// mayGetStrayResponse reports whether a response may arrive that no slot is waiting for. Only the writer may call it.
func (up *upstreamConn) mayGetStrayResponse() bool {
	return up.late.areExpected() || up.noAcks.hasUnconfirmed()
}

// discardResponse reads and drops the next response. The caller has checked mayGetStrayResponse.
func (c *conn) discardResponse(up *upstreamConn, timeout time.Duration) error {
	if err := c.fillResponse(up, 4, timeout); err != nil {
		return err
	}

	left := 4 + int(binary.BigEndian.Uint32(up.in.buffered()))
	for left > 0 {
		if err := c.fillResponse(up, 1, timeout); err != nil {
			// The read has stopped in the middle of a frame, so the next response cannot be found.
			up.markBroken()
			return err
		}

		n := min(left, len(up.in.buffered()))
		up.in.take(n)
		left -= n
	}
	if up.late.areExpected() {
		up.late.remove()
	} else {
		up.noAcks.confirmOne()
	}
	return nil
}
