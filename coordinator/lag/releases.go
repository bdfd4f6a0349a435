package lag

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// ClockSkew is how far apart the clocks of the sidecars and the brokers may be.
const ClockSkew = time.Second

// Release is a release of a group's application, with what it has processed and the ways to repeat that.
type Release struct {
	group.Release
	Topics     []group.TopicPartitions `json:"topics,omitempty"`     // the partitions in which it has committed records
	Partitions string                  `json:"partitions,omitempty"` // the same as a short text
	Records    int64                   `json:"records"`              // the number of offsets that it has committed there
	// Work has those offsets. A list of events omits it.
	Work []group.Work `json:"work,omitempty"`

	// RecordedSince is when the sidecars began to record releases, if the group had offsets by then and this release
	// joined later. What it may have processed before that time is unknown.
	RecordedSince time.Time `json:"recorded_since,omitzero"`

	// CompleteWhereVisible is set if it is incomplete only because the client may not describe some of its topics.
	CompleteWhereVisible bool `json:"complete_where_visible,omitempty"`

	// Incomplete says why the sidecars may not know all that it has processed.
	Incomplete string    `json:"incomplete,omitempty"`
	UndoTo     time.Time `json:"undo_to,omitzero"`  // a time for 'groups undo --to' that replays all it may have processed
	Undo       string    `json:"undo,omitempty"`    // the command line that previews a replay of its records
	NoUndo     string    `json:"no_undo,omitempty"` // why there is no such undo
	Range      string    `json:"range,omitempty"`   // the command line that prints them as a range file, if they are known
}

// MayHaveRunUnrecorded reports whether the release joined so soon after RecordedSince that it was probably returning, as
// when all pods have been replaced together with the sidecars' disks.
func (r *Release) MayHaveRunUnrecorded() bool {
	const returnsWithin = 24 * time.Hour
	return !r.RecordedSince.IsZero() && r.Joined.Sub(r.RecordedSince) < returnsWithin
}

// recordingStart returns the RecordedSince of a release, given those that joined before it.
func recordingStart(earlier []group.Release) time.Time {
	for _, r := range slices.Backward(earlier) {
		if r.JoinedEarlier {
			return r.Joined
		}
	}
	return time.Time{}
}

// formatTopic returns partitions as a value of --topic, or their number if there are many.
func formatTopic(t group.TopicPartitions) string {
	const maxListed = 12
	if len(t.Partitions) > maxListed {
		return t.Topic + " (" + phrase.Quantity(len(t.Partitions), "partition") + ")"
	}

	var numbers []string
	for _, index := range t.Partitions {
		numbers = append(numbers, fmt.Sprint(index))
	}
	return t.Topic + ":" + strings.Join(numbers, ",")
}

// AddReleases adds a group's releases, which must be oldest first. Call it once the commits and the group's owner are
// known, and before the commits are filtered.
func (h *CommitHistory) AddReleases(releases []group.Release, work map[group.ReleaseID][]group.Work) {
	for i, stored := range slices.Backward(releases) {
		r := Release{Release: stored, Work: work[stored.ReleaseID], Incomplete: h.whyIncomplete(stored)}
		r.Complete = r.Incomplete == ""
		r.RecordedSince = recordingStart(releases[:i])
		r.summarize()

		r.NoUndo = r.Incomplete
		for _, start := range h.timesBefore(stored, releases[:i]) {
			r.NoUndo = h.whyUnsafe(start, cmp.Or(r.Left, h.Now))
			if r.NoUndo == "" {
				r.UndoTo = start
				break
			}
		}
		if r.Complete {
			r.NoUndo = ""
		}
		h.Releases = append(h.Releases, r)
	}
}

func (h *CommitHistory) whyIncomplete(r group.Release) string {
	switch {
	case h.Transactional:
		return "the group commits in transactions, which Kafka stores"
	case h.Upstream:
		return "Kafka coordinates the group"
	case r.JoinedEarlier:
		return "it may have run before the sidecars first saw it"
	case !r.Complete:
		return "some of its commits may be missing from the history, as after commits in Kafka or under another version"
	}
	return ""
}

// timesBefore returns times at which a release had not yet joined, the better one first. earlier has the releases that
// joined before it.
func (h *CommitHistory) timesBefore(r group.Release, earlier []group.Release) []time.Time {
	if r.JoinedEarlier {
		// If the sidecars were recording releases before a gap, it has joined during that gap.
		if last := h.LastOwnCommit(r.Joined); len(earlier) > 0 && earlier[0].Joined.Before(last) {
			return []time.Time{last}
		}
		return nil
	}

	// An undo may also go by the broker's clock. Before an import, the sidecars' history has a gap.
	before := r.Joined.Add(-ClockSkew)
	for _, c := range h.Commits {
		if c.Imported && c.At.After(before) && !c.At.After(r.Joined) {
			before = c.At
		}
	}
	return []time.Time{before, r.Joined}
}

// LastOwnCommit returns the time of the last commit up to until that the sidecars did not find in Kafka, or zero.
func (h *CommitHistory) LastOwnCommit(until time.Time) time.Time {
	for _, c := range h.Commits {
		if !c.Imported && c.Offset >= 0 && !c.At.After(until) {
			return c.At
		}
	}
	return time.Time{}
}

// whyUnsafe returns why an undo to a time would not replay all that was processed from then until another, or "".
func (h *CommitHistory) whyUnsafe(from, until time.Time) string {
	offsets := map[group.Partition]int64{}
	for _, c := range h.AsOf(from) {
		offsets[c.TopicPartition()] = c.Offset
	}
	isRewindPastStart := func(c group.Commit) bool {
		return c.At.After(from) && !c.At.After(until) && c.Offset >= 0 && c.Offset < offsets[c.TopicPartition()]
	}

	switch {
	case len(offsets) == 0:
		return "the history has no offsets from before it"
	case slices.ContainsFunc(h.Commits, isRewindPastStart):
		return "the group was rewound past its start while it ran"
	}
	return ""
}

// summarize derives Topics, Partitions and Records from Work.
func (r *Release) summarize() {
	r.Topics = nil
	r.Records = 0
	for _, w := range r.Work {
		var records int64
		for _, offsets := range w.Committed {
			records += offsets[1] - offsets[0]
		}
		if records == 0 {
			continue
		}

		r.Records += records
		if n := len(r.Topics); n == 0 || r.Topics[n-1].Topic != w.Topic {
			r.Topics = append(r.Topics, group.TopicPartitions{Topic: w.Topic})
		}
		last := &r.Topics[len(r.Topics)-1]
		last.Partitions = append(last.Partitions, w.Partition)
	}

	var names []string
	for _, t := range r.Topics {
		names = append(names, formatTopic(t))
	}
	r.Partitions = phrase.ShortList(names, " and ")
}

// HideTopics removes the release's work in some topics. It is then incomplete, because no command could repeat all of it.
func (r *Release) HideTopics(isHidden func(topic string) bool) {
	count := len(r.Work)
	r.Work = slices.DeleteFunc(r.Work, func(w group.Work) bool { return isHidden(w.Topic) })
	if len(r.Work) == count {
		return
	}
	r.summarize()

	if r.Complete {
		r.Complete = false
		r.CompleteWhereVisible = true
		r.Incomplete = "it has also read topics that your login may not describe"
		r.NoUndo = r.Incomplete
		r.UndoTo = time.Time{}
		r.Undo = ""
		r.Range = ""
	}
}

// SuggestUndos adds to each release the commands that repeat its records. flags make them reach the sidecars.
func (h *CommitHistory) SuggestUndos(flags []string) {
	command := func(args ...string) string {
		return phrase.NewCommand("groups").With(args...).With(flags...).ForGroups(h.Group).String()
	}

	for i := range h.Releases {
		switch r := &h.Releases[i]; {
		case r.Complete:
			r.Undo = command("undo", "--release", r.Name, "--live")
			r.Range = command("range", "--release", r.Name)
		case !r.UndoTo.IsZero():
			r.Undo = command(append([]string{"undo", "--to", phrase.TimeArg(r.UndoTo.Local())}, h.LiveFlag()...)...)
		}
	}
}

// LiveFlag returns --live, unless the group's offsets can only be changed while its consumers are stopped.
func (h *CommitHistory) LiveFlag() []string {
	if h.Upstream {
		return nil
	}
	return []string{"--live"}
}

// WithoutWork returns a copy of the releases without their offsets, of which there can be many.
func WithoutWork(releases []Release) []Release {
	brief := append([]Release{}, releases...)
	for i := range brief {
		brief[i].Work = nil
	}
	return brief
}

// ReleasesBetween returns the releases that had members at some time in a period. A zero until means the present.
func ReleasesBetween(releases []Release, since, until time.Time) []Release {
	return slices.DeleteFunc(slices.Clone(releases), func(r Release) bool {
		leftBefore := !r.Left.IsZero() && r.Left.Before(since)
		joinedAfter := !until.IsZero() && r.Joined.After(until)
		return leftBefore || joinedAfter
	})
}
