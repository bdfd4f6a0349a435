package groups

import (
	"slices"
	"time"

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
	p.isPrivate = !p.local.Upstream && (mode == ownership.Off.String() || mode == ownership.ImportOffsets.String())
	mayHaveGaps := p.local.Upstream || mode != ownership.Off.String()

	entries := map[group.Partition][]group.Commit{}
	for _, c := range p.local.Commits {
		entries[c.TopicPartition()] = append(entries[c.TopicPartition()], c)
		if c.Offset < 0 && c.At.After(p.lastDeletion) {
			p.lastDeletion = c.At
		}
	}

	for partition, newestFirst := range entries {
		i := slices.IndexFunc(newestFirst, func(c group.Commit) bool { return !c.At.After(p.then) })
		if i < 0 {
			p.offsets[partition] = pastOffset{Commit: newestFirst[len(newestFirst)-1]}
			continue
		}

		past := pastOffset{Commit: newestFirst[i], state: inSidecars}
		later := newestFirst[:i]
		slices.Reverse(later)
		if mayHaveGaps && !p.isTimeOf(past.Commit) && p.hasGapAfter(past.Commit, later) {
			past.state = inGap
		}
		p.offsets[partition] = past
	}
}

// isTimeOf reports whether the plan is for the very millisecond of a commit.
func (p *undoPlan) isTimeOf(c group.Commit) bool { return c.At.UnixMilli() == p.then.UnixMilli() }

// hasGapAfter reports whether a gap follows an entry. later has the partition's later entries, oldest first.
func (p *undoPlan) hasGapAfter(entry group.Commit, later []group.Commit) bool {
	if len(later) > 0 {
		return later[0].Imported || p.mayHideAdoption(later) || p.mayHideImport(entry, later[0])
	}

	current, exists := p.current.Lookup(entry.Topic, entry.Partition)
	if !exists {
		current.At = -1
	}
	kafkaOwnsGroup := p.local.Upstream && !p.local.Transactional
	movedInKafka := !p.isPrivate && current.At != entry.Offset
	return kafkaOwnsGroup || movedInKafka
}

// mayHideAdoption reports whether entries may start with an adoption by a version up to 0.5.0. That left a plain
// deletion, and then an import which such a version neither marks nor keeps when it thins the history.
func (p *undoPlan) mayHideAdoption(entries []group.Commit) bool {
	if len(entries) < 2 || entries[0].Offset >= 0 {
		return false
	}
	wouldShowImport := p.local.MarksImports && p.local.Now.Sub(entries[0].At) < unthinnedFor
	return entries[1].Imported || !wouldShowImport
}

// mayHideImport reports whether an older sidecar serves the history, and the group had time to become idle, and so to
// be released to Kafka, between two entries.
func (p *undoPlan) mayHideImport(entry, next group.Commit) bool {
	return p.hasUnmarkedImports() && next.At.Sub(entry.At) >= ownership.DefaultIdleAfter
}

func (p *undoPlan) hasUnmarkedImports() bool { return !p.local.MarksImports && !p.isPrivate }
