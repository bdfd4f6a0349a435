package timeline

import (
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// The sidecars' history has a gap wherever a group could have been reset in Kafka without their knowledge:
//
//   - between an import and the partition's previous entry;
//   - after the last entry, if Kafka owns the group or the current offset differs.

// unthinnedFor is how long the sidecars keep every commit.
const unthinnedFor = 10 * time.Minute

// mayHaveGaps reports whether a reset in Kafka can reach the group. It cannot if its offsets are never imported.
func (p *Plan) mayHaveGaps() bool {
	return p.Sidecars.Upstream || !p.NeverImports
}

// isTimeOf reports whether the plan is for the very millisecond of a commit.
func (p *Plan) isTimeOf(c group.Commit) bool { return c.At.UnixMilli() == p.Time.UnixMilli() }

// hasGapAfter reports whether a gap follows an entry. later has the partition's later entries, oldest first.
func (p *Plan) hasGapAfter(entry group.Commit, later []group.Commit) bool {
	if len(later) > 0 {
		return later[0].Imported || p.mayHideAdoption(later)
	}

	// A transactional group's offsets are upstream too, but the sidecars see its commits.
	kafkaOwnsGroup := p.Sidecars.Upstream && !p.Sidecars.Transactional
	movedInKafka := !p.IsPrivate && p.CurrentOffset(entry.TopicPartition()) != entry.Offset
	return kafkaOwnsGroup || movedInKafka
}

// mayHideAdoption reports whether entries may start with an adoption by a version up to 0.5.0. That left a plain
// deletion, and then an import which such a version neither marks nor keeps when it thins the history.
func (p *Plan) mayHideAdoption(entries []group.Commit) bool {
	continuesAfterDeletion := len(entries) >= 2 && entries[0].Offset < 0
	if !continuesAfterDeletion {
		return false
	}

	// The absence of an import proves something only if it would not have been thinned out yet.
	wouldShowImport := p.Sidecars.Now.Sub(entries[0].At) < unthinnedFor
	return entries[1].Imported || !wouldShowImport
}

// gapsUntil returns the partitions in which the sidecars' history has a gap between the plan's time and end.
func (p *Plan) gapsUntil(end time.Time) map[group.Partition]bool {
	gaps := map[group.Partition]bool{}
	if p.Sidecars == nil || !p.mayHaveGaps() {
		return gaps
	}

	oldestFirst := map[group.Partition][]group.Commit{}
	for _, c := range slices.Backward(p.Sidecars.Commits) {
		oldestFirst[c.TopicPartition()] = append(oldestFirst[c.TopicPartition()], c)
	}
	for partition := range p.Offsets {
		entries := oldestFirst[partition]
		beganInKafka := len(entries) == 0 || (entries[0].Imported && entries[0].At.After(p.Time))
		if beganInKafka {
			gaps[partition] = true
		}

		for i, entry := range entries {
			later := entries[i+1:]
			isSuperseded := len(later) > 0 && !later[0].At.After(p.Time)
			if !isSuperseded && entry.At.Before(end) && p.hasGapAfter(entry, later) {
				gaps[partition] = true
			}
		}
	}
	return gaps
}
