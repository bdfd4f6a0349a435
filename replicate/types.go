package replicate

import (
	"github.com/offset-sidecar/offset-sidecar/replicate/store"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// Record is a record in the compacted log. A nil Value is a tombstone. Records in partition -1 are private and are not
// assigned offsets.
type Record = store.Record

// StoredRecord is a Record with its position in the log.
type StoredRecord = store.Stored

// Limits of an entry. A record larger than EntryBytes, up to MaxRecordBytes, must be alone in its entry. An entry that
// exceeds the limits fails with ErrEntryTooLarge.
const (
	EntryBytes      = 128 << 10
	MaxRecordBytes  = 900 << 10
	MaxKeyBytes     = store.MaxKeyBytes
	MaxRecords      = store.MaxEntryRecords
	EntriesInFlight = 2
)

// Entry is the payload of one raft log entry. Replicas apply it only if it is logged in the term in which it was
// computed and has the next sequence number of that term, starting at 1. Otherwise they all ignore it.
type Entry struct {
	Term, Sequence uint64
	Records        []Record
	Span           *tracing.Span // span of the append; its context is propagated to the other replicas
}

// EventKind is what an Event reports: an entry's outcome, a change of leadership, or that the state must be reloaded.
type EventKind uint8

const (
	// Reset means that the receiver must reload its state from Node.Latest. It is always the first event.
	Reset EventKind = iota + 1
	// Applied means that the entry is committed and its records have taken effect.
	Applied
	// Ignored means that the entry had the wrong term or sequence number. No replica applies it.
	Ignored
	// Failed means that the entry (Term, Sequence) was not appended or that its outcome is unknown. Err is the cause.
	Failed
	// Active means that this replica is the leader of Term and all earlier entries have been delivered.
	Active
	// Inactive means that this replica no longer leads Term. Further entries of Term are not appended.
	Inactive
	// Stored means that every in-sync replica has stored the entries of Term up to Index. It may arrive before the
	// Applied event for that index.
	Stored
)

// Event is a change to the log or to leadership. Node.Events delivers events in log order.
type Event struct {
	Kind           EventKind
	Term, Sequence uint64
	Index          uint64 // raft index; set for Applied, Ignored and Stored
	Records        []Record
	// Stored is set on an Applied event if all required replicas already have the entry. Otherwise a Stored event
	// follows.
	Stored bool
	// Awaited is set on a Stored event.
	Awaited Awaited
	Err     error
}

// Awaited is the in-sync replica that commits have waited for longest.
type Awaited struct {
	Node    string
	Outcome string // "stored", or why the replica has left the in-sync set
}
