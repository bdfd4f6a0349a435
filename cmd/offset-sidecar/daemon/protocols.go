package daemon

// consumerProtocolLevel is the feature level that adds the consumer protocol (KIP-848). It is this version's level.
const consumerProtocolLevel = 1

// offersConsumerProtocol reports whether to advertise KIP-848 to clients. The proxy also requires an upstream Metadata
// version that can carry topic ids.
func (s *Sidecar) offersConsumerProtocol() bool {
	return s.config.Proxy.ConsumerProtocol && s.node.Level() >= consumerProtocolLevel && !s.upstream.LacksTopicIDs()
}
