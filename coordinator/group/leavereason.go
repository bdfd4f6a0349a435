package group

// The reasons with which the sidecars remove members. A LeaveGroup request has no other field that could carry them,
// and other versions match on these texts in requests and reports, so they must not change.
const (
	// ExitReason is the reason with which a sidecar leaves a group for an application that has exited.
	ExitReason = "its application has exited"
	// MigrationReason is the reason given for a member that the sidecars have removed to migrate its group.
	MigrationReason = "the group is migrating"
	// LateForPauseReason is the reason given for a member that a pause or resume has removed.
	LateForPauseReason = "it did not respond in time to a pause or resume"

	lateForSeekReason = "it did not revoke its partitions in time for a seek"

	// These two are also given to the members of Faust.
	allForSeekReason  = "an operator's seek removes the members of a Kafka Streams group"
	allForPauseReason = "an operator's pause removes the members of a Kafka Streams group"
)

// leaveKind is why a member leaves its group, as far as any rule depends on that.
type leaveKind uint8

const (
	ordinaryLeave   leaveKind = iota
	leaveAfterExit            // its sidecar takes its application for exited
	leaveForCommand           // a seek, pause, resume or migration has removed it
)

// leaveKindOf decodes the reason of a LeaveGroup request, which may be nil.
func leaveKindOf(reason *string) leaveKind {
	switch stringOrEmpty(reason) {
	case ExitReason:
		return leaveAfterExit
	case MigrationReason, LateForPauseReason, lateForSeekReason, allForSeekReason, allForPauseReason:
		return leaveForCommand
	default:
		return ordinaryLeave
	}
}
