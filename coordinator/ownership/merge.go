package ownership

import (
	"log/slog"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// importOffsets applies a Read of a group without other members. It reports false if the group must be read again.
func (m *Machine) importOffsets(e *entry, a *Action, r *Result, record importRecord, requested bool) bool {
	current, mirrored := m.isCurrent(e.id, record), m.isMirrored(e.id)
	in := importer{m: m, e: e, result: r, record: record}
	in.claimed = r.Group.Holder != "" && !r.Group.Inherited && !e.claim.joinedLate
	if record.state == stale && !m.Owner(e.id).Transactional() { // an earlier activation may have joined late
		in.claimed = false
	}
	in.lostClaim = mirrored && !in.claimed && current
	if in.lostClaim {
		in.record.at = e.claim.exclusiveAt.UnixMilli()
	}
	e.demand.needsHistory = !a.WithHistory && in.needsHistory()
	if e.demand.needsHistory {
		return false
	}
	in.lateDeletion = mirrored && m.isLateDeletion(e, record)
	if !m.state.Info(e.id).Exists && slices.ContainsFunc(r.Offsets, in.survivesDeletion) {
		return m.abandonDeletion(e)
	}
	onlyAdmitsMember := e.demand.intent.joins() && !e.isBlocked() && m.Owner(e.id).Transactional()
	full := !current || requested && !onlyAdmitsMember // otherwise it is only a comparison, and the import record stays
	if !in.saveOverwritten() {
		return false
	}
	if (full || in.lostClaim) && !m.editOrRetry(e, func(ed group.Editor) { in.run(ed, a.cluster, full) }) {
		return false
	}
	if requested && e.demand.intent > toFetch {
		e.use.touch(m.now)
	}
	if full || in.lostClaim && len(r.Pending) > 0 {
		m.notePending(e, r)
	}
	if full {
		m.status.Imports++
		e.demand.importedAt = m.now
		if e.use.phase == refreshing && in.changed > 0 {
			e.use.phase = usedByOthers
		}
	}
	if !in.claimed {
		e.claim.exclusiveAt, e.claim.joinedLate = m.now, false
	}
	e.demand.servedFetch = false
	return m.compare(e, a, r)
}

// importer merges a group's upstream offsets into its local ones.
type importer struct {
	m         *Machine
	e         *entry
	result    *Result
	record    importRecord // before the import
	claimed   bool         // the placeholder has kept others out
	lostClaim bool         // the record is current, but the group was found without a claim

	lateDeletion bool // others may have committed since the sidecars deleted offsets

	highest map[group.Partition]int64 // the highest offset in the commit history
	before  map[group.Partition]int64 // the last offset in it before record.at
	rewound map[group.Partition]bool  // for each partition in it: whether a commit since record.at is below before[p]
	changed int32                     // local offsets that were added or changed
}

func (in *importer) local(p group.Partition) (group.Offset, bool) {
	return in.m.state.Offset(in.e.id, p, in.m.cfg.Topics)
}

// mayConflict reports whether both the sidecars and other consumers may have committed to a partition: after a lapse, or
// while a released group was served without an import.
func (in *importer) mayConflict(local group.Offset) bool {
	if in.record.isReleased() {
		return !local.Imported && local.CommittedAt > in.record.at && in.m.isMirrored(in.e.id)
	}
	return in.record.state == stale || in.lostClaim
}

// needsHistory reports whether an upstream offset that differs from ours may come from others. It may also be our own
// earlier commit.
func (in *importer) needsHistory() bool {
	return !in.claimed && slices.ContainsFunc(in.result.Offsets, func(o group.Offset) bool {
		local, ok := in.local(o.Partition)
		ahead := !ok && in.record.state == deleting || ok && !local.Imported && o.Offset > local.Offset
		_, overwrites := in.overwrites(o)
		return o.Offset >= 0 && ahead && in.mayConflict(local) || overwrites && !in.isFirstWrite()
	})
}

// isForeign reports whether an upstream offset cannot be one that the sidecars wrote. The history omits some commits,
// so only an offset above all of them qualifies.
func (in *importer) isForeign(o group.Offset) bool {
	if in.highest == nil {
		in.scanHistory()
	}
	highest, known := in.highest[o.Partition]
	return o.Offset >= 0 && !in.claimed && (!known || o.Offset > highest)
}

// scanHistory sets highest, before and rewound. highest leaves out commits that cannot have been mirrored.
//
// After a long denial or in a downsampled history, a partition's last mirrored commit may be missing. The next commit
// then serves as an upper bound.
func (in *importer) scanHistory() {
	in.highest, in.before = map[group.Partition]int64{}, map[group.Partition]int64{}
	in.rewound = map[group.Partition]bool{}
	mayBeCompacted := in.m.now.Sub(in.e.obstacle.since) >= completeHistory || in.result.HistoryDownsampled
	previousUnmirrored := map[group.Partition]bool{}
	for _, c := range in.result.History {
		p := group.Partition{Topic: c.Topic, Index: c.Partition}
		unmirrored := in.wasNeverMirrored(c)
		if !unmirrored || mayBeCompacted && !previousUnmirrored[p] {
			in.highest[p] = max(in.highest[p], c.Offset)
		}
		previousUnmirrored[p] = unmirrored
		if c.Offset >= 0 && c.At.UnixMilli() < in.record.at {
			in.before[p] = c.Offset
		}
		in.rewound[p] = in.rewound[p] || c.Offset >= 0 && c.Offset < in.before[p]
	}
	for p, sent := range in.e.lapse.sent { // the history lacks the outcome of the last transactions
		if sent[0] >= 0 {
			in.highest[p] = max(in.highest[p], sent[0], sent[1])
		}
	}
}

// wasNeverMirrored reports whether a commit was made during the denial of access that has delayed a deletion.
func (in *importer) wasNeverMirrored(c group.Commit) bool {
	denial := &in.e.obstacle
	return in.lateDeletion && denial.kind == denied && c.At.After(denial.since) && !c.Imported
}

// survivesDeletion reports whether others may have committed an upstream offset after its local one was deleted.
func (in *importer) survivesDeletion(o group.Offset) bool { return in.lateDeletion && in.isForeign(o) }

// replaces reports whether an upstream offset replaces the local one.
func (in *importer) replaces(o, local group.Offset) bool {
	same := sameOffset(local, o)
	// If others have a transaction open, its outcome must count later, so the local commit becomes a copy.
	awaitsOutcome := same && !local.Imported && slices.Contains(in.result.Pending, o.Partition) &&
		!in.m.Owner(in.e.id).Transactional()
	replaced := local.Replaced || local.TopicID != o.TopicID && local.TopicID != [16]byte{} && o.TopicID != [16]byte{}
	switch {
	case replaced && !in.record.isFrom(in.m.cfg.UpstreamID()):
		return true
	case in.record.isReleased() && !in.mayConflict(local):
		return replaced || local.CommittedAt <= in.record.at && (!same || awaitsOutcome)
	case !in.mayConflict(local):
		return replaced && in.record.state != deleting
	case replaced:
		return !in.lostClaim
	case local.Imported:
		return !same
	case local.CommittedAt < in.record.at:
		return awaitsOutcome || o.Offset > local.Offset && in.isForeign(o)
	}
	return o.Offset > local.Offset && in.isForeign(o) && in.onlyContinued(local)
}

// onlyContinued reports whether a partition's commits since the lapse or release merely continue from its old position.
// If not, they may be a deliberate rewind, which an upstream offset must not undo. It needs scanHistory.
func (in *importer) onlyContinued(local group.Offset) bool {
	if rewound, hasHistory := in.rewound[local.Partition]; rewound || !hasHistory {
		return false
	}
	before, known := in.before[local.Partition]
	info := in.m.state.Info(in.e.id)
	byMember := info.Members > 0 || local.CommittedAt <= info.ChangedAt
	return known && before == local.Offset || byMember && before <= local.Offset
}

// sameOffset reports whether an upstream offset equals a local one. The metadata may have been too long for upstream.
func sameOffset(local, upstream group.Offset) bool {
	return local.Offset == upstream.Offset && (local.Metadata == upstream.Metadata || upstream.Metadata == "")
}

// run imports the offsets.
func (in *importer) run(ed group.Editor, cluster string, updateRecord bool) {
	m, id := in.m, in.e.id
	change := unchanged
	ed.StampCluster(id, string(in.record.cluster), cluster)
	for _, o := range in.result.Offsets {
		local, ok := in.local(o.Partition)
		isNew := !ok && (in.record.state != deleting || in.survivesDeletion(o))
		if o.Offset >= 0 && (isNew || ok && in.replaces(o, local)) && ed.Import(id, o) {
			in.changed++
			if !ok {
				change = foreignChange
			} else if local.Offset != o.Offset {
				change = max(change, in.e.lapse.classify(local, o))
			}
		}
	}
	if in.record.isReleased() && in.record.isFrom(cluster) && m.isMirrored(id) {
		uncommitted := in.result.onlyPending()
		for _, o := range slices.Collect(m.state.Offsets(id, m.cfg.Topics)) {
			// An offset of -1 stands for the group's own open transaction, and must stay; see noteTransaction.
			deleted := in.result.Absent[o.Partition] || uncommitted[o.Partition] && o.Offset >= 0
			if deleted && o.CommittedAt <= in.record.at {
				ed.DeleteOffset(id, o.Partition)
			}
		}
	}
	in.removeOutdatedMembers(ed, change)
	if !updateRecord || in.record.state == deleting && in.record.isFrom(cluster) {
		return
	}
	found := max(in.record.found, int32(len(in.result.Offsets)))
	m.putImport(ed, id, importRecord{state: imported, at: m.now.UnixMilli(), found: found, cluster: []byte(cluster)})
}

const changedWhileUnclaimed = "its upstream offsets changed while it was not claimed"

// removeOutdatedMembers removes the members if their positions may not match the imported offsets. They would otherwise
// continue from those positions.
func (in *importer) removeOutdatedMembers(ed group.Editor, change offsetChange) {
	m, e := in.m, in.e
	if change != unchanged && e.demand.servedFetch { // they fetched their offsets before this import
		m.removeMembers(ed, e.id, changedWhileUnclaimed)
		return
	}
	if !in.othersCouldCommit() {
		return
	}
	transactional := m.Owner(e.id).Transactional()
	// Only the first Read since a lapse or a failover counts, because later ones may find the same transaction.
	if in.followsLapse() || e.demand.readSequence <= e.claim.readsAfter {
		change = max(change, e.lapse.classifyPending(in.newlyPending()))
	}
	canCheckGeneration := transactional && !in.lateDeletion && e.lapse.generation > 0 && !e.claim.isHeld()
	switch {
	case change == ownChange && canCheckGeneration:
		m.startLapseCheck(ed, e)
	case change != unchanged:
		m.removeMembers(ed, e.id, changedWhileUnclaimed)
	}
}

// newlyPending returns the partitions with a pending offset, except those that are already withheld from fetches.
func (in *importer) newlyPending() []group.Partition {
	withheld := in.m.PendingOffsets(in.m.now, in.e.id)
	return slices.DeleteFunc(slices.Clone(in.result.Pending), func(p group.Partition) bool {
		_, known := withheld[p]
		return known
	})
}

// followsLapse reports whether this is the first import since the claim lapsed or was released.
func (in *importer) followsLapse() bool { return in.record.isReleased() || in.record.state == stale }

// othersCouldCommit reports whether a changed upstream offset may come from a direct consumer.
func (in *importer) othersCouldCommit() bool {
	if in.claimed {
		return false
	}
	// Without a lapse, an offset that changes soon after a transactional commit comes from that transaction.
	justTransacted := in.m.now.Sub(in.e.sync.transactedAt) < in.m.cfg.MirrorEvery+2*slowJoin
	return in.followsLapse() || in.lateDeletion || in.lostClaim && !justTransacted
}

// removeMembers makes a group's local members rejoin, and so fetch their offsets again.
func (m *Machine) removeMembers(ed group.Editor, id, why string) {
	if m.generationBeforeLapse(id) != 0 { // the members that rejoin need no check
		putOwner(ed, id, m.Owner(id))
	}
	if n := m.state.Info(id).Members; n > 0 {
		m.log(slog.LevelWarn, "removing the group's members so that they rejoin", id, "members", n, "why", why)
		ed.RemoveMembers(id, why)
	}
}
