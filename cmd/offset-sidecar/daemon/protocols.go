package daemon

// consumerLevel is the feature level from which sidecars serve the consumer protocol (KIP-848); this version has it.
const consumerLevel = 1

// servesConsumers says whether clients are shown that protocol. The proxy adds that the upstream's Metadata has room for topic ids.
func (s *Sidecar) servesConsumers() bool {
	return s.config.Proxy.ConsumerProtocol && s.node.Level() >= consumerLevel && !s.upstream.LacksTopicIDs()
}
