package mirror

import "context"

// Intervals that the tests in package mirror_test refer to.
const (
	LeaseSession      = MinLeaseSession
	PeerCheckInterval = peerCheckInterval
	MarkEvery         = markEvery
)

// Alone reports whether the upstream cluster shows that no sidecar of this cluster is active.
func (m *Mirror) Alone(ctx context.Context) (bool, error) {
	marker, err := confirmed(ctx, m.Marker)
	return err == nil && !marker.Active, err
}
