// Package recovery uses Kafka to keep the sidecars in one cluster. It creates the first one (--bootstrap-arbiter), and
// replaces one that has lost its quorum (--auto-recover).
//
// Kafka has three things for that. The active sidecar holds the lease and writes the marker, which names its cluster
// (package mirror). An election picks one of the sidecars that want to create a cluster (upstream.Client.Decide).
//
// # Rules
//
//  1. Kafka names the cluster. A sidecar without private offsets quarantines its data if lease and marker name another
//     cluster to which its own --join leads. Any sidecar does so if either names a descendant of its cluster.
//  2. Wait only for private offsets. After 10 s without an active sidecar, and 3 s with a free lease, the best survivor
//     that responds recovers. If offsets may be private and it was not in sync, it first waits 5.5 minutes.
//     These waits stand still while it cannot read the lease.
//  3. Records never wait. Package daemon carries out a [Plan] behind the running proxy.
//
// A replica stays in sync only while it would notice another active sidecar. That ends when it is suspended, or has
// neither heard the active sidecar nor read the lease for one lease session.
//
// A sidecar that has been cut off from Kafka reads the lease once afterward, even if it has an active sidecar.
//
// Neither the lease nor the election is a lock, because a sidecar can be suspended at any time. So a second cluster
// can come into being. It serves no groups while the first holds the lease, and rule 1 ends one of the two.
//
// [Decide] is the rules as a pure function. A [Watcher] keeps the time, and calls it with what an [Environment] shows:
// that of a real sidecar ([Local]), or the simulation in the tests. --bootstrap-expect needs no Kafka, and is part of
// the peer protocol in package replicate.
package recovery
