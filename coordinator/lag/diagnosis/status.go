package diagnosis

import "slices"

// Status describes a group's progress in a partition, in a topic, or overall. Larger values are worse, and an aggregate
// takes the worst value.
type Status uint8

// Status values, from best to worst.
const (
	StatusUnknown     Status = iota // not determined yet
	StatusIdle                      // nothing to consume
	StatusMoving                    // consuming, with steady or shrinking lag
	StatusPaused                    // paused by an operator
	StatusBehind                    // consuming, with growing lag
	StatusUncommitted               // assigned to a member that has committed no progress
	StatusUnread                    // has records, but no assigned member and no commits
	StatusStalled                   // assigned and has records, but the offset does not advance
)

// statusNames are part of the JSON output. Package tracing gives each a value in offset_sidecar_group_status.
var statusNames = [...]string{"", "idle", "moving", "paused", "behind", "uncommitted", "unread", "stalled"}

// String returns the name used in all output, or "" for StatusUnknown.
func (s Status) String() string { return statusNames[s] }

// StatusOf returns the Status with the given name, or StatusUnknown.
func StatusOf(name string) Status {
	if i := slices.Index(statusNames[:], name); i >= 0 {
		return Status(i)
	}
	return StatusUnknown
}
