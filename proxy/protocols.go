package proxy

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// The consumer protocol (KIP-848) is shown only where it can be served for good: a client that has seen it dies of UNSUPPORTED_VERSION.

// consumerFeature is Kafka's feature for that protocol. It is hidden with it.
const consumerFeature = "group.version"

func isOfConsumerProtocol(key int16) bool {
	return key == keyConsumerHeartbeat || key == keyConsumerDescribe
}

// servesConsumers says whether the protocol is served now. It needs topic ids.
func (p *Proxy) servesConsumers(topicIDs bool) bool {
	return topicIDs && p.config.ConsumerProtocol != nil && p.config.ConsumerProtocol()
}

// asksInSilence says that a client would wait for ever for a hidden protocol, and say nothing. Shown and refused, librdkafka reports
// it at once, as before a Kafka that has the protocol switched off. The names are those of librdkafka and its bindings.
func asksInSilence(req *kmsg.ApiVersionsRequest) bool {
	name := strings.ToLower(req.ClientSoftwareName)
	return strings.Contains(name, "rdkafka") || strings.HasPrefix(name, "confluent-kafka")
}

// known gives the basis of the connection's ApiVersions answers.
func (c *conn) known() known {
	k := c.proxy.table.known(c.listener.node)
	if k.consumers = c.proxy.servesConsumers(k.topicIDs); k.consumers {
		c.sawConsumers.Store(true)
	}
	return k
}

// mayUse says whether a request for the coordinator is served. A client that was shown the protocol keeps it.
func (c *conn) mayUse(key int16) bool {
	return !isOfConsumerProtocol(key) || c.sawConsumers.Load() || c.known().consumers
}

// explainHidden logs why a consumer was refused: its own error names no cause. Tools ask for descriptions in any case.
func (c *conn) explainHidden(key int16) {
	if key == keyConsumerHeartbeat {
		c.proxy.warnings.Warnf("a consumer with group.protocol=consumer was refused: --group-protocols hides that protocol, " +
			"another sidecar is too old for it ('offset-sidecar members'), or your Kafka has no topic ids; mend that, or use group.protocol=classic")
	}
}
