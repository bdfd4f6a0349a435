// Package listoffsets builds Kafka's ListOffsets requests.
package listoffsets
