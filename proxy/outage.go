package proxy

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/topic"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// While no broker responds, Metadata is served from the cache. No response is safe for a topic that is not cached:
// librdkafka reports "Unknown topic or partition" whether the topic is omitted or has an error, sarama does so for
// LEADER_NOT_AVAILABLE, and kcat exits if its connection is closed. So the request waits, as it would at a broker that
// hangs.

const outagePoll = 250 * time.Millisecond // how often a waiting request checks for a broker

// respondInOutage handles an idempotent request that no broker has responded to.
func (c *conn) respondInOutage(s *slot, cause error) error {
	_, req, err := s.decodeRequest()
	if err != nil {
		return c.failAfterDelay(cause)
	}

	cached, state := c.proxy.table.cachedResponse(req, c.listener)
	switch state {
	case cacheHit:
		return c.awaitSlowUpstream(s, cached)
	case cacheMiss:
		return c.awaitUpstream(s, cached, cause)
	}
	return c.failAfterDelay(cause)
}

// awaitSlowUpstream responds from the cache, unless the broker is merely slow: it has the request, and responds to its
// probe. Cached partitions have no leader, so they would stop clients that still work.
func (c *conn) awaitSlowUpstream(s *slot, cached kmsg.Response) error {
	up := s.upstream
	deadline := s.deadline(c.proxy.config.UpstreamTimeout)
	retried := false

	// Responses are ordered, so the wait ends as soon as it would delay that of a group request.
	for up.awaitsLateResponse() && !c.inflight.hasGroupRequest() {
		if c.pollLateResponse(up) {
			return c.relayLate(s)
		}
		if c.proxy.health.suspected(up.addr) || time.Now().After(deadline) {
			break
		}

		// The broker is up, so this connection may be half-open. The request is repeated once on a new one.
		if !retried {
			retried = true
			if isSettled, err := c.tryBrokers(s, []string{up.addr}); isSettled {
				return err
			}
		}
	}
	return c.respondCached(s, cached)
}

// awaitUpstream parks a Metadata request until a broker responds, for at most --upstream-timeout.
//
// Responses are ordered, so the request must not block a group request behind it: franz-go, sarama and kafkajs use one
// connection for both. They get partial, in which uncached topics have REQUEST_TIMED_OUT, or are disconnected if
// partial is nil. librdkafka would misread that error, and has a separate connection for its group.
func (c *conn) awaitUpstream(s *slot, partial kmsg.Response, cause error) error {
	deadline := s.deadline(c.proxy.config.UpstreamTimeout)
	for time.Now().Before(deadline) && c.ctx.Err() == nil {
		if c.inflight.hasGroupRequest() && !c.librdkafka.Load() {
			if partial == nil {
				return cause
			}
			return c.respondCached(s, partial)
		}

		if c.pollLateResponse(s.upstream) {
			return c.relayLate(s)
		}
		if isSettled, err := c.tryHealthyBrokers(s, ""); isSettled {
			return err
		}
	}
	return cause
}

// respondCached writes a cached response, merged with the local offsets topic if the request includes it.
func (c *conn) respondCached(s *slot, cached kmsg.Response) error {
	if s.split == nil {
		c.out = wire.AppendResponse(c.out, s.correlation, cached)
		return nil
	}
	if req, ok := s.split.upstream.(*kmsg.MetadataRequest); ok && topic.ListsAll(req) {
		c.markCachedList()
	}
	return c.respondLocal(s, cached)
}
