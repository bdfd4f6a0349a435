package daemon

// featureLevel tells peers what this version can serve when it is active. 0.8.0 has level 2, and cannot read the record of
// a large seek.
const featureLevel = 3

// allowsLargeSeeks reports whether every sidecar that can become active has our level.
func (s *Sidecar) allowsLargeSeeks() bool { return s.node().Level() >= featureLevel }

// offersConsumerProtocol reports whether to advertise KIP-848 to clients. The proxy also requires an upstream Metadata
// version that can carry topic ids.
func (s *Sidecar) offersConsumerProtocol() bool {
	return s.config.Proxy.ConsumerProtocol && !s.upstream.LacksTopicIDs()
}
