package ownership

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// Every Read compares three values for each partition: the local offset, the upstream offset, and their base. A Write
// is recorded in the base before it is sent and again once it is confirmed, so neither a lost response nor a failover
// makes the sidecars take their own offset for someone else's.

// none is the offset of a partition that has none.
const none = -1

func noOffset(p group.Partition) group.Offset { return group.Offset{Partition: p, Offset: none} }

// resolve returns the offset that both sides get. This is rule 4.
func resolve(base group.Base, local, upstream int64) int64 {
	switch {
	case !changedUpstream(base, upstream):
		return local
	case base == group.BaseAt(local):
		return upstream
	case local == none, upstream == none: // a deletion never wins against a commit
		return max(local, upstream)
	case local < max(base.Stored, base.Sent), upstream < base.Stored: // a rewind
		// An upstream reset counts as a rewind only if it is below the last confirmed write. One that is only below an
		// unconfirmed write looks like progress, so the higher offset wins.
		return min(local, upstream)
	}
	return max(local, upstream)
}

func changedUpstream(base group.Base, upstream int64) bool {
	return upstream != base.Stored && upstream != base.Sent
}

// importOffsets applies a Read of a group that others are not using. It reports false if the group must be read again.
func (m *Machine) importOffsets(e *entry, a *Action, r *Result, record importRecord, requested bool) bool {
	current, transactional := m.isCurrent(e.id, record), m.Owner(e.id).Transactional()
	claimed := r.Group.Holder != "" && !r.Group.Inherited
	mg := merge{machine: m, entry: e, result: r, record: record, keptOut: claimed && !e.claim.hadGap}
	mg.gap = !claimed || !m.isMirrored(e.id)
	if m.isMirrored(e.id) || !current { // other groups are imported only once
		mg.compare()
	}
	if mg.err != nil {
		m.actionFailed(e, a, &Result{Err: mg.err})
		return false
	}
	if current && !m.state.Info(e.id).Exists && len(mg.imports) > 0 {
		return m.abandonDeletion(e)
	}
	lapsed := !claimed && !e.claim.hadGap && mg.hasBases()
	mg.rejoin = mg.rejoin || transactional && lapsed // rule 5
	apply := func(ed group.Editor) {
		m.importPauses(ed, e.id, record, r.Pauses)
		mg.apply(ed, a.cluster, current)
	}
	if current && !mg.rejoin && len(mg.imports)+len(mg.deletions)+len(mg.overwritten) == 0 {
		m.edit(apply) // only the bases change, and a full disk must not stop mirroring
	} else if !m.editOrRetry(e, apply) {
		return false
	}
	if requested && e.demand.intent > toFetch {
		e.usage.touch(m.now)
	}
	if transactional && claimed { // open transactions are its own from now on
		e.pending.offsets = nil
	} else if !current || len(r.Pending) > 0 {
		m.notePending(e, r)
	}
	if !current {
		m.status.Imports++
	}
	if !current || requested && !transactional {
		e.demand.noteImport(m.now)
	}
	if e.usage.phase == refreshing && len(mg.imports) > 0 {
		e.usage.phase = usedByOthers
	}
	if !current && (m.needsNoClaim(e.id) || !m.state.Info(e.id).Exists) {
		m.renewOffsets(e, &r.Group)
	}
	e.claim.hadGap, e.pauses.stored, e.pauses.occupied = mg.gap, r.Pauses, r.PauseOffsetInUse
	if len(mg.overwritten) > 0 {
		// A direct consumer would start from the offset that has lost.
		e.sync.expedite()
	}
	m.findChanges(e, a, r)
	return true
}

// merge is the outcome of comparing a group's upstream offsets with its local ones.
type merge struct {
	machine    *Machine
	entry      *entry
	result     *Result
	record     importRecord // before the merge
	keptOut    bool         // the placeholder has been in the group since the previous Read
	bases      map[group.Partition]group.Base
	subscribed []string

	imports     []group.Offset
	raised      []group.Offset // assumed rewinds that stop at the start of the log
	deletions   []group.Partition
	stored      []group.Offset // new bases
	overwritten []group.Move   // upstream offsets that others have written, and that lose
	gap         bool           // the group must still be compared under its claim
	rejoin      bool           // the members' positions may be outdated
	err         error          // why the group must be read again

	unchecked uncheckedRewinds  // from earlier merges and this one
	checked   []group.Partition // those of them that this merge settles
}

// wasShared reports whether the local offsets have been compared with this upstream cluster before.
func (mg *merge) wasShared() bool {
	return mg.record.state != notImported && mg.record.isFrom(mg.machine.cfg.UpstreamID())
}

// hasBases reports whether the group's base records apply. An older version does not delete them.
func (mg *merge) hasBases() bool { return mg.wasShared() && !mg.record.isReleased() }

func (mg *merge) compare() {
	m, id, r := mg.machine, mg.entry.id, mg.result
	mg.unchecked = uncheckedRewinds{}
	if mg.hasBases() {
		mg.bases = m.state.Bases(id)
		mg.unchecked = decodeRewinds(m.state.Lookup(group.RewindsRecord, id))
	}
	_, mg.subscribed = m.state.GroupTopics(id)
	upstream := map[group.Partition]group.Offset{}
	for p := range mg.bases {
		if _, exists := m.state.Offset(id, p, m.cfg.Topics); !exists {
			upstream[p] = group.Offset{Partition: p, Offset: none}
		}
	}
	uncommitted := r.onlyPending()
	for local := range m.state.Offsets(id, m.cfg.Topics) {
		// An offset that is merely not listed may be hidden by an ACL.
		if p := local.Partition; (r.Absent[p] || uncommitted[p]) && mg.wasShared() && m.isMirrored(id) {
			upstream[p] = group.Offset{Partition: p, Offset: none}
		}
	}
	for _, o := range r.Offsets {
		if o.Offset >= 0 {
			upstream[o.Partition] = o
		}
	}
	for _, p := range slices.SortedFunc(maps.Keys(upstream), group.Partition.Compare) {
		mg.comparePartition(upstream[p])
	}
	mg.checkRewinds()
	if !mg.keptOut && slices.ContainsFunc(r.Pending, mg.mayHaveFetched) {
		mg.rejoin = true
	}
}

func (mg *merge) comparePartition(o group.Offset) {
	local, exists := mg.machine.state.Offset(mg.entry.id, o.Partition, mg.machine.cfg.Topics)
	if !exists {
		local = group.Offset{Partition: o.Partition, Offset: none}
	}
	local.Offset = max(local.Offset, none)
	local.Replaced = local.Replaced || local.TopicID != o.TopicID && local.TopicID != [16]byte{} && o.TopicID != [16]byte{}
	base := mg.baseOf(local, o)
	switch recorded, known := mg.bases[o.Partition]; {
	case !known, recorded.Stored != o.Offset, !exists && o.Offset == none:
		mg.stored = append(mg.stored, o)
	case recorded.Sent != o.Offset: // that write may still arrive, so another must follow it
		mg.machine.addChange(mg.entry, o.Partition, change{})
	}
	switch differs := local.Offset != o.Offset; {
	case !mg.upstreamWins(base, local, exists, o):
		foreign := changedUpstream(base, o.Offset) || mg.machine.cfg.WhyPrivate(mg.entry.id) != nil // as in a handover in import mode
		if differs && exists && o.Offset != none && foreign && mg.machine.isMirrored(mg.entry.id) {
			mg.overwritten = append(mg.overwritten, group.NewMove(o, local.Offset, mg.machine.now))
		}
	case mg.assumesRewind(base, local, o):
		mg.rewind(local, o)
	case o.Offset != none:
		mg.imports = append(mg.imports, o)
		if differs {
			delete(mg.unchecked, o.Partition)
		}
		if differs && !mg.onlyOwnTransactions() && (exists && !local.Imported || mg.mayHaveFetched(o.Partition)) {
			mg.rejoin = true
		}
	case differs:
		mg.deletions = append(mg.deletions, o.Partition)
		delete(mg.unchecked, o.Partition)
	}
}

// onlyOwnTransactions reports whether nothing but the group's own transactions can have changed its upstream offsets.
func (mg *merge) onlyOwnTransactions() bool {
	return mg.keptOut && mg.machine.Owner(mg.entry.id).Transactional()
}

// mayHaveFetched reports whether members may have a partition's offset: they read its topic, and it was not pending.
func (mg *merge) mayHaveFetched(p group.Partition) bool {
	_, withheld := mg.entry.pending.offsets[p]
	return !withheld && slices.Contains(mg.subscribed, p.Topic)
}

func (mg *merge) baseOf(local, upstream group.Offset) group.Base {
	base, known := mg.bases[local.Partition]
	// No one else changes a claimed group's offsets. One that differs from its base is a transaction's outcome, was
	// mirrored by an older version, or comes from a broker that is out of date.
	accounted := known || local.Offset != none || len(mg.bases) == 0 && mg.entry.pending.offsets == nil
	ours := mg.onlyOwnTransactions() || mg.keptOut && accounted && upstream.Offset != none
	switch {
	case mg.record.isReleased() && mg.record.covers(local):
		return group.BaseAt(local.Offset)
	case mg.hasBases() && ours:
		return group.BaseAt(upstream.Offset)
	case known:
		return base
	}
	return group.BaseAt(none)
}

// upstreamWins reports whether the local offset is replaced by a copy of the upstream one, or deleted like it.
func (mg *merge) upstreamWins(base group.Base, local group.Offset, exists bool, o group.Offset) bool {
	transactional := mg.machine.Owner(mg.entry.id).Transactional()
	switch {
	case !exists:
		return mg.record.state != deleting || changedUpstream(base, o.Offset)
	case local.Replaced: // an unchanged upstream offset is ours, written just after the topic was recreated
		return changedUpstream(base, o.Offset) || transactional || !mg.machine.isCurrent(mg.entry.id, mg.record)
	case local.Imported:
		return !sameOffset(local, o)
	case sameOffset(local, o): // only a copy is replaced by the outcome of another client's transaction
		return slices.Contains(mg.result.Pending, o.Partition) && !transactional
	case local.Offset == o.Offset: // the metadata differs
		return mg.record.isReleased()
	case !mg.wasShared() && !mg.record.isReleased(): // a group that was private keeps its own offsets
		return false
	case o.Offset == none && mg.entry.sync.changes[o.Partition].committed: // it may repeat the base in a recreated topic
		return false
	case local.Offset < o.Offset && mg.entry.sync.changes[o.Partition].committed && mg.record.isImported() &&
		mg.machine.isMemberless(mg.entry.id):
		return false // it may be a rewind of progress that the base does not show
	}
	return resolve(base, local.Offset, o.Offset) == o.Offset || mg.assumesRewind(base, local, o)
}

// sameOffset reports whether an upstream offset equals a local one. The metadata may have been too long for upstream.
func sameOffset(local, upstream group.Offset) bool {
	return local.Offset == upstream.Offset && (local.Metadata == upstream.Metadata || upstream.Metadata == "")
}

// apply writes the records. If a failover keeps only the first of them, the next Read comes to the same result.
func (mg *merge) apply(ed group.Editor, cluster string, current bool) {
	m, id := mg.machine, mg.entry.id
	if mg.rejoin {
		m.removeMembers(ed, id, "its upstream offsets may have changed while it was not claimed")
	}
	if len(mg.overwritten) > 0 && ed.Overwrite(id, mg.overwritten) {
		mg.logOverwritten()
	}
	ed.StampCluster(id, string(mg.record.cluster), cluster)
	ed.Put(group.RewindsRecord, id, mg.unchecked.encode())
	for _, o := range mg.imports {
		if mg.onlyOwnTransactions() {
			ed.CopyOwnTransaction(id, o)
		} else {
			ed.Import(id, o)
		}
	}
	for _, o := range mg.raised {
		ed.Store(id, o)
	}
	for _, p := range mg.deletions {
		ed.DeleteOffset(id, p)
	}
	if !mg.hasBases() {
		ed.DeleteBases(id)
	}
	ed.RecordStored(id, mg.stored)
	mg.dropCheckedRewinds(ed)
	if mg.gap {
		putGap(ed, id)
	} else {
		deleteGap(ed, id)
	}
	if !current {
		found := max(mg.record.found, int32(len(mg.result.Offsets)))
		m.putImport(ed, id, importRecord{state: imported, at: m.now.UnixMilli(), found: found, cluster: []byte(cluster)})
		ed.Put(group.DenialRecord, id, nil)
	}
}

const maxLoggedOffsets = 1000 // in one line

func (mg *merge) logOverwritten() {
	for chunk := range slices.Chunk(mg.overwritten, maxLoggedOffsets) {
		var lost []string
		for _, move := range chunk {
			lost = append(lost, fmt.Sprintf("%s-%d=%d", move.Topic, move.Partition, move.From))
		}
		mg.machine.log(slog.LevelWarn, "local offsets will overwrite the group's upstream offsets", mg.entry.id,
			"partitions", len(mg.overwritten), "upstream_offsets", strings.Join(lost, " "),
			"hint", "'offset-sidecar groups explain' gives the command that restores them")
	}
}

// removeMembers makes a group's local members rejoin, and so fetch their offsets again.
func (m *Machine) removeMembers(ed group.Editor, id, why string) {
	if n := m.state.Info(id).Members; n > 0 {
		m.log(slog.LevelWarn, "removing the group's members so that they rejoin", id, "members", n, "why", why)
		ed.RemoveMembers(id, why)
	}
}
