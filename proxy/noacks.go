package proxy

import (
	"encoding/binary"
	"io"
	"time"
)

// Kafka never responds to a Produce with acks=0, but Event Hubs does. Clients do not expect such a response, so the
// writer discards it. Counting is enough to recognize one: the response does not match the oldest slot, and a Produce
// with acks=0 is still unconfirmed.

// hasUnconfirmedNoAck reports whether a Produce with acks=0 was sent that the upstream is not known to have read.
func (l *upstreamConn) hasUnconfirmedNoAck() bool {
	return l.noAckSent.Load() != l.noAckConfirmed.Load()
}

// mayGetStrayResponse reports whether a response may arrive that no slot is waiting for. Only the writer may call it.
func (l *upstreamConn) mayGetStrayResponse() bool {
	return l.responsesToDiscard > 0 || l.hasUnconfirmedNoAck()
}

// discardResponse reads and drops the next response. The caller has checked mayGetStrayResponse.
func (c *conn) discardResponse(l *upstreamConn, timeout time.Duration) error {
	if err := c.fillResponse(l, 4, timeout); err != nil {
		return err
	}
	left := 4 + int(binary.BigEndian.Uint32(l.in.buffered()))
	for left > 0 {
		if err := c.fillResponse(l, 1, timeout); err != nil {
			l.broken.Store(true) // in the middle of a frame
			return err
		}
		n := min(left, len(l.in.buffered()))
		l.in.take(n)
		left -= n
	}
	if l.responsesToDiscard > 0 {
		l.responsesToDiscard--
	} else {
		l.noAckConfirmed.Add(1)
	}
	return nil
}

// deliverUnconfirmed lets the last requests with acks=0 reach the upstream after the client has closed. Closing at once
// would lose those that wait for the dial, and a response to a closed socket resets the connection while others are in
// transit. It returns when the upstream closes, or after UpstreamTimeout.
func (c *conn) deliverUnconfirmed() {
	l := c.noAckConn.Load()
	if l == nil || !l.hasUnconfirmedNoAck() || !l.awaitWritable(c.ctx.Done()) || l.failed() {
		return
	}
	if conn, ok := l.conn.(interface{ CloseWrite() error }); ok && conn.CloseWrite() == nil {
		_ = l.conn.SetReadDeadline(time.Time{})
		_, _ = io.Copy(io.Discard, l.conn)
	}
}
