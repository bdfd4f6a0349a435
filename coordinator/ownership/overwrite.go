package ownership

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// Before a local commit replaces an upstream offset that the sidecars may not have written, that offset is saved in the
// group's events. It is then part of the commit history, so 'groups undo' can restore it.

const (
	maxLoggedOffsets = 1000 // in one line
	largeHistory     = 1000 // commits; the store may have thinned out even the recent ones of such a group
)

// overwrites returns the local commit that will replace an upstream offset, if others may have written that offset.
func (in *importer) overwrites(o group.Offset) (local group.Offset, ok bool) {
	local, ok = in.local(o.Partition)
	differs := ok && o.Offset >= 0 && o.Offset != local.Offset && !local.Imported && !local.Replaced
	justRead := in.lostClaim && in.m.wasJustImported(in.e) // as before every first claim
	unprotected := !in.claimed && in.mayConflict(local) && !justRead
	return local, differs && in.m.isMirrored(in.e.id) && (unprotected || in.isFirstWrite())
}

// isFirstWrite reports whether the sidecars have never written the group's offsets to this upstream cluster.
func (in *importer) isFirstWrite() bool {
	m, id := in.m, in.e.id
	handsOverPrivate := m.Mode(id) < MirrorOffsets && !m.Owner(id).Transactional()
	return in.record.state == notImported || !in.record.isFrom(m.cfg.UpstreamID()) || handsOverPrivate
}

// saveOverwritten saves the upstream offsets that will be replaced, except those that the history shows to be our own.
// It runs before the import, and reports false if the disk is full.
func (in *importer) saveOverwritten() bool {
	var moves []group.Move
	var own *ownCommits
	maybeOwn := !in.isFirstWrite()
	for _, o := range in.result.Offsets {
		local, ok := in.overwrites(o)
		if !ok || in.replaces(o, local) {
			continue
		}
		if own == nil {
			own = in.lastMirrored()
		}
		if !own.includes(o) {
			moves, maybeOwn = append(moves, group.NewMove(o, local.Offset, in.m.now)), maybeOwn && own.spans(o)
		}
	}
	isNew := false
	if len(moves) > 0 && !in.m.editOrRetry(in.e, func(ed group.Editor) { isNew = ed.Overwrite(in.e.id, moves, maybeOwn) }) {
		return false
	}
	if isNew && !maybeOwn {
		in.logOverwritten(moves)
	}
	return true
}

func (in *importer) logOverwritten(moves []group.Move) {
	for chunk := range slices.Chunk(moves, maxLoggedOffsets) {
		var lost []string
		for _, move := range chunk {
			lost = append(lost, fmt.Sprintf("%s-%d=%d", move.Topic, move.Partition, move.From))
		}
		in.m.log(slog.LevelWarn, "local offsets will overwrite the group's upstream offsets", in.e.id,
			"partitions", len(moves), "upstream_offsets", strings.Join(lost, " "),
			"hint", "'offset-sidecar groups explain' gives the command that restores them")
	}
}

// ownCommits lists, for each partition and oldest first, the commits that the upstream cluster may have from us.
type ownCommits struct {
	offsets map[group.Partition][]int64
	thinned bool // the history may lack some
}

// lastMirrored returns the commits from shortly before the sidecars last lost the group's claim, and all later ones.
func (in *importer) lastMirrored() *ownCommits {
	own := &ownCommits{offsets: map[group.Partition][]int64{}}
	if in.isFirstWrite() {
		return own
	}
	lostAt := time.UnixMilli(in.record.at)
	if in.e.obstacle.kind == denied {
		lostAt = earlier(lostAt, in.e.obstacle.since)
	}
	var lastCommit time.Time // if the sidecars were killed, that was long before the lapse was recorded
	for _, c := range in.result.History {
		if c.At.Before(lostAt) {
			lastCommit = later(lastCommit, c.At)
		}
	}
	since := earlier(earlier(lostAt.Add(-ClaimSession), lastCommit), in.e.sync.changedAt)
	since = since.Add(-in.m.cfg.MirrorEvery - slowJoin)
	for _, c := range in.result.History {
		p := group.Partition{Topic: c.Topic, Index: c.Partition}
		if c.At.Before(since) {
			own.offsets[p] = own.offsets[p][:0]
		}
		own.offsets[p] = append(own.offsets[p], c.Offset)
	}
	own.thinned = in.m.now.Sub(since) >= completeHistory || len(in.result.History) > largeHistory
	return own
}

func (c *ownCommits) includes(o group.Offset) bool {
	return slices.Contains(c.offsets[o.Partition], o.Offset)
}

// spans reports whether an offset may be one of the commits that the history has dropped.
func (c *ownCommits) spans(o group.Offset) bool {
	offsets := c.offsets[o.Partition]
	return c.thinned && len(offsets) > 0 && slices.Min(offsets) < o.Offset && o.Offset < slices.Max(offsets)
}
