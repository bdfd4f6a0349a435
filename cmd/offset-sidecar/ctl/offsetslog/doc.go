// Package offsetslog reads a group's past commits and members from Kafka's own __consumer_offsets.
//
// Compaction removes a key's records oldest first. So if a commit from before some time is still in the log, every later
// one is too, and the last of them is exactly what the group had committed at that time.
//
// A transactional commit counts from the time of its commit marker. The package reads uncommitted and follows the
// markers itself, because another group's open transaction would stop a read_committed fetch.
//
// Redpanda places groups with another hash, and writes a transaction's offsets as plain records when it commits. It
// first compacts each segment alone, so for a short time an older commit can outlive a later one.
//
// It keeps one fetch response in memory, besides its result, and starts no goroutines.
package offsetslog
