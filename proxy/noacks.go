package proxy

import (
	"encoding/binary"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// Kafka never responds to a Produce with acks=0, but Event Hubs does. Clients do not expect such a response, so the
// writer discards it. Counting is enough to recognize one: the response does not match the oldest slot, and a Produce
// with acks=0 is still unconfirmed.

// noAckRequests counts the Produce requests with acks=0 on one upstream connection. One is confirmed once the broker
// has responded to it or to a later request. Until then, a close may be the broker's way to report its failure, and the
// client must see that.
//
// Only the reader adds, and only the writer confirms. Any goroutine may ask.
type noAckRequests struct {
	sent        atomic.Uint32
	confirmed   atomic.Uint32
	lastVersion atomic.Int32
}

// add records a request that is about to be sent.
func (n *noAckRequests) add(version int16) {
	n.lastVersion.Store(int32(version))
	n.sent.Add(1)
}

// confirmOne records a response to the oldest unconfirmed request.
func (n *noAckRequests) confirmOne() { n.confirmed.Add(1) }

// confirmUpTo records the response to a request that was sent when sentCount was count.
func (n *noAckRequests) confirmUpTo(count uint32) { n.confirmed.Store(count) }

func (n *noAckRequests) sentCount() uint32 { return n.sent.Load() }

func (n *noAckRequests) isConfirmedUpTo(count uint32) bool { return n.confirmed.Load() == count }

func (n *noAckRequests) hasUnconfirmed() bool { return !n.isConfirmedUpTo(n.sentCount()) }

// describeLast describes the latest request for an error message.
func (n *noAckRequests) describeLast() string {
	return fmt.Sprintf("a Produce request without acks (api key %d, version %d)", keyProduce, n.lastVersion.Load())
}

// trackNoAck records that a Produce with acks=0 is about to be sent on up.
func (c *conn) trackNoAck(up *upstreamConn, version int16) {
	up.noAcks.add(version)
	c.noAckConn.Store(up)
}

// deliverUnconfirmed lets the last requests with acks=0 reach the upstream after the client has closed. Closing at once
// would lose those that wait for the dial, and a response to a closed socket resets the connection while others are in
// transit. It returns when the upstream closes, or after UpstreamTimeout.
func (c *conn) deliverUnconfirmed() {
	up := c.noAckConn.Load()
	if up == nil || !up.noAcks.hasUnconfirmed() {
		return
	}
	if !up.awaitWritable(c.ctx.Done()) || up.failed() {
		return
	}

	// The broker closes its end only after it has read everything before our half-close.
	if conn, ok := up.conn.(interface{ CloseWrite() error }); ok && conn.CloseWrite() == nil {
		_ = up.conn.SetReadDeadline(time.Time{})
		_, _ = io.Copy(io.Discard, up.conn)
	}
}

// sendNoAck sends a Produce with acks=0. A failure closes the client connection, as it would at a broker.
func (c *conn) sendNoAck(up *upstreamConn, frame []byte) error {
	c.proxy.metrics.Add(tracing.CopiedBytes, int64(len(frame)))
	c.trackNoAck(up, int16(binary.BigEndian.Uint16(frame[6:])))
	if err := up.send(frame, c.ctx.Done()); err != nil {
		return err
	}
	if up.failed() {
		return errUpstreamUnreachable
	}
	c.inflight.notifySent(up)
	return nil
}

// noAckMayFail reports whether a Produce with acks=0 may still fail, in which case a close must reach the client.
func (up *upstreamConn) noAckMayFail() bool {
	if !up.noAcks.hasUnconfirmed() {
		return false
	}
	return !up.dialSucceeded.Load() || time.Since(up.lastSentAt()) < noAckRejectWindow
}
