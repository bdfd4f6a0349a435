package replicate

import "time"

// Stats holds the node's gauges for monitoring, in addition to Members and Status.
type Stats struct {
	Term uint64 // raft term; 0 on a forwarder
	// time since last contact with the leader; 0 on the leader, on a forwarder, and before first contact
	Contact    time.Duration
	StoreBytes int64 // database size; 0 for an in-memory store
	DiskFree   int64 // bytes available to the data directory; 0 for an in-memory store
}

// Stats returns the node's gauges. It is cheap enough to call on every scrape.
func (n *Node) Stats() (stats Stats) {
	stats.StoreBytes, stats.DiskFree = n.store.Size()
	r := n.runningReplica.Load()
	if r == nil {
		return stats
	}
	term, leading := r.leadership()
	stats.Term = term
	if contact := r.raft.LastContact(); !leading && !contact.IsZero() {
		stats.Contact = time.Since(contact)
	}
	return stats
}
