package daemon

// Feature levels. A feature is available once every sidecar that can become active has its level.
const (
	consumerProtocolLevel = 1 // KIP-848
	controlLevel          = 2 // live seeks and pauses
	currentLevel          = controlLevel
)

func (s *Sidecar) allowsControl() bool { return s.node().Level() >= controlLevel }

// offersConsumerProtocol reports whether to advertise KIP-848 to clients. The proxy also requires an upstream Metadata
// version that can carry topic ids.
func (s *Sidecar) offersConsumerProtocol() bool {
	return s.config.Proxy.ConsumerProtocol && s.node().Level() >= consumerProtocolLevel && !s.upstream.LacksTopicIDs()
}
