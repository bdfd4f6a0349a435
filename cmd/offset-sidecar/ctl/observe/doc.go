// Package observe diagnoses groups on a Kafka cluster without sidecars. It only reads.
//
// It shows package lag the scans that a sidecar would have made, and package report puts the
// result into words. [Explain] reconstructs past scans from the group's records in __consumer_offsets (past.go),
// and from the timestamps in its topics (pastends.go). Without that history, and in [List], the scans are made while
// the user waits (watch.go). That also settles what a compacted history leaves in doubt (partial.go).
//
// All times are by this host's clock. Those from the cluster are corrected when they are read (clock.go).
package observe
