// Package replicate is a durable, ordered log of records, replicated across sidecars with raft. A record is a
// partition, a key and a value. Only the coordinator interprets them.
//
// # Write path
//
//	Entries ─► appendLoop ─► raft.Apply ─► raft log (one fsync) ─► fsm ─► tail of the compacted log
//	                             └► awaitResults ─► Failed          └───► Events: Applied, Ignored
//	                                leadershipLoop ─────────────────────► Events: Active, Inactive
//	                                transport ─► insyncSet ─────────────► Events: Stored
//
// An Entry carries the term in which it was computed and its sequence number in that term, starting at 1. raft.Apply is
// not tied to a term, and a failed leadership transfer can lose one entry while the next is replicated. Every replica
// therefore ignores an entry that was logged in a different term or is out of sequence. After an entry fails, no more
// entries of its term are appended.
//
// Events are delivered in log order. The first is Reset, followed by Applied for each entry replayed at startup. Active
// is sent once all entries of earlier terms have been delivered. Losing and regaining leadership always yields
// Inactive(old) and Active(new), even if raft's LeaderCh dropped the change. A slow receiver blocks the log and loses
// nothing. The channel is closed when the Node stops, and Err returns the cause. Entries is not read after that, so
// send on it only in a select that also receives from Events.
//
// # Guarantees
//
//   - Applied: raft has committed the entry, so a majority of the voters has it on disk (see Config.Fsync). It survives
//     a crash.
//   - Stored: every in-sync replica has it too. With AcksQuorum or a single node, Applied implies Stored.
//   - Failed: the outcome is unknown. The entry may still be Applied before the next Active.
//   - Reset: Latest returns the state on which all later events build.
//
// A read barrier completes once a majority of the voters has acknowledged requests sent after it started.
//
// # Clustering
//
//	package gossip       member discovery (serf); configured in discovery.go
//	package peer         one authenticated port for raft (raftstream.go), forwarded requests and status
//	membership.go        starts and stops the replica (replica.go) as the node's role changes
//	membership_watch.go  tracks the other members and publishes this node's tags
//	bootstrap.go         creates a new cluster
//	survey.go            what a caller needs to know to bootstrap or recover a cluster
//	scope.go             the name under which the members agree to be known upstream
//	outdated.go          refuses sidecars that are too old to share a cluster
//	roles.go             the leader's choice of voters and standbys
//	transport.go         wraps raft's transport for insync.go, readbarrier.go and fast elections (election.go)
//	voterchange.go       keeps commits and elections possible during a change of voters
//	transfer.go          leadership transfer
//	cutoff.go            leadership transfer if the leader cannot reach the upstream cluster and a voter can
//	status.go            streams that announce the active sidecar
//
// A node's raft ID and raft address are both its UUID, which is kept in the store. The network address comes from
// gossip, so a node can restart on any address. A store without raft state is always a new node.
//
// # Goroutines
//
// A Node runs followGossip, followConfiguration and publishTagsLoop, plus the goroutines of gossip, the peer port and
// the status streams. A replica runs leadershipLoop, appendLoop, awaitResults, reportStored, trimLoop, the transport's
// relay and, on the leader, reconcileRoles. The store, raft, serf and badger have their own. Close stops them all. So
// does a fatal error, such as an entry that cannot be decoded or a failed store.
package replicate
