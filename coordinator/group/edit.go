package group

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// This file lets other packages, mainly ownership, read and change groups outside of requests.

// RecordKind is the key type of a record that package ownership defines. The State stores such records without
// interpreting them.
type RecordKind int16

// The kinds of record, and what identifies each.
const (
	ImportRecord   = RecordKind(keyImported) // a group id
	OwnerRecord    = RecordKind(keyOwner)    // a group id
	GapRecord      = RecordKind(keyGap)      // a group id
	DenialRecord   = RecordKind(keyDenial)   // a group id
	RewindsRecord  = RecordKind(keyRewinds)  // a group id
	LapseRecord    = RecordKind(keyLapse)    // ""
	RecoveryRecord = RecordKind(keyRecovery) // ""
	RemovalRecord  = RecordKind(keyRemoval)  // 32 bytes
	ConfigRecord   = RecordKind(keyConfig)   // a group id; Configure writes it
	ControlRecord  = RecordKind(keyControl)  // a group id; Run writes it
	EventsRecord   = RecordKind(keyEvents)   // likewise
)

func (k RecordKind) key(name string) []byte {
	if k != LapseRecord && k != RecoveryRecord && k != RemovalRecord {
		return groupKey(int16(k), name)
	}
	return append(binary.BigEndian.AppendUint16(nil, uint16(k)), name...)
}

// Lookup returns the value of a record, or nil. The caller must not modify it.
func (s *State) Lookup(kind RecordKind, name string) []byte {
	if kind != ImportRecord {
		return s.table(kind)[name]
	}
	if g := s.groups[name]; g != nil {
		return g.importRecord
	}
	return nil
}

// Names iterates over the records of a kind other than ImportRecord, in no particular order.
func (s *State) Names(kind RecordKind) iter.Seq[string] { return maps.Keys(s.table(kind)) }

// table returns the records of a kind other than ImportRecord, by name.
func (s *State) table(kind RecordKind) map[string][]byte { return s.tables[kind-OwnerRecord] }

// Info is the basic state of a group.
type Info struct {
	Exists           bool
	InUse            bool // it has members, or clients are joining it
	HadMembers       bool // it is in use, or has been
	ConsumerProtocol bool // some members use KIP-848
	MixedProtocols   bool // it has both KIP-848 and classic members
	Paused           bool
	Controlled       bool // it is paused, or a seek has yet to store an offset or waits for removed members
	Limited          bool // it has a rate limit
	Members          int
	ChangedAt        int64 // Unix milliseconds of the last change in membership; unknown unless positive
}

// Info returns the basic state of a group. An inactive State has no members.
func (s *State) Info(id string) Info {
	entry := s.groups[id]
	if entry == nil || !entry.exists() {
		return Info{}
	}

	info := entry.machine().info()
	control := s.controls[id]
	g, isConsumer := entry.machine().(*consumerGroup)
	return Info{
		Exists:           true,
		InUse:            !info.idle,
		HadMembers:       !info.idle || info.protocolType != "",
		Paused:           control != nil && len(control.Pauses) > 0,
		ConsumerProtocol: isConsumer && len(g.byID) > g.classicMembers,
		MixedProtocols:   isConsumer && len(g.byID) > g.classicMembers && g.classicMembers > 0,
		Controlled:       control.isPending(),
		Limited:          s.Limit(id) != nil,
		Members:          info.members,
		ChangedAt:        info.stateTimestamp,
	}
}

// HasMember reports whether a group has a member with this id.
func (s *State) HasMember(id, member string) bool {
	for m := range s.groups[id].machine().eachMember() {
		if m.id == member {
			return true
		}
	}
	return false
}

// Readers iterates over the members of a KIP-848 group, except those that last reported having no partitions.
func (s *State) Readers(id string) iter.Seq[MemberName] {
	return func(yield func(MemberName) bool) {
		if g, ok := s.groups[id].machine().(*consumerGroup); ok {
			for _, m := range g.byID {
				if !m.reportedNone && !yield(m.name()) {
					return
				}
			}
		}
	}
}

// GenerationOf returns the generation in which a classic member commits. In a KIP-848 group, that is its own epoch.
func (s *State) GenerationOf(id, member string) int32 {
	m := s.groups[id].machine()
	if g, ok := m.(*consumerGroup); ok && g.byID[member] != nil {
		return g.byID[member].epoch
	}
	return m.info().generation
}

// GroupTopics returns the topics in which a group has offsets, and those that its members subscribe to. Both lists are
// sorted, and omit the local offsets topic.
func (s *State) GroupTopics(id string) (committed, subscribed []string) {
	g := s.groups[id]
	if g == nil {
		return nil, nil
	}

	for t := range g.allTopics() {
		committed = append(committed, t.name())
	}

	subscribed = slices.Compact(slices.Sorted(g.machine().subscription()))
	return slices.DeleteFunc(committed, s.isLocalTopic), slices.DeleteFunc(subscribed, s.isLocalTopic)
}

// Protocols returns a classic group's protocol type, its selected protocol, and all that its members support, sorted.
func (s *State) Protocols(id string) (protocolType, selected string, supported []string) {
	c, isClassic := s.groups[id].machine().(*classicGroup)
	if !isClassic {
		return "", "", nil
	}
	return c.protocolTypeName(), c.protocolName(), slices.Sorted(maps.Keys(c.protocolCounts))
}

// Partition identifies a partition by topic name.
type Partition struct {
	Topic string // the topic's name
	Index int32  // the partition's number
}

// Compare orders partitions by topic and index.
func (p Partition) Compare(other Partition) int {
	return cmp.Or(cmp.Compare(p.Topic, other.Topic), cmp.Compare(p.Index, other.Index))
}

func (p Partition) isValid() bool { return p.Index >= 0 && len(p.Topic) <= maxTopicNameLength }

// StartOfLog is a committed offset that stands for a partition's first record. kafkajs commits it, and librdkafka
// follows it. Other clients take it for no offset.
const StartOfLog = -2

// Offset is a committed offset, either in the sidecars or in the upstream cluster.
type Offset struct {
	Partition
	Offset      int64
	LeaderEpoch int32 // -1 if there is none
	Metadata    string
	TopicID     [16]byte // zero if unknown

	// These are set only for offsets that the State returns.
	CommittedAt int64 // Unix milliseconds
	Imported    bool  // it is a copy of the upstream offset, not a local commit
	Replaced    bool  // it belongs to an earlier topic of that name
}

// Offsets iterates over a group's offsets, except those in the local offsets topic. The State must not change during
// the iteration.
func (s *State) Offsets(id string, topics Topics) iter.Seq[Offset] {
	return func(yield func(Offset) bool) {
		g := s.groups[id]
		if g == nil {
			return
		}
		for t := range g.allTopics() {
			if s.isLocalTopic(t.name()) {
				continue
			}
			current := s.lookUpIncarnation(t.name(), topics)
			for p := range t.all() {
				if o, ok := current.export(Partition{t.name(), p.partition}, p.value); ok && !yield(o) {
					return
				}
			}
		}
	}
}

// Offset returns a group's offset in a partition, if it has one.
func (s *State) Offset(id string, p Partition, topics Topics) (Offset, bool) {
	if g := s.groups[id]; g != nil {
		if t := g.topic(p.Topic); t != nil {
			return s.lookUpIncarnation(p.Topic, topics).export(p, t.value(p.Index))
		}
	}
	return Offset{}, false
}

func (t incarnation) export(p Partition, value []byte) (Offset, bool) {
	c, ok := decodeOffset(value)
	return Offset{
		Partition: p, Offset: c.offset, LeaderEpoch: c.leaderEpoch, Metadata: string(c.metadata), TopicID: c.topicID,
		CommittedAt: c.committedAt, Imported: c.imported, Replaced: ok && t.replaces(&c, p.Index),
	}, ok
}

// Change describes a record that commits an offset or changes a group's members. The slices point into its key.
type Change struct {
	Group     []byte
	Topic     []byte // nil if the members changed
	Partition int32
}

// ChangeOf returns what a record changes, or false for a deleted offset or any other kind of record.
func ChangeOf(r Record) (Change, bool) {
	k, ok := parseKey(r.Key)
	commits := k.keyType == keyOffset && r.Value != nil
	changesMembers := k.recordType != nil && k.recordType.changesMembership
	return Change{k.group, k.topic, k.partition}, ok && (commits || changesMembers)
}

// Editor changes the State during a call to Edit or to the delete hook.
type Editor struct{ s *State }

// Edit applies the changes that f makes, and returns their records.
func (s *State) Edit(now time.Time, f func(Editor)) Effects {
	s.begin(now)
	f(Editor{s})
	return s.finish()
}

// Put stores a record, or deletes it if value is nil. It does nothing if the record already has this value.
func (e Editor) Put(kind RecordKind, name string, value []byte) {
	if !bytes.Equal(e.s.Lookup(kind, name), value) {
		e.s.put(privatePartition, kind.key(name), value)
	}
}

// Import stores a copy of an upstream offset, and reports whether it is valid.
func (e Editor) Import(id string, o Offset) bool { return e.storeOffset(id, o, fromUpstream) }

// CopyOwnTransaction is Import for the outcome of a claimed group's own transaction. It leaves no gap in the history.
func (e Editor) CopyOwnTransaction(id string, o Offset) { e.storeOffset(id, o, fromOwnTransaction) }

// Store stores an offset that the upstream cluster does not have, like a client's commit.
func (e Editor) Store(id string, o Offset) { e.storeOffset(id, o, fromSidecars) }

// offsetSource is where an offset that an Editor stores comes from.
type offsetSource uint8

const (
	fromSidecars offsetSource = iota
	fromUpstream
	fromOwnTransaction
)

func (e Editor) storeOffset(id string, o Offset, source offsetSource) bool {
	if !o.isValid() {
		return false
	}

	c := &committedOffset{
		offset:      o.Offset,
		leaderEpoch: o.LeaderEpoch,
		metadata:    []byte(o.Metadata),
		committedAt: e.s.now.UnixMilli(),
		expiresAt:   -1,
		imported:    source != fromSidecars,
		ownCopy:     source == fromOwnTransaction,
	}

	e.s.incarnation(o.Topic, o.TopicID).stamp(c, o.Index)
	if o.TopicID != [16]byte{} {
		c.idConfirmedAt = c.committedAt
	}

	if source == fromSidecars {
		e.s.noteMove(id, o.Partition, o.TopicID, o.Offset)
	} else {
		e.s.noteImport(id, o)
	}
	e.s.put(e.s.partitionOf(id), appendOffsetKey(nil, id, o.Topic, o.Index), c.encode())
	return true
}

// MarkImported turns a local commit into a copy of the upstream offset, without otherwise changing it.
func (e Editor) MarkImported(id string, p Partition) {
	key := appendOffsetKey(nil, id, p.Topic, p.Index)
	if c, ok := decodeOffset(e.s.Record(key)); ok && !c.imported {
		c.imported = true
		c.ownCopy = true
		e.s.put(e.s.partitionOf(id), key, c.encode())
	}
}

// DeleteOffset deletes an offset that the upstream cluster has deleted or replaced, without calling the delete hook.
func (e Editor) DeleteOffset(id string, p Partition) {
	e.markGap(id, p)
	e.s.put(e.s.partitionOf(id), appendOffsetKey(nil, id, p.Topic, p.Index), nil)
}

// DeleteGroup deletes a group that the upstream cluster has deleted, and its offsets.
func (e Editor) DeleteGroup(id string) {
	g := e.s.groups[id]
	if g == nil {
		return
	}

	var partitions []Partition
	for t := range g.allTopics() {
		for p := range t.all() {
			partitions = append(partitions, Partition{t.name(), p.partition})
		}
	}

	for _, p := range partitions {
		e.markGap(id, p)
	}
	e.s.deleteGroup(g)
}

// markGap imports the offset -1. A tombstone has no value, so only this shows that a deletion comes from upstream,
// where the offset may have changed first.
func (e Editor) markGap(id string, p Partition) {
	e.Import(id, Offset{Partition: p, Offset: -1, LeaderEpoch: -1})
}

// RemoveMembers removes all members of a group, as an administrator would.
func (e Editor) RemoveMembers(id, reason string) {
	m := e.s.groups[id].machine()
	var leaving []kmsg.LeaveGroupRequestMember
	for member := range m.eachMember() {
		leaving = append(leaving, kmsg.LeaveGroupRequestMember{
			MemberID: member.id, InstanceID: member.instance, Reason: &reason,
		})
	}

	if len(leaving) == 0 {
		return
	}
	if g, ok := m.(*consumerGroup); ok {
		g.removalEpoch = g.epoch
	}
	m.leave(e.s, leaving)
}

// Touch records a use of the group that the upstream cluster served, which keeps its offsets from expiring. If member
// is not empty, that member has committed.
func (e Editor) Touch(id, member string) {
	if g := e.s.findAndTouch(id); g != nil && member != "" {
		g.machine().committed(e.s, member)
	}
}

// StampCluster is called when a group that was imported from one cluster is imported from another. Offsets without a
// cluster or topic id, as earlier versions wrote them, are stamped with the first.
func (e Editor) StampCluster(id, from, to string) {
	s := e.s
	fromHash := api.HashClusterID(from)
	toHash := api.HashClusterID(to)
	clusterChanged := fromHash != 0 && toHash != 0 && fromHash != toHash
	if !clusterChanged || s.snapshots == nil || s.groups[id] == nil {
		return
	}

	topics, _ := s.GroupTopics(id)
	s.rewriteOffsets(s.groups[id], topics, func(c *committedOffset, _ int32) bool {
		unstamped := c.clusterHash == 0 && c.topicID == [16]byte{} && !c.hasFirstRecord
		c.clusterHash = fromHash
		return unstamped
	})
}

// Deletion describes offsets that are about to be deleted.
type Deletion struct {
	Group   string
	Whole   bool // the group itself is deleted
	Expired bool // the cause is the retention period, not a request
}

// SetDeleteHook sets a function that is called before offsets of a group are deleted or expire. The hook's records
// precede the tombstones.
func (s *State) SetDeleteHook(hook func(time.Time, Editor, Deletion)) { s.deleteHook = hook }

// beforeDelete calls the delete hook, if there is one. It fills in Expired.
func (s *State) beforeDelete(deletion Deletion) {
	if s.deleteHook != nil {
		deletion.Expired = s.sweep.expiring
		s.deleteHook(s.now, Editor{s}, deletion)
	}
}
