package part

import (
	"fmt"
	"maps"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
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
	Unordered   Cause = "unordered"   // production does not stand still for a backfill by key
	Keyed       Cause = "keyed"       // a split by offset has met a record with a key
	NoOffset    Cause = "no_offset"   // by key, the application reads a topic whose backlog is unknown
	OtherGroup  Cause = "other_group" // the application may need records that another of its groups would not get
	Unwatchable Cause = "unwatchable" // the application cannot be seen to go quiet
)

// Failure is the reason why a part is not done.
type Failure struct {
	Cause   Cause  `json:"cause"`
	Message string `json:"message"`
	// Position is the same for two attempts that failed at the same committed offsets, for which a record may be to
	// blame. It is "" for other failures.
	Position string `json:"position,omitempty"`
	// Missing has the offsets that no attempt can process. The part could succeed without them.
	Missing rangefile.Ranges `json:"missing,omitempty"`
	// IsTopicGone is set if the topic in Missing was deleted or recreated, so that all other parts lack it too.
	IsTopicGone bool `json:"topic_gone,omitempty"`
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

const bypassWarning = "it may have ignored the worker's address and joined production's group: check that group, and " +
	"make the consumer take its brokers from the variable KAFKA_BOOTSTRAP_SERVERS"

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
			phrase.ShortList(m.missingTopics(described), " and "), phrase.Group(m.task.Group), limit)
	}

	return Failuref(cause, "the application did not join group %s through the worker within %s; %s",
		phrase.Group(m.task.Group), limit, m.explainNoJoin())
}

// explainNoJoin returns what the application has done instead of joining its group.
func (m *Machine) explainNoJoin() string {
	switch {
	case len(m.otherGroups) > 0:
		return "it joined only " + phrase.ShortList(slices.Sorted(maps.Keys(m.otherGroups)), " and ") +
			", so check its group id against the range file's"
	case m.sawFetch:
		return "it fetches without a group, but consumers that use assign() are not supported"
	case m.sawSASL:
		return "it sent a SASL request, so turn its SASL off: the worker logs in for it, with --upstream-config"
	case m.exit != nil:
		return "its output should say why. If a port or a file is taken, derive another from OFFSET_SIDECAR_WORKER"
	case m.sawConnection:
		return "it connected, but neither joined nor fetched. If its consumer has an address of its own, " + bypassWarning
	case !m.task.SeesExit:
		return "it made no connection to the worker; " + bypassWarning
	}
	return "it made no connection to the worker. A container needs the host's network, and the variable passed in. " +
		"Otherwise " + bypassWarning
}

// explainStall returns what the part is waiting for.
func (m *Machine) explainStall() string {
	if m.awaitsCheck(m.observedAt) {
		return "the upstream cluster does not show whether production stands still; is its coordinator down?"
	}
	if unfinished := m.firstUnfinished(); unfinished != nil {
		return unfinished.explainStall() + m.explainNoCommit(unfinished)
	}
	if m.phase == Leaving && m.exit == nil {
		return "a consumer has left the group with everything committed but perhaps not processed, " +
			"and the application has not exited"
	}
	if m.phase == Revoking && m.revokedAt.IsZero() {
		return "the application has committed everything, but has not revoked its partitions; it may hang on a record"
	}
	return "the application or the upstream cluster has not responded since the last commit"
}

// explainNoCommit returns further sentences on why the records that a cursor has delivered are not committed, or "".
func (m *Machine) explainNoCommit(c *cursor) string {
	const slowBatch = "If it needs longer for one batch, raise --stall-timeout"
	if c.lastRecord < max(c.Start, c.committed) {
		return ""
	}

	// A consumer that waits at a gap can look busy too.
	text := ""
	if m.task.Share.Parts > 1 {
		text = ". With --by-key, its offsets have gaps, where the records of other keys are. An application that waits " +
			"for the very next offset never gets past a gap, as with asyncAcks in Spring for Apache Kafka 3.3: " +
			"turn that off in the copies"
	}
	switch {
	case m.watch.excess != nil:
		text += fmt.Sprintf(". It is still busy: %v. %s", m.watch.excess, slowBatch)
	case !m.options.WatchesCopy():
		text += ". " + slowBatch
	}
	return text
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
