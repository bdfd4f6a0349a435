package proxy

import (
	"encoding/binary"
	"fmt"
	"io"
	"time"

	"github.com/offset-sidecar/offset-sidecar/tracing"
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

// sendNoAck sends a Produce with acks=0. A failure closes the client connection, as it would at a broker.
func (c *conn) sendNoAck(l *upstreamConn, frame []byte) error {
	c.proxy.metrics.Add(tracing.CopiedBytes, int64(len(frame)))
	c.trackNoAck(l, int16(binary.BigEndian.Uint16(frame[6:])))
	if err := l.send(frame, c.ctx.Done()); err != nil {
		return err
	}
	if l.failed() {
		return errUpstreamUnreachable
	}
	c.inflight.notifySent(l)
	return nil
}

// trackNoAck records that a Produce with acks=0 is about to be sent on l.
func (c *conn) trackNoAck(l *upstreamConn, version int16) {
	l.noAckVersion.Store(int32(version))
	l.noAckSent.Add(1)
	c.noAckConn.Store(l)
}

// noAckMayFail reports whether a Produce with acks=0 may still fail, in which case a close must reach the client.
func (l *upstreamConn) noAckMayFail() bool {
	if !l.hasUnconfirmedNoAck() {
		return false
	}
	return !l.dialSucceeded.Load() || time.Since(time.Unix(0, l.lastSend.Load())) < noAckRejectWindow
}

// describeLastNoAck describes the latest Produce with acks=0 for an error message.
func (l *upstreamConn) describeLastNoAck() string {
	return fmt.Sprintf("a Produce request without acks (api key %d, version %d)", keyProduce, l.noAckVersion.Load())
}
