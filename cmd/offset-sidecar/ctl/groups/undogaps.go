package groups

import (
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
)

// The sidecars' history has a gap wherever a group could have been reset in Kafka without their knowledge:
//
//   - between an import and the partition's previous entry;
//   - after the last entry, if Kafka owns the group or the current offset differs.

// unthinnedFor is how long the sidecars keep every commit.
const unthinnedFor = 10 * time.Minute

// readSidecars sets the plan's offsets from the sidecars' history. mode is the group's --upstream-offsets, if known.
func (p *undoPlan) readSidecars(mode string) {
	p.isPrivate = hasPrivateOffsets(mode, p.local)

	entries := map[group.Partition][]group.Commit{}
	for _, c := range p.local.Commits {
		entries[c.TopicPartition()] = append(entries[c.TopicPartition()], c)
		if c.Offset < 0 && c.At.After(p.lastDeletion) {
			p.lastDeletion = c.At
		}
	}

	for partition, newestFirst := range entries {
		inForce := slices.IndexFunc(newestFirst, func(c group.Commit) bool { return !c.At.After(p.then) })
		if inForce < 0 {
			earliest := newestFirst[len(newestFirst)-1]
			p.offsets[partition] = pastOffset{Commit: earliest, state: unrecorded}
			continue
		}

		past := pastOffset{Commit: newestFirst[inForce], state: inSidecars}
		later := newestFirst[:inForce]
		slices.Reverse(later)

		// At the very time of an entry, the offset is certain, whatever followed.
		if p.mayHaveGaps(mode) && !p.isTimeOf(past.Commit) && p.hasGapAfter(past.Commit, later) {
			past.state = inGap
		}
		p.offsets[partition] = past
	}
}

// mayHaveGaps reports whether a reset in Kafka can reach the group. It cannot if its offsets are never imported.
func (p *undoPlan) mayHaveGaps(mode string) bool {
	return p.local.Upstream || mode != ownership.Off.String()
}

// isTimeOf reports whether the plan is for the very millisecond of a commit.
func (p *undoPlan) isTimeOf(c group.Commit) bool { return c.At.UnixMilli() == p.then.UnixMilli() }

// hasGapAfter reports whether a gap follows an entry. later has the partition's later entries, oldest first.
func (p *undoPlan) hasGapAfter(entry group.Commit, later []group.Commit) bool {
	if len(later) > 0 {
		return later[0].Imported || p.mayHideAdoption(later)
	}

	// A transactional group's offsets are upstream too, but the sidecars see its commits.
	kafkaOwnsGroup := p.local.Upstream && !p.local.Transactional
	movedInKafka := !p.isPrivate && offsets.In(p.current, entry.Topic, entry.Partition) != entry.Offset
	return kafkaOwnsGroup || movedInKafka
}

// mayHideAdoption reports whether entries may start with an adoption by a version up to 0.5.0. That left a plain
// deletion, and then an import which such a version neither marks nor keeps when it thins the history.
func (p *undoPlan) mayHideAdoption(entries []group.Commit) bool {
	continuesAfterDeletion := len(entries) >= 2 && entries[0].Offset < 0
	if !continuesAfterDeletion {
		return false
	}

	// The absence of an import proves something only if it would not have been thinned out yet.
	wouldShowImport := p.local.Now.Sub(entries[0].At) < unthinnedFor
	return entries[1].Imported || !wouldShowImport
}

// ignoreGaps makes the plan use the sidecars' last entry before each gap, with a warning.
func (p *undoPlan) ignoreGaps(c *subcommand.Invocation) {
	gaps := p.partitionsIn(inGap)
	for _, partition := range gaps {
		p.useSidecars(partition)
	}
	if len(gaps) > 0 {
		c.Warnf("the sidecars' history does not cover that time in %s. "+
			"If the group had been rewound in Kafka, this plan can skip records.\n\n", listPartitions(gaps))
	}
}
