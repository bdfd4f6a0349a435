package lag

import (
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// The release runs from second 100 to second 200.
func TestUndoByTimeSkipsNothingThatAReleaseMayHaveRead(t *testing.T) {
	at := func(seconds float64) time.Time { return time.UnixMilli(1e12 + int64(seconds*1000)) }
	commit := func(seconds float64, partition int32, offset int64) group.Commit {
		return group.Commit{Topic: "t", Partition: partition, Offset: offset, At: at(seconds)}
	}
	imported := func(c group.Commit) group.Commit {
		c.Imported = true
		return c
	}

	for name, test := range map[string]struct {
		commits []group.Commit
		want    time.Time
	}{
		"progress":             {[]group.Commit{commit(50, 0, 10), commit(99.5, 0, 20), commit(100, 0, 30)}, at(99)},
		"no history":           {[]group.Commit{commit(150, 0, 30)}, time.Time{}},
		"a new partition":      {[]group.Commit{commit(50, 0, 10), commit(150, 1, 30)}, at(99)},
		"a late first commit":  {[]group.Commit{commit(99.5, 0, 10), commit(150, 0, 30)}, at(100)},
		"an import":            {[]group.Commit{commit(50, 0, 10), imported(commit(100, 0, 20))}, at(100)},
		"a rewind just before": {[]group.Commit{commit(50, 0, 90), commit(99.5, 0, 5), commit(150, 0, 95)}, at(100)},
		"a rewind afterward":   {[]group.Commit{commit(50, 0, 90), commit(250, 0, 5)}, at(99)},
		"a rewind of all":      {[]group.Commit{commit(50, 0, 90), commit(150, 0, 5), commit(151, 0, 95)}, time.Time{}},
		"a rewind within the release's own progress": {
			[]group.Commit{commit(10, 0, 40), commit(110, 0, 50), commit(120, 0, 90), commit(150, 0, 60)}, at(99),
		},
	} {
		slices.Reverse(test.commits)
		h := CommitHistory{Group: "-g", Now: at(300), Commits: test.commits}
		h.AddReleases([]group.Release{{Joined: at(100), Left: at(200)}}, nil)
		h.SuggestUndos(nil)

		r := h.Releases[0]
		if !r.UndoTo.Equal(test.want) || (r.Undo == "") != test.want.IsZero() || (r.Undo == "") == (r.NoUndo == "") {
			t.Errorf("%s: got %+v, want an undo to %v", name, r, test.want)
		}
	}
}

func TestReleaseSoonAfterAnUnrecordedPastMayHaveRunBefore(t *testing.T) {
	start := time.UnixMilli(1e12)
	for name, test := range map[string]struct {
		hadOffsets bool
		joinsAfter time.Duration
		wantSince  time.Time
		wantDoubt  bool
	}{
		"a new group":   {false, time.Second, time.Time{}, false},
		"seconds later": {true, time.Second, start, true},
		"hours later":   {true, 23 * time.Hour, start, true},
		"a day later":   {true, 24 * time.Hour, start, false},
	} {
		// The time of the question makes no difference.
		h := CommitHistory{Now: start.Add(10 * 24 * time.Hour)}
		h.AddReleases([]group.Release{
			{Joined: start, JoinedEarlier: test.hadOffsets, Complete: !test.hadOffsets},
			{Joined: start.Add(test.joinsAfter), Complete: true},
		}, nil)
		r := h.Releases[0]
		if !r.Complete || !r.RecordedSince.Equal(test.wantSince) || r.MayHaveRunUnrecorded() != test.wantDoubt {
			t.Errorf("%s: got %+v, with a doubt: %v", name, r, r.MayHaveRunUnrecorded())
		}
	}
}
