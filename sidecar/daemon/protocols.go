package daemon

// featureLevel tells a sidecar's peers what it can do. 0.9.0 has level 3, and level 4 adds rate limits.
const featureLevel = 4

// allowsLimits reports whether every sidecar knows rate limits.
func (s *Sidecar) allowsLimits() bool { return s.node().Level() >= featureLevel }

// offersConsumerProtocol reports whether to advertise KIP-848 to clients. The proxy also requires an upstream Metadata
// version that can carry topic ids.
func (s *Sidecar) offersConsumerProtocol() bool {
	return s.config.Proxy.ConsumerProtocol && !s.upstream.LacksTopicIDs()
}
