// Package identify probes an address that should be a Kafka broker or a sidecar, so that an error can report what is
// listening there and how to fix the problem.
package identify
