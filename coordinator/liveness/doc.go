// Package liveness decides whether a consumer behind this sidecar hangs, so that restarting it would help.
//
// A [Probe] works from the active sidecar's report on each group, in which package lag says where members have stopped.
// It fails for a consumer that was making progress, and has made none for the minimum time while a record waits. That
// includes one that has dropped out of its group but is still connected, while no member has its partitions. It also
// fails for a member that has stopped in one partition, and has no backlog in its others (partial.go).
//
// A needless restart does harm, so it passes in these cases:
//
//   - There is no active sidecar, or the upstream cluster has been down within the minimum time.
//   - A quota has held up fetches within that time. Consumers that share one can each get nothing for minutes.
//   - The consumer stopped while its partitions were paused, or the group was migrating or rebalancing.
//   - The member soon stopped at an offset at which another has stalled, which suggests a bad record.
//   - Most members of a group of three or more have stopped, which suggests an outage downstream.
//   - The partition's leader does not respond, or the next record is in an open transaction.
//
// The probe remembers a consumer that has stopped entirely until it advances an offset, closes or disconnects. So no
// later rebalance, pause, migration or removal makes it pass.
package liveness
