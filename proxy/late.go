package proxy

import (
	"context"
	"errors"
	"os"
	"time"
)

// An idempotent request that has timed out is still at its broker. Its late response is used if it is the first.

// awaitSlowCluster waits for a late response while the cluster is known to be slow, and reports whether it is arriving.
func (c *conn) awaitSlowCluster(s *slot) bool {
	return c.proxy.health.isSlow() && c.awaitHealthyBroker(s)
}

// awaitHealthyBroker waits up to slowTimeout for a late response, unless its broker is a suspect, and reports whether it
// is arriving. Responses are ordered, so the wait ends as soon as it would delay that of a group request.
func (c *conn) awaitHealthyBroker(s *slot) bool {
	up := s.upstream
	deadline := s.deadline(min(slowTimeout, c.proxy.config.UpstreamTimeout))
	for time.Now().Before(deadline) && !up.failed() && c.ctx.Err() == nil {
		if c.proxy.health.suspected(up.address()) || c.inflight.hasGroupRequest() {
			return false
		}
		if c.pollLateResponse(up) {
			return true
		}
	}
	return false
}

// pollLateResponse waits for up to outagePoll, and reports whether a response that had timed out is now arriving.
func (c *conn) pollLateResponse(up *upstreamConn) bool {
	if !up.awaitsLateResponse() {
		c.pause(outagePoll)
		return false
	}
	up.setReadTimeout(outagePoll)
	return up.awaitLateHeader()
}

// awaitLateHeader reads until the read deadline, and reports whether a late response is arriving.
func (up *upstreamConn) awaitLateHeader() bool {
	err := up.in.fill(responseHeaderBytes)
	if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		up.markBroken()
	}
	return err == nil
}

// watchLateResponse returns a context that ends when a late response arrives on up. Until the writer calls stop, which
// reports whether one has, it must not use up or the write buffer.
func (c *conn) watchLateResponse(up *upstreamConn) (_ context.Context, stop func() bool) {
	ctx, cancel := context.WithCancel(c.ctx)
	arrived := make(chan bool, 1)
	go func() {
		defer close(arrived)
		select {
		case <-up.ready:
		case <-ctx.Done():
			return
		}
		if up.awaitsLateResponse() && up.awaitLateHeaderUntilDone(ctx) {
			arrived <- true
			cancel()
		}
	}()
	return ctx, func() bool {
		cancel()
		return <-arrived
	}
}

func (up *upstreamConn) awaitLateHeaderUntilDone(ctx context.Context) bool {
	_ = up.conn.SetReadDeadline(time.Time{})
	interrupted := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		_ = up.conn.SetReadDeadline(time.Unix(1, 0))
		close(interrupted)
	})

	arrived := up.awaitLateHeader()
	if !stop() {
		// The deadline must not hit a later read.
		<-interrupted
	}
	return arrived
}

// relayLate relays the response to a request that had timed out, instead of discarding it.
func (c *conn) relayLate(s *slot) error {
	c.proxy.health.noteSlow()
	s.upstream.late.remove()
	return c.relay(s)
}
