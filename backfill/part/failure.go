package part

import (
	"fmt"
	"maps"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// Cause is a kind of failure.
type Cause string

// The causes that another attempt may overcome.
const (
	Interrupted Cause = "interrupted" // the application, a member or the worker has gone away
	Stalled     Cause = "stalled"
	Unavailable Cause = "unavailable" // the upstream cluster has not served the part
)

// The causes that every attempt would meet.
const (
	NotJoined   Cause = "not_joined"
	Unsupported Cause = "unsupported" // the application does something that could harm production
	Skipped     Cause = "skipped"     // the application has chosen its own position
	BadRange    Cause = "bad_range"   // the file does not match the upstream cluster
)

// Failure is the reason why a part is not done.
type Failure struct {
	Cause   Cause  `json:"cause"`
	Message string `json:"message"`
}

// Failuref returns a Failure with a formatted message.
func Failuref(cause Cause, format string, args ...any) *Failure {
	return &Failure{Cause: cause, Message: fmt.Sprintf(format, args...)}
}

func (f *Failure) Error() string { return f.Message }

// IsPermanent reports whether running the part again is useless.
func (f *Failure) IsPermanent() bool {
	return !slices.Contains([]Cause{Interrupted, Stalled, Unavailable}, f.Cause)
}

const bypassWarning = "It may have ignored the worker's address and joined production's group: check that group, and " +
	"make the application take its brokers from the variable KAFKA_BOOTSTRAP_SERVERS"

// joinFailure explains why the part has not started within the join timeout.
func (m *Machine) joinFailure(described *group.Description) *Failure {
	cause := NotJoined
	limit := fmt.Sprintf("--join-timeout (%v)", m.options.JoinTimeout)
	if m.sawOutage {
		cause = Unavailable
		limit += ", during which the upstream cluster was unavailable"
	}

	if len(described.Members) > 0 {
		return Failuref(cause, "the application did not subscribe to %s in group %s through the worker within %s; "+
			"remove the topics that it does not read from the range file",
			phrase.ShortList(m.missingTopics(described), " and "), phrase.Group(m.group), limit)
	}

	instead := "it has no connection to the worker"
	if len(m.otherGroups) > 0 {
		instead = "it joined only " + phrase.ShortList(slices.Sorted(maps.Keys(m.otherGroups)), " and ")
	} else if m.connections > 0 {
		instead = "it is connected, but consumers that use assign() are not supported"
	}
	return Failuref(cause, "the application did not join group %s through the worker within %s; %s. %s",
		phrase.Group(m.group), limit, instead, bypassWarning)
}

// explainStall returns what the part is waiting for.
func (m *Machine) explainStall() string {
	if unfinished := m.firstUnfinished(); unfinished != nil {
		return unfinished.explainStall()
	}
	if m.phase == Revoking {
		return "the application has committed everything, but has not revoked its partitions; it may hang on a record"
	}
	return "the application or the upstream cluster has not responded since the last commit"
}

func (c *cursor) explainStall() string {
	position := fmt.Sprintf("%v are committed only up to offset %d", c.Range, max(c.Start, c.committed))
	switch {
	case c.fetchError != nil:
		return fmt.Sprintf("%s, and the broker responds with %v", position, c.fetchError)
	case !c.isDelivered && c.lastStable <= c.next && c.lastStable < c.end:
		return fmt.Sprintf("%s, and a transaction is open at offset %d", position, c.lastStable)
	case !c.isDelivered:
		return fmt.Sprintf("%s, and the application has fetched nothing from offset %d on", position, c.next)
	case c.isOneShort():
		return position + ", the last record. The application may be stuck on it; " +
			"if it commits a record's own offset instead of the next one, add --accept-last-offset"
	}
	return position + ", although all were delivered. The application may be stuck on a record; " +
		"if it commits only after a number of records, add --read-past-stop"
}
