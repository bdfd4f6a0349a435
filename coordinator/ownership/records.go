package ownership

import (
	"bytes"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kbin"
)

// This file defines the replicated state. See docs/internals/formats.md for the layouts.

// recordVersion starts the value of each record.
const recordVersion = 1

// ownerSize is the size of the phase and the reason in an owner record.
const ownerSize = 2 + 2

// Phase is a group's owner, or the current step of its migration.
type Phase int16

// The phases, in the order of a handover followed by an adoption.
const (
	Local     Phase = iota // the sidecars own the group
	Returning              // local members are being evicted
	Writing                // none are left, and the offsets are being written upstream
	Vacating               // the placeholder member is leaving
	Upstream               // the upstream cluster owns the group
	Adopting               // upstream members are being evicted
	Claiming               // none are left; the placeholder joins, and the offsets are imported
)

// String returns the public name of the phase. Users see the last two as one.
func (p Phase) String() string {
	return [...]string{"here", "returning", "writing", "vacating", "upstream", "adopting", "adopting"}[p]
}

// IsUpstream reports whether the upstream cluster has the group's members and offsets in this phase.
func (p Phase) IsUpstream() bool { return p >= Vacating }

func (p Phase) isMigrating() bool { return p != Local && p != Upstream }

func (p Phase) isAdoption() bool { return p == Adopting || p == Claiming }

// Reason is why the upstream cluster has a group, or its offsets.
type Reason int16

// The reasons. A version treats one that it does not know like Requested.
const (
	Requested        Reason = iota // by an operator
	Transactions                   // the group commits offsets in transactions
	ShareProtocol                  // it is a share group (KIP-932)
	StreamsProtocol                // it is a streams group (KIP-1071)
	ConsumerProtocol               // it used KIP-848 upstream, and has not been adopted
	DirectMembers                  // some of its members have connected directly

	// TransactionsAndMembers is Transactions during a handover to direct consumers, which ends with DirectMembers.
	TransactionsAndMembers
)

// storedTransactional is how Owner{Local, Transactions} is stored, so that 0.2.0, which cannot serve such a group,
// hands it to the upstream cluster.
var storedTransactional = Owner{Vacating, TransactionsAndMembers}

// upstreamOnly reports whether the sidecars cannot coordinate such a group.
func (r Reason) upstreamOnly() bool { return r == ShareProtocol || r == StreamsProtocol }

// Owner is the value of a group's owner record. The zero value, a plain local group, has no record.
type Owner struct {
	Phase  Phase
	Reason Reason
}

// isPlainLocal reports whether the sidecars have both the members and the offsets, and no migration is under way.
func (o Owner) isPlainLocal() bool { return o == Owner{} }

// Transactional reports whether the group's members are in the sidecars while its offsets live upstream.
func (o Owner) Transactional() bool {
	return (o.Reason == Transactions || o.Reason == TransactionsAndMembers) && !o.Phase.IsUpstream()
}

// StoredOwner returns a group's owner record. An unreadable one means Upstream: two coordinators are worse than none.
func StoredOwner(s *group.State, id string) Owner {
	value := s.Lookup(group.OwnerRecord, id)
	if value == nil {
		return Owner{}
	}
	fields, ok := fieldsOf(value, 2)
	if !ok {
		return Owner{Phase: Upstream}
	}

	o := Owner{Phase: Phase(binary.BigEndian.Uint16(fields))}
	if len(fields) >= ownerSize {
		o.Reason = Reason(binary.BigEndian.Uint16(fields[2:]))
	}

	switch {
	case o.Phase <= Local || o.Phase > Claiming:
		// No known version stores such a phase.
		return Owner{Phase: Upstream}
	case o == storedTransactional:
		return Owner{Local, Transactions}
	case o.Reason == TransactionsAndMembers && o.Phase.IsUpstream():
		o.Reason = Transactions
	}
	return o
}

// Encode returns the value of the owner record, or nil if there is none.
func (o Owner) Encode() []byte {
	if o.Phase == Local {
		if o.Reason != Transactions {
			return nil
		}
		o = storedTransactional
	}
	value := binary.BigEndian.AppendUint16(newValue(), uint16(o.Phase))
	if o.Reason != Requested {
		value = binary.BigEndian.AppendUint16(value, uint16(o.Reason))
	}
	return value
}

// putOwner writes a group's owner record, or deletes it if o is the zero value.
func putOwner(ed group.Editor, id string, o Owner) {
	// The limit ends as soon as the members have left, so that a handover still empties Kafka's copy of it.
	if o.Phase >= Writing {
		ed.EndLimit(id, "the group was handed over to the upstream cluster")
	}
	ed.Put(group.OwnerRecord, id, o.Encode())
}

// putGap records that a group has yet to be compared under its claim. A placeholder that the next active sidecar
// finds does not then show that others were kept out.
func putGap(ed group.Editor, id string) { ed.Put(group.GapRecord, id, newValue()) }

func deleteGap(ed group.Editor, id string) { ed.Put(group.GapRecord, id, nil) }

// importState describes how a group's local offsets relate to its upstream offsets.
type importState uint8

const (
	notImported importState = iota // there is no record
	imported                       // the local offsets are the newest
	deleting                       // likewise, but the upstream cluster may not know of a deletion yet
	stale                          // the claim has lapsed: others may have changed the upstream offsets
	released                       // the claim was given up: the upstream offsets are the newest
	idle                           // like released, for an unused group whose upstream offsets are kept from expiring
)

// In every state but imported, a record has one of these in place of the number of offsets found upstream.
const (
	storedReleased = -1 // also for idle
	storedDeleting = -2
	storedStale    = -4
)

// idleSuffix follows the cluster id of an idle group. A version that does not know it sees a released group.
const idleSuffix = "\x00"

// importRecord is the value of a group's import record.
type importRecord struct {
	state   importState
	at      int64  // Unix milliseconds of the change to this state
	found   int32  // the most offsets that an import has found upstream; only in the state imported
	cluster []byte // the upstream cluster id; empty if it was unknown
}

func (r importRecord) isImported() bool { return r.state == imported }

func (r importRecord) isReleased() bool { return r.state == released || r.state == idle }

// covers reports whether a released group had a local offset at its release. Versions up to 0.3.0 accepted later
// commits while access was denied.
func (r importRecord) covers(o group.Offset) bool { return o.Imported || o.CommittedAt <= r.at }

// isFrom reports whether the offsets were imported from this cluster, as far as is known.
func (r importRecord) isFrom(cluster string) bool {
	return string(r.cluster) == cluster || len(r.cluster) == 0 || cluster == ""
}

// with returns the record after a change of state.
func (r importRecord) with(state importState, at int64) importRecord {
	return importRecord{state: state, at: at, cluster: r.cluster}
}

// decodeImport parses an import record. A missing or unreadable one means notImported.
func decodeImport(value []byte) importRecord {
	fields, ok := fieldsOf(value, 12)
	if !ok {
		return importRecord{}
	}

	at := int64(binary.BigEndian.Uint64(fields))
	count := int32(binary.BigEndian.Uint32(fields[8:]))
	cluster, isIdle := bytes.CutSuffix(fields[12:], []byte(idleSuffix))

	r := importRecord{state: imported, at: at, cluster: cluster}
	switch {
	case count >= 0:
		r.found = count
	case count == storedReleased && isIdle:
		r.state = idle
	case count == storedReleased:
		r.state = released
	case count == storedDeleting:
		r.state = deleting
	case count == storedStale:
		r.state = stale
	default:
		// Older versions also wrote -3. The number is unknown, and 0 would mean that there were none.
		r.found = 1
	}
	return r
}

// encode returns the value of the import record, or nil if there is none.
func (r importRecord) encode() []byte {
	count := r.found
	switch r.state {
	case notImported:
		return nil
	case released, idle:
		count = storedReleased
	case deleting:
		count = storedDeleting
	case stale:
		count = storedStale
	}

	value := binary.BigEndian.AppendUint64(newValue(), uint64(r.at))
	value = binary.BigEndian.AppendUint32(value, uint32(count))
	value = append(value, r.cluster...)
	if r.state == idle {
		value = append(value, idleSuffix...)
	}
	return value
}

func newValue() []byte { return []byte{0, recordVersion} }

// fieldsOf returns what follows the version in a record's value, if that is at least n bytes.
func fieldsOf(value []byte, n int) (fields []byte, ok bool) {
	if len(value) < 2+n || binary.BigEndian.Uint16(value) != recordVersion {
		return nil, false
	}
	return value[2:], true
}

// offsetTable is the value of a group.RewindsRecord: the offsets to which a merge has rewound partitions without a
// leader (leaderless.go), or the starts of an adoption (starts.go).
type offsetTable map[group.Partition]int64

func decodeOffsetTable(value []byte) offsetTable {
	fields, _ := fieldsOf(value, 0)
	reader := kbin.Reader{Src: fields}

	table := offsetTable{}
	for len(reader.Src) > 0 {
		p := group.Partition{Topic: reader.String(), Index: reader.Int32()}
		offset := reader.Int64()
		if !reader.Ok() {
			break
		}
		table[p] = offset
	}
	return table
}

// encode returns the value of the group's record, or nil if it needs none.
func (t offsetTable) encode() []byte {
	if len(t) == 0 {
		return nil
	}

	value := newValue()
	for _, p := range t.partitions() {
		value = kbin.AppendString(value, p.Topic)
		value = kbin.AppendInt32(value, p.Index)
		value = kbin.AppendInt64(value, t[p])
	}
	return value
}

func (t offsetTable) partitions() []group.Partition {
	return slices.SortedFunc(maps.Keys(t), group.Partition.Compare)
}

// A Removal identifies a member that a sidecar is removing from an upstream group. It is recorded while the LeaveGroup
// request is in flight, so that the next active sidecar knows that the request may still arrive.
type Removal [32]byte

// Removals returns the recorded removals, and how long sidecars have waited for each since they inherited it.
func Removals(s *group.State) map[Removal]time.Duration {
	all := map[Removal]time.Duration{}
	for name := range s.Names(group.RemovalRecord) {
		var millis uint32
		if fields, ok := fieldsOf(s.Lookup(group.RemovalRecord, name), 4); ok {
			millis = binary.BigEndian.Uint32(fields)
		}
		all[Removal([]byte(name))] = time.Duration(millis) * time.Millisecond
	}
	return all
}

// Record stores the removal. waited is a duration rather than a time, because the sidecars' clocks may differ.
func (r Removal) Record(e group.Editor, waited time.Duration) {
	e.Put(group.RemovalRecord, string(r[:]), binary.BigEndian.AppendUint32(newValue(), uint32(waited.Milliseconds())))
}

// Delete deletes the record of the removal.
func (r Removal) Delete(e group.Editor) { e.Put(group.RemovalRecord, string(r[:]), nil) }
