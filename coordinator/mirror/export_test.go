package mirror

// Intervals that the tests in package mirror_test refer to.
const (
	LeaseSession      = leaseSession
	PeerCheckInterval = peerCheckInterval
	MarkEvery         = markEvery
)
