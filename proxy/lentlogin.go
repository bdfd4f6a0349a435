package proxy

import (
	"bytes"
	"net"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/topic"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The sidecar's login may have the ACL for Kafka's history in __consumer_offsets. That topic has the
// offsets of every application, so a client that borrows the login never gets its records.

const firstFetchByID = 13

const ownLoginHint = "let the client log in itself, or set --offsets-topic upstream to share that topic with all clients"

// guardedTopic is what a connection knows about the upstream's offsets topic.
type guardedTopic struct {
	id       [16]byte // zero while it is unknown
	lookedUp bool
}

// borrowsLogin reports whether the client acts with the sidecar's login, and so must not read the upstream's topic.
func (c *conn) borrowsLogin() bool { return c.proxy.config.GuardOffsetsTopic && !c.saslPassthrough }

// asksForUpstreamTopic reports whether a request is one of our commands' reads of the upstream's offsets topic.
func asksForUpstreamTopic(h wire.RequestHeader) bool {
	reads := h.APIKey == keyMetadata || topic.ReadsLog(h.APIKey)
	return reads && h.ClientID != nil && *h.ClientID == api.KafkaHistoryClientID
}

// guardOffsetsTopic refuses a fetch that could read the upstream's offsets topic with the sidecar's login, and reports
// whether it did. Otherwise the request stays in the buffer.
func (c *conn) guardOffsetsTopic(h wire.RequestHeader, total int) (refused bool, err error) {
	isFetch := h.APIKey == keyFetch || h.APIKey == keyShareFetch
	if !isFetch || !c.borrowsLogin() {
		return false, nil
	}
	if total > wire.MaxDecoded {
		return true, protocolErrorf(tracing.ProtocolErrorFrameSize,
			"%s request of %d bytes is too large to check for the upstream's %s: %s",
			kmsg.NameForKey(h.APIKey), total, topic.Name, ownLoginHint)
	}
	if err := c.in.fill(total); err != nil {
		return false, err
	}
	if !c.fetchesUpstreamTopic(h, c.in.buffered()[4:total]) {
		return false, nil
	}

	req, ok := request{RequestHeader: h, frame: c.in.buffered()[4:total]}.decode().(*kmsg.FetchRequest)
	if !ok {
		return true, protocolErrorf(tracing.ProtocolErrorRequest, "%s request for the upstream's %s: %s",
			kmsg.NameForKey(h.APIKey), topic.Name, ownLoginHint)
	}
	c.proxy.warnings.WarnLimited("offsets topic "+c.session.client.Host, 1,
		"refusing to read the upstream's __consumer_offsets with the sidecar's login",
		"client", c.client.RemoteAddr(), "hint", ownLoginHint)
	if !c.reserve(0) {
		return true, net.ErrClosed
	}
	c.in.take(total)
	c.push(slot{apiKey: h.APIKey, version: h.APIVersion, correlation: h.CorrelationID, response: topic.Unauthorized(req)})
	return true, nil
}

// fetchesUpstreamTopic reports whether a broker could take a Fetch or ShareFetch for a read of its offsets topic.
func (c *conn) fetchesUpstreamTopic(h wire.RequestHeader, frame []byte) bool {
	body := frame[h.Length:]
	if h.APIKey == keyShareFetch || h.APIVersion >= firstFetchByID {
		id := c.upstreamTopicID()
		return id != [16]byte{} && bytes.Contains(body, id[:])
	}
	if !bytes.Contains(body, []byte(topic.Name)) {
		return false
	}

	req, ok := request{RequestHeader: h, frame: frame}.decode().(*kmsg.FetchRequest)
	if !ok {
		return true
	}

	// Where the sidecars have a topic of that name, split keeps the request from the broker.
	namesTopic := slices.ContainsFunc(req.Topics, func(t kmsg.FetchRequestTopic) bool { return t.Topic == topic.Name })
	return namesTopic && c.proxy.config.Topic == nil
}

// upstreamTopicID returns the id of the upstream's offsets topic, or zero if the sidecar cannot learn it. The first
// call may wait for a lookup.
func (c *conn) upstreamTopicID() [16]byte {
	if c.guarded.id != [16]byte{} {
		return c.guarded.id
	}

	if _, _, known := c.proxy.upstream.Topic(topic.Name); !known && !c.guarded.lookedUp {
		c.guarded.lookedUp = true

		// A failure must not stop the fetches of other topics.
		_ = c.refreshTopics([]string{topic.Name}, nil)
	}
	c.guarded.id, _, _ = c.proxy.upstream.Topic(topic.Name)
	return c.guarded.id
}
