package proxy

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The consumer protocol (KIP-848) is advertised only if it can be served from then on: once a client has chosen it,
// UNSUPPORTED_VERSION is fatal.

// consumerFeature is the Kafka feature flag of the consumer protocol. It is hidden whenever the protocol is.
const consumerFeature = "group.version"

const noTopicIDsHint = "set group.protocol=classic, or set --upstream-config if the upstream requires a login"

// maxLookupTopics limits the topics that lookUpSubscription requests. One that exists is enough.
const maxLookupTopics = 100

func isConsumerProtocolKey(key int16) bool {
	return key == keyConsumerHeartbeat || key == keyConsumerDescribe
}

// servesConsumers reports whether the consumer protocol is currently served. It requires topic ids.
func (p *Proxy) servesConsumers(topicIDs bool) bool {
	return topicIDs && p.config.ConsumerProtocol != nil && p.config.ConsumerProtocol()
}

// offerVersions returns the input for an ApiVersions response on this connection. If that includes the consumer
// protocol, it records the offer, which cannot be taken back.
func (c *conn) offerVersions() versionInfo {
	info := c.proxy.table.versionInfo(c.listener.node)
	info.consumerProtocol = c.proxy.servesConsumers(info.topicIDs)
	if info.consumerProtocol {
		c.sawConsumerProtocol.Store(true)
	}

	// Clients learn topic ids with their own login. Ours may be missing, and then we could not resolve them.
	info.topicIDs = info.topicIDs && len(c.proxy.upstream.Brokers().Brokers) > 0

	// franz-go chooses the protocol on its first connection. It falls back to the classic one only if a later
	// connection advertises the heartbeat and then rejects it.
	everOffered := c.proxy.clients.noteConsumerProtocol(c.registration.key, info.consumerProtocol)
	info.advertiseHeartbeat = everOffered && c.proxy.upstream.LacksTopicIDs()
	return info
}

// offerConsumerProtocol makes the consumer protocol available on this connection if it can be served now, and reports
// whether it is available. Once offered, it stays so.
func (c *conn) offerConsumerProtocol() bool {
	return c.sawConsumerProtocol.Load() || c.offerVersions().consumerProtocol
}

// logHiddenProtocol logs why a consumer was rejected, because the client's own error gives no cause.
// ConsumerGroupDescribe is not logged, since tools send it regardless.
func (c *conn) logHiddenProtocol(key int16) {
	if key == keyConsumerHeartbeat {
		c.proxy.warnings.Warn("rejected a KIP-848 consumer: group.protocol=consumer is unavailable",
			"why", "--group-protocols excludes it, another sidecar is too old for it (see 'offset-sidecar members'), "+
				"or the sidecar gets no topic ids from the upstream",
			"hint", noTopicIDsHint)
	}
}

// lookUpSubscription has the upstream describe a joining consumer's topics if it has not described any topic yet.
// Metadata v10 does not guarantee topic ids, and franz-go falls back to the classic protocol only if its first
// heartbeat is rejected.
func (c *conn) lookUpSubscription(req kmsg.Request) {
	heartbeat, ok := req.(*kmsg.ConsumerGroupHeartbeatRequest)
	isJoin := ok && heartbeat.MemberEpoch == 0
	if !isJoin || c.proxy.lookUpFailed.Load() || len(c.proxy.upstream.TopicNames()) > 0 {
		return
	}

	names := heartbeat.SubscribedTopicNames
	if len(names) == 0 {
		return
	}
	if err := c.refreshTopics(names[:min(len(names), maxLookupTopics)], nil); err != nil {
		c.proxy.lookUpFailed.Store(true)
	}
}

// rejectWithoutTopicIDs turns a ConsumerGroupHeartbeat into a leave that ends in UNSUPPORTED_VERSION, once the upstream
// is known to lack topic ids. The client chose the protocol before that was known, and would never be assigned a
// partition. It runs on the active sidecar, which describes every subscribed topic. The leave frees the group for
// classic members.
func (p *Proxy) rejectWithoutTopicIDs(r *coordinator.Request) {
	heartbeat, ok := r.Body.(*kmsg.ConsumerGroupHeartbeatRequest)
	if !ok || heartbeat.MemberEpoch < 0 || !p.upstream.LacksTopicIDs() {
		return
	}

	p.warnings.Warn("rejected a KIP-848 consumer: the sidecar gets no topic ids from the upstream",
		"group", heartbeat.Group, "hint", noTopicIDsHint)
	leave := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	done := r.Done
	leave.Version = heartbeat.Version
	leave.Group = heartbeat.Group
	leave.MemberID = heartbeat.MemberID
	leave.MemberEpoch = -1
	r.Body = leave
	r.Done = func(_ kmsg.Response, err error) {
		if err != nil {
			done(nil, err)
			return
		}

		rejection := unsupported(heartbeat).(*kmsg.ConsumerGroupHeartbeatResponse)
		rejection.ErrorMessage = new("the sidecar gets no topic ids from the upstream cluster; " + noTopicIDsHint)
		done(rejection, nil)
	}
}
