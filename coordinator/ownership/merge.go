package ownership

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// importOffsets applies a Read of a group that others are not using. It reports false if the group must be read again.
func (m *Machine) importOffsets(e *entry, a *Action, r *Result, record importRecord, wanted intent) bool {
	// The group must not run while it may be paused.
	if a.WithPauses && r.ConfigErr != nil && m.mayLackPauses(e.id, record) {
		m.actionFailed(e, a, &Result{Err: r.ConfigErr})
		return false
	}

	m.recordConfirmed(e)
	mg := m.newMerge(e, r, record)

	// A group that is not mirrored is imported only once.
	if mg.isMirrored || !mg.facts.isCurrent {
		mg.compare()
	}
	lacksLogStarts := errors.Is(mg.err, errNoLogStart) && !a.WithLogStarts
	e.sync.awaitsMembers = mg.discardsCommits && m.membersMayReturn(e)
	if lacksLogStarts || e.sync.awaitsMembers {
		// Kafka has responded, so no request may go ahead as it does in an outage.
		m.succeed(e)
		e.sync.needsLogStarts = true
		return false
	}
	if mg.err != nil {
		m.actionFailed(e, a, &Result{Err: mg.err})
		return false
	}

	// If a deleted group has offsets to import, others have committed since its deletion.
	isDeleted := mg.facts.isCurrent && !m.state.Info(e.id).Exists
	if isDeleted && len(mg.imports) > 0 {
		return m.abandonDeletion(e)
	}

	// After a lapse, the outcome of the group's own transactions cannot be told from the commits of others.
	hasJustLapsed := !mg.isClaimed && !e.claim.hadGap && mg.hasBases()
	if mg.facts.isTransactional && hasJustLapsed {
		mg.rejoin = true
	}

	if !mg.store(a.cluster) {
		return false
	}
	m.noteMerge(e, mg, wanted)
	e.pauses.noteRead(a, r, m.now)
	m.findChanges(e, a, r)
	return true
}

// noteMerge updates a group's entry once the records of a merge are stored.
func (m *Machine) noteMerge(e *entry, mg *merge, wanted intent) {
	r := mg.result
	isImport := !mg.facts.isCurrent

	// A fetch does not count as use, or a lag monitor would keep the group from being released.
	if wanted != noIntent && e.demand.intent > toFetch {
		e.usage.touch(m.now)
	}
	if e.usage.phase == refreshing && len(mg.imports) > 0 {
		e.usage.phase = usedByOthers
	}

	if mg.facts.isTransactional && mg.isClaimed {
		// From now on, open transactions are the group's own.
		e.pending.offsets = nil
	} else if isImport || len(r.Pending) > 0 {
		m.notePending(e, r)
	}

	if isImport {
		m.status.Imports++
		e.demand.noteImport(m.now)
		if m.needsNoClaim(e.id) || !m.state.Info(e.id).Exists {
			m.renewOffsets(e, &r.Group)
		}
	} else if wanted != noIntent && !mg.facts.isTransactional {
		e.demand.noteImport(m.now)
	}

	if mg.isFinal() {
		e.claim.hadGap = false
	} else {
		e.claim.hadGap = true
	}
	e.sync.needsLogStarts = false

	// Until the next write, a direct consumer would start from the offset that has lost.
	if len(mg.overwritten) > 0 {
		e.sync.overdue = true
	}
}

// merge is one comparison of a group's upstream offsets with its local ones. compare collects the outcome without
// changing any record, and store then writes it.
type merge struct {
	machine *Machine
	entry   *entry
	result  *Result

	// The group before the merge.
	record            importRecord
	facts             groupFacts
	isMirrored        bool
	wasShared         bool // its local offsets have been compared with this upstream cluster before
	isClaimed         bool // the Read has found this cluster's placeholder
	claimedThroughout bool // that placeholder has been in the group, and kept others out, ever since the previous Read
	recovery          recoveryRecord
	bases             map[group.Partition]group.Base
	pending           map[group.Partition]bool // the partitions with an offset in an open transaction
	subscribed        []string

	// The outcome.
	imports     []group.Offset
	raised      []group.Offset // rewinds that stop at the start of the log
	dropped     []group.Offset // local commits that lose because they cannot be confirmed
	deletions   []group.Partition
	newBases    []group.Offset
	overwritten []group.Move // upstream offsets that others have written, and that lose
	rejoin      bool         // the members' positions may be outdated
	err         error        // why the group must be read again

	discardsCommits bool // some of the deletions are commits, which go only because no consumer is alive

	unchecked offsetTable       // from earlier merges and this one
	checked   []group.Partition // those of them that this merge settles
}

func (m *Machine) newMerge(e *entry, r *Result, record importRecord) *merge {
	wasShared := m.wasCompared(record)
	isClaimed := r.Group.HasOwnPlaceholder() && !r.Group.Inherited
	recovery := m.lastRecovery()

	return &merge{
		machine:           m,
		entry:             e,
		result:            r,
		record:            record,
		isMirrored:        m.isMirrored(e.id),
		wasShared:         wasShared,
		isClaimed:         isClaimed,
		claimedThroughout: isClaimed && !e.claim.hadGap,
		recovery:          recovery,
		facts: groupFacts{
			wasPrivate:      !wasShared && !record.isReleased(),
			isReleased:      record.isReleased(),
			isCurrent:       m.isCurrent(e.id, record),
			isDeleting:      record.state == deleting,
			isTransactional: m.Owner(e.id).Transactional(),
			runsUnclaimed:   record.isImported() && m.isMemberless(e.id),
			hasStopped:      record.state == stale && !m.hasLiveConsumer(e),
			followsRecovery: record.isUnreadSince(recovery.at),
		},
	}
}

// isFinal reports whether the group is compared under its claim, so that others cannot outdate the result.
func (mg *merge) isFinal() bool { return mg.isClaimed && mg.isMirrored }

// hasBases reports whether the group's base records apply. An older version does not delete them.
func (mg *merge) hasBases() bool { return mg.wasShared && !mg.record.isReleased() }

// compare decides on each partition whose upstream offset is known.
func (mg *merge) compare() {
	state := mg.machine.state
	id := mg.entry.id

	mg.unchecked = offsetTable{}
	if mg.hasBases() {
		mg.bases = state.Bases(id)
		mg.unchecked = decodeOffsetTable(state.Lookup(group.RewindsRecord, id))
	}
	_, mg.subscribed = state.GroupTopics(id)
	mg.pending = mg.result.pendingSet()

	upstream := mg.upstreamOffsets()
	for _, p := range slices.SortedFunc(maps.Keys(upstream), group.Partition.Compare) {
		mg.comparePartition(upstream[p])
	}
	mg.restoreHiddenBases(upstream)
	mg.checkRewinds()

	// Someone else's open transaction may yet move an offset that the members have already fetched.
	if !mg.claimedThroughout && slices.ContainsFunc(mg.result.Pending, mg.mayHaveFetched) {
		mg.rejoin = true
	}
}

// upstreamOffsets returns the upstream offset of each partition to compare, with none where it has been deleted.
func (mg *merge) upstreamOffsets() map[group.Partition]group.Offset {
	m := mg.machine
	upstream := map[group.Partition]group.Offset{}

	// A partition that is gone on both sides is compared so that its base is removed.
	for p := range mg.bases {
		if _, exists := m.state.Offset(mg.entry.id, p, m.cfg.Topics); !exists {
			upstream[p] = noOffset(p)
		}
	}

	// Only an offset that was mirrored can have been deleted upstream. That takes proof, because one that is merely
	// not listed may be hidden by an ACL.
	if mg.wasShared && mg.isMirrored {
		for local := range m.state.Offsets(mg.entry.id, m.cfg.Topics) {
			if p := local.Partition; mg.result.Absent[p] || mg.pending[p] {
				upstream[p] = noOffset(p)
			}
		}
	}

	// The offsets that the Read has found replace those defaults.
	for _, o := range mg.result.Offsets {
		if o.Offset != none {
			upstream[o.Partition] = o
		}
	}
	return upstream
}

// restoreHiddenBases records the bases of a released group's offsets that could not be compared. Once the group is
// imported, nothing else shows that the upstream cluster has them.
func (mg *merge) restoreHiddenBases(compared map[group.Partition]group.Offset) {
	if !mg.wasShared || !mg.record.isReleased() {
		return
	}

	for local := range mg.machine.state.Offsets(mg.entry.id, mg.machine.cfg.Topics) {
		_, wasCompared := compared[local.Partition]
		if !wasCompared && slices.Contains(mg.result.Hidden, local.Topic) && mg.record.covers(local) {
			mg.newBases = append(mg.newBases, local)
		}
	}
}

// comparePartition applies the rules to one partition, and notes the changes that they call for.
func (mg *merge) comparePartition(upstream group.Offset) {
	facts := mg.factsOf(upstream)
	mg.updateBase(facts, upstream)

	outcome := outcomeOf(facts)
	switch {
	case outcome == keepsLocal:
		mg.keepLocal(facts, upstream)
	case outcome == rewinds:
		mg.rewind(facts.local, upstream)
	case outcome == keepsLower:
		mg.keepLower(facts, upstream)
	case outcome == restarts:
		mg.restart(facts, upstream.Partition)
	case outcome == discards:
		mg.discard(upstream.Partition)
	case upstream.Offset != none:
		mg.takeUpstream(facts, upstream)
	case facts.local != none:
		mg.deleteLocal(upstream.Partition)
	}
}

// factsOf gathers what the rules need to know about the partition of an upstream offset.
func (mg *merge) factsOf(upstream group.Offset) partitionFacts {
	m := mg.machine
	p := upstream.Partition

	local := noOffset(p)
	from := noLocalOffset
	if stored, exists := m.state.Offset(mg.entry.id, p, m.cfg.Topics); exists {
		local = stored
		from = originOf(stored, upstream)
	}

	topicID, _, isKnown := m.cfg.Topics.Topic(p.Topic)
	isSameTopic := topicID != [16]byte{} && topicID == local.TopicID

	// Under a denial, the base is merely the last offset that could be mirrored.
	laggedAt := mg.recovery.laggedAt
	mayHaveLostRewind := mg.record.isUnreadSince(laggedAt) && !m.wasDenied(mg.entry.id, p.Topic, laggedAt)

	return partitionFacts{
		group:             mg.facts,
		base:              mg.baseOf(local, upstream),
		local:             local.Offset,
		upstream:          upstream.Offset,
		origin:            from,
		metadataDiffers:   metadataDiffers(local, upstream),
		isUnsent:          mg.entry.sync.changes[p].committed,
		inOpenTransaction: mg.pending[p],
		mayBeRecreated:    isKnown && !isSameTopic,
		mayHaveLostRewind: mayHaveLostRewind,
	}
}

// originOf classifies a local offset. The upstream one can show a recreation before the topic metadata does.
func originOf(local, upstream group.Offset) origin {
	haveTopicIDs := local.TopicID != [16]byte{} && upstream.TopicID != [16]byte{}
	switch {
	case local.Replaced, haveTopicIDs && local.TopicID != upstream.TopicID:
		return fromEarlierTopic
	case local.Imported:
		return fromImport
	}
	return fromCommit
}

// updateBase makes the upstream offset the partition's base, whichever side wins.
func (mg *merge) updateBase(facts partitionFacts, upstream group.Offset) {
	recorded, isRecorded := mg.bases[upstream.Partition]
	isGone := facts.origin == noLocalOffset && upstream.Offset == none

	switch {
	case !isRecorded, recorded.Stored != upstream.Offset, isGone:
		mg.newBases = append(mg.newBases, upstream)
	case recorded.Sent != upstream.Offset:
		// An unconfirmed write may still arrive, so it stays on record, and another must follow it.
		mg.machine.addChange(mg.entry, upstream.Partition, change{})
	}
}

// keepLocal saves an upstream offset that has lost if others wrote it, so that an operator can restore it.
func (mg *merge) keepLocal(facts partitionFacts, upstream group.Offset) {
	bothExist := facts.origin != noLocalOffset && facts.upstream != none
	if !mg.isMirrored || !bothExist || facts.local == facts.upstream {
		return
	}

	// A private group is mirrored only for its handover, so none of its upstream offsets are the sidecars' own.
	isPrivate := mg.machine.cfg.WhyPrivate(mg.entry.id) != nil
	if isPrivate || changedUpstream(facts.base, facts.upstream) {
		mg.overwritten = append(mg.overwritten, group.NewMove(upstream, facts.local, mg.machine.now))
	}
}

// takeUpstream imports an offset. If members may be reading from the one that it replaces, they must rejoin.
func (mg *merge) takeUpstream(facts partitionFacts, upstream group.Offset) {
	p := upstream.Partition
	mg.imports = append(mg.imports, upstream)
	if facts.local == facts.upstream {
		return
	}

	delete(mg.unchecked, p)
	if !mg.onlyOwnTransactions() && (mg.hasCommitted(p) || mg.mayHaveFetched(p)) {
		mg.rejoin = true
	}
}

// hasCommitted reports whether a partition's local offset is a commit, even if it is one in an earlier topic.
func (mg *merge) hasCommitted(p group.Partition) bool {
	local, exists := mg.machine.state.Offset(mg.entry.id, p, mg.machine.cfg.Topics)
	return exists && !local.Imported
}

// onlyOwnTransactions reports whether nothing but the group's own transactions can have changed its upstream offsets.
func (mg *merge) onlyOwnTransactions() bool { return mg.claimedThroughout && mg.facts.isTransactional }

// mayHaveFetched reports whether members may have a partition's offset: they read its topic, and it was not pending.
func (mg *merge) mayHaveFetched(p group.Partition) bool {
	_, withheld := mg.entry.pending.offsets[p]
	return !withheld && slices.Contains(mg.subscribed, p.Topic)
}

// baseOf returns what the upstream cluster would have for a partition if no one else had changed it.
func (mg *merge) baseOf(local, upstream group.Offset) group.Base {
	// A group is released only when both sides are equal, so it needs no base records.
	if mg.record.isReleased() && mg.record.covers(local) {
		return group.BaseAt(local.Offset)
	}
	if mg.hasBases() && mg.isOwnOffset(local, upstream) {
		return group.BaseAt(upstream.Offset)
	}
	if base, isRecorded := mg.bases[local.Partition]; isRecorded {
		return base
	}
	return group.BaseAt(none)
}

// isOwnOffset reports whether an upstream offset counts as the sidecars' own, whatever its base record says. No one
// else changes a claimed group's offsets. One that differs from its record is a transaction's outcome, was mirrored by
// an older version, or comes from a broker that is out of date.
func (mg *merge) isOwnOffset(local, upstream group.Offset) bool {
	if mg.onlyOwnTransactions() {
		return true
	}
	if !mg.claimedThroughout || upstream.Offset == none {
		return false
	}

	// An offset of which the sidecars have no trace predates the claim, and was hidden or pending at the import. The
	// data of an older version has no bases at all, so there it is more likely one that was deleted locally.
	_, isRecorded := mg.bases[local.Partition]
	mayBeFromOlderVersion := len(mg.bases) == 0 && mg.entry.pending.offsets == nil
	return isRecorded || local.Offset != none || mayBeFromOlderVersion
}

// sameOffset reports whether an upstream offset equals a local one.
func sameOffset(local, upstream group.Offset) bool {
	return local.Offset == upstream.Offset && !metadataDiffers(local, upstream)
}

// metadataDiffers ignores missing upstream metadata, because the local one may have been too long to mirror.
func metadataDiffers(local, upstream group.Offset) bool {
	return upstream.Metadata != "" && upstream.Metadata != local.Metadata
}

// store writes the outcome. It reports false if the disk is full, and the group cannot continue without the records.
func (mg *merge) store(cluster string) bool {
	apply := func(ed group.Editor) { mg.apply(ed, cluster) }

	changesOffsets := len(mg.imports) > 0 || len(mg.deletions) > 0 || len(mg.overwritten) > 0
	if changesOffsets || mg.rejoin || !mg.facts.isCurrent {
		return mg.machine.editOrRetry(mg.entry, apply)
	}

	// Only the bases change, and a full disk must not stop mirroring.
	mg.machine.edit(apply)
	return true
}

// apply writes the records. Their order matters: if a failover keeps only the first of them, the next Read must come
// to the same result.
func (mg *merge) apply(ed group.Editor, cluster string) {
	m := mg.machine
	id := mg.entry.id

	// These steps come first, because the next Read would see no need for them once the offsets are equal.
	m.importControl(ed, id, mg.record, mg.result.Pauses)
	if mg.rejoin {
		m.removeMembers(ed, id, "its upstream offsets may have changed while it was not claimed")
	}
	mg.saveOverwritten(ed)
	mg.saveDiscarded(ed)
	mg.logDropped()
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

	// The bases follow the offsets, or an upstream change that was not imported would look like the sidecars' own.
	if !mg.hasBases() {
		ed.DeleteBases(id)
	}
	ed.RecordStored(id, mg.newBases)

	// The remaining records say that the comparison is complete.
	mg.dropCheckedRewinds(ed)
	if mg.isFinal() {
		deleteGap(ed, id)
	} else {
		putGap(ed, id)
	}
	if !mg.facts.isCurrent {
		m.putImport(ed, id, importRecord{
			state:   imported,
			at:      m.now.UnixMilli(),
			found:   max(mg.record.found, int32(len(mg.result.Offsets))),
			cluster: []byte(cluster),
		})
		ed.Put(group.DenialRecord, id, nil)
	}
}

// saveOverwritten records and logs the upstream offsets that lose, unless they are on record already.
func (mg *merge) saveOverwritten(ed group.Editor) {
	if len(mg.overwritten) == 0 {
		return
	}

	isNew := ed.Overwrite(mg.entry.id, mg.overwritten)
	if isNew {
		mg.logOverwritten()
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
