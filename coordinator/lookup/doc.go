// Package lookup reads a group's type, members and committed offsets from a Kafka cluster. It keeps no state and
// changes nothing. The mirror and the reports call it with the sidecar's own client.
//
// It also finds a group's partition of __consumer_offsets (placement.go), and the brokers' limits (limits.go).
package lookup
