package tracing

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

var statusNames = [...]string{"", "idle", "moving", "paused", "behind", "uncommitted", "unread", "stalled"}

// statusNumbers are the values of offset_sidecar_group_status. Alert rules compare them with >=, so paused is lowest.
var statusNumbers = [...]float64{
	StatusPaused: 0, StatusIdle: 1, StatusMoving: 2, StatusBehind: 3, StatusUncommitted: 4, StatusUnread: 5,
	StatusStalled: 6,
}

// String returns the name used in all output, or "" for StatusUnknown.
func (s Status) String() string { return statusNames[s] }

// StatusOf returns the Status with the given name, or StatusUnknown.
func StatusOf(word string) Status { return Status(max(0, slices.Index(statusNames[:], word))) }
