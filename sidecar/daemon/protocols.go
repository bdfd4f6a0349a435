package daemon

// A sidecar's level tells its peers what it can do. 0.8.0 has level 2, and 0.9.0 has level 3.
const (
	largeSeekLevel = 3
	limitLevel     = 4
	featureLevel   = limitLevel
)

// allowsLargeSeeks reports whether every sidecar that can become active can read the record of a large seek.
func (s *Sidecar) allowsLargeSeeks() bool { return s.node().Level() >= largeSeekLevel }

// allowsLimits reports whether every sidecar knows rate limits.
func (s *Sidecar) allowsLimits() bool { return s.node().LevelOfAll() >= limitLevel }

// offersConsumerProtocol reports whether to advertise KIP-848 to clients. The proxy also requires an upstream Metadata
// version that can carry topic ids.
func (s *Sidecar) offersConsumerProtocol() bool {
	return s.config.Proxy.ConsumerProtocol && !s.upstream.LacksTopicIDs()
}
