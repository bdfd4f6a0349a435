package lag

import (
	"cmp"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// ClockSkew is how far apart the clocks of the sidecars and the brokers may be.
const ClockSkew = time.Second

// Release is a release of a group's application, with the way to replay what it has processed.
type Release struct {
	group.Release
	UndoTo time.Time `json:"undo_to,omitzero"`  // the time for 'groups undo --to' that replays all it may have processed
	Undo   string    `json:"undo,omitempty"`    // the command line that previews that undo
	NoUndo string    `json:"no_undo,omitempty"` // why there is no such undo
}

// AddReleases adds a group's releases, which must be oldest first. Call it before the commits are filtered.
func (h *CommitHistory) AddReleases(releases []group.Release) {
	if len(releases) == 0 {
		return
	}

	commits := slices.Clone(h.Commits)
	slices.Reverse(commits)
	slices.SortStableFunc(commits, byTime)

	for _, stored := range slices.Backward(releases) {
		r := Release{Release: stored}
		if r.JoinedEarlier {
			r.NoUndo = "it may have run before the sidecars first saw it"
		} else if r.UndoTo = replayTime(commits, r.Joined, cmp.Or(r.Left, h.Now)); r.UndoTo.IsZero() {
			r.NoUndo = "the group was rewound while it ran, and no single time has the lowest offset of every partition"
		}
		h.Releases = append(h.Releases, r)
	}
}

// SuggestUndos adds to each release the command that replays it. flags make that command reach the sidecars.
func (h *CommitHistory) SuggestUndos(flags []string) {
	for i := range h.Releases {
		if r := &h.Releases[i]; !r.UndoTo.IsZero() {
			undo := phrase.NewCommand("groups", "undo", "--to", phrase.TimeArg(r.UndoTo.Local()), "--live")
			r.Undo = undo.With(flags...).ForGroups(h.Group).String()
		}
	}
}

// replayTime returns a time at which no offset was beyond a record that members could read between joined and left, or
// zero if there is none. Of those times, it picks the closest to idealReplayTime, from which only a rewind makes it
// differ. The commits are oldest first.
func replayTime(commits []group.Commit, joined, left time.Time) (best time.Time) {
	lowest := lowestOffsets(commits, joined, left)

	// wouldSkip has the partitions in which an undo to the time at hand would skip records, or find no offset.
	wouldSkip := map[group.Partition]bool{}
	for p, offset := range lowest {
		if offset >= 0 {
			wouldSkip[p] = true
		}
	}

	// The offsets stay the same from one commit until just before the next.
	ideal := idealReplayTime(commits, joined)
	var from time.Time
	consider := func(until time.Time) {
		if len(wouldSkip) > 0 || until.Before(from) {
			return
		}

		closest := ideal
		if from.After(ideal) {
			closest = from
		} else if until.Before(ideal) {
			closest = until
		}
		if best.IsZero() || closest.Sub(ideal).Abs() < best.Sub(ideal).Abs() {
			best = closest
		}
	}

	for _, c := range withThinnedOut(commits, joined, left) {
		if c.At.After(left) {
			break
		}
		consider(c.At.Add(-time.Millisecond))

		from = c.At
		p := c.TopicPartition()
		if limit := lowest[p]; c.Offset > max(limit, 0) || (c.Offset < 0 && limit >= 0) {
			wouldSkip[p] = true
		} else {
			delete(wouldSkip, p)
		}
	}
	consider(left)
	return best
}

// withThinnedOut adds the worst that Kafka's history, which an undo also reads, can have between two kept commits: the
// later offset, right after the earlier commit. Until the release joins, that only matters if a rewind goes below it.
func withThinnedOut(commits []group.Commit, joined, left time.Time) []group.Commit {
	all := slices.Clone(commits)
	following := map[group.Partition]group.Commit{}
	lowestLater := map[group.Partition]int64{}
	for _, c := range slices.Backward(commits) {
		p := c.TopicPartition()
		lowest, hasLowest := lowestLater[p]
		if next, hasNext := following[p]; hasNext && next.Offset > c.Offset {
			after := c.At
			if isRewound := hasLowest && lowest < next.Offset; !isRewound && joined.After(after) {
				after = joined
			}
			if at := after.Add(time.Millisecond); at.Before(next.At) {
				next.At = at
				all = append(all, next)
			}
		}

		following[p] = c
		if c.Offset >= 0 && !c.At.After(left) && (!hasLowest || c.Offset < lowest) {
			lowestLater[p] = c.Offset
		}
	}
	slices.SortStableFunc(all, byTime)
	return all
}

func byTime(a, b group.Commit) int { return a.At.Compare(b.At) }

// idealReplayTime returns ClockSkew before a release joined, because an undo may also go by the broker's clock. It
// stops at an import, before which the sidecars' history has a gap.
func idealReplayTime(commits []group.Commit, joined time.Time) time.Time {
	ideal := joined.Add(-ClockSkew)
	for _, c := range commits {
		if c.Imported && c.At.After(ideal) && !c.At.After(joined) {
			ideal = c.At
		}
	}
	return ideal
}

// lowestOffsets returns the lowest offset that each partition had between two times, or -1 if it began without one.
func lowestOffsets(commits []group.Commit, from, until time.Time) map[group.Partition]int64 {
	lowest := map[group.Partition]int64{}
	for _, c := range commits {
		p := c.TopicPartition()
		previous, isKnown := lowest[p]
		isInitialImport := c.Imported && (!isKnown || c.At.Equal(from))
		switch {
		case c.At.After(until):
			return lowest
		case c.At.Before(from), isInitialImport:
			lowest[p] = c.Offset
		case !isKnown:
			lowest[p] = -1
		case c.Offset >= 0:
			lowest[p] = min(previous, c.Offset)
		}
	}
	return lowest
}

// ReleasesBetween returns the releases that had members at some time in a period. A zero until means the present.
func ReleasesBetween(releases []Release, since, until time.Time) []Release {
	return slices.DeleteFunc(slices.Clone(releases), func(r Release) bool {
		leftBefore := !r.Left.IsZero() && r.Left.Before(since)
		joinedAfter := !until.IsZero() && r.Joined.After(until)
		return leftBefore || joinedAfter
	})
}
