package proxy

import (
	"errors"
	"os"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/topic"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// While no broker responds, Metadata is served from the cache. No response is safe for a topic that is not cached: librdkafka
// reports "Unknown topic or partition" whether the topic is omitted or has an error, sarama does so for LEADER_NOT_AVAILABLE,
// and kcat exits if its connection is closed. So the request waits, as it would at a broker that hangs.

const outagePoll = 250 * time.Millisecond // how often a waiting request checks for a broker

// respondInOutage handles a repeatable request that no broker has responded to.
func (c *conn) respondInOutage(s *slot, cause error) error {
	h, err := wire.ParseRequestHeader(s.request[4:])
	if err != nil {
		return err
	}
	req, err := wire.DecodeRequest(h, s.request[4:])
	if err != nil {
		return c.afterDelay(cause)
	}
	cached, state := c.proxy.table.cached(req)
	switch state {
	case cacheHit:
		return c.replyCached(s, cached)
	case cacheMiss:
		return c.awaitUpstream(s, cached, cause)
	}
	return c.afterDelay(cause)
}

// awaitUpstream parks a Metadata request until a broker responds, for at most --upstream-timeout.
//
// Responses are ordered, so it must make way for a group request behind it: franz-go, sarama and kafkajs share a connection.
// They get partial, in which uncached topics have REQUEST_TIMED_OUT, or are disconnected if partial is nil. librdkafka would
// misread that error, and has a separate connection for its group.
func (c *conn) awaitUpstream(s *slot, partial kmsg.Response, cause error) error {
	deadline := epoch.Add(s.began + c.proxy.config.UpstreamTimeout)
	for time.Now().Before(deadline) && c.ctx.Err() == nil {
		if c.inflight.hasGroupRequest() && !c.librdkafka.Load() {
			if partial == nil {
				return cause
			}
			return c.replyCached(s, partial)
		}
		if c.pollLateReply(s.leg) {
			s.leg.owed--
			return c.relay(s)
		}
		if frame, err := c.askHealthy(s, ""); err == nil {
			return c.deliver(s, frame)
		}
	}
	return cause
}

// pollLateReply waits for up to outagePoll, and reports whether a response that had timed out is arriving after all.
func (c *conn) pollLateReply(l *leg) bool {
	if !l.up.Load() || l.broken.Load() || l.owed == 0 {
		c.pause(outagePoll)
		return false
	}
	l.readBy.exactly(time.Now().Add(outagePoll))
	err := l.in.need(8)
	if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		l.broken.Store(true)
	}
	return err == nil
}

// replyCached responds with what is known of the upstream.
func (c *conn) replyCached(s *slot, cached kmsg.Response) error {
	if s.parts == nil {
		c.out = wire.AppendResponse(c.out, s.correlation, cached)
		return nil
	}
	if req, ok := s.parts.theirs.(*kmsg.MetadataRequest); ok && topic.ListsAll(req) {
		c.misinform()
	}
	return c.replyOurs(s, cached)
}
