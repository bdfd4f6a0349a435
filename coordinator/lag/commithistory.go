package lag

import (
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/replicate"
)

// CommitHistory lists the commits of a group that are still in the log, downsampled if there are too many.
type CommitHistory struct {
	Group   string         `json:"group"`
	Now     time.Time      `json:"now"`              // when the history was read
	Commits []group.Commit `json:"commits"`          // the commits, newest first
	More    int            `json:"more"`             // number of older commits omitted
	Events  []group.Event  `json:"events,omitempty"` // operators' changes and overwrites, newest first
	// Releases are the releases of the application, the one that joined last first.
	Releases []Release `json:"releases,omitempty"`

	// Upstream is set if the upstream cluster now keeps the group's offsets, so that recent commits may be missing.
	Upstream bool `json:"offsets_upstream,omitempty"`
	// Transactional is set if that is only because of its transactions, whose outcomes the sidecars copy.
	Transactional bool `json:"transactional,omitempty"`

	// Earlier has each partition's last commit before the selected period, if that is known.
	Earlier map[group.Partition]group.Commit `json:"-"`
}

// Log reads the records of one partition of the replicated log (replicate.Node).
type Log interface {
	Read(partition int32, offset int64, yield func(replicate.StoredRecord) bool) error
}

// ReadCommitHistory reads a group's commits from the replicated log. It is safe to call from any goroutine.
func ReadCommitHistory(log Log, id string) (*CommitHistory, error) {
	h := &CommitHistory{Group: id, Now: time.Now(), Commits: []group.Commit{}}
	jumps := group.NewJumps(id)
	isDeleted := map[group.Partition]bool{}
	fit := func() {
		kept, dropped := shrink(h.Commits)
		h.Commits = kept
		h.More += dropped
	}

	err := log.Read(group.PartitionOf(id), 0, func(r replicate.StoredRecord) bool {
		jumps.AddRecord(r.Offset, group.Record(r.Record))
		commit, ok := group.ReadCommit(id, group.Record(r.Record))
		if !ok {
			return true
		}

		// An imported deletion has two records: the offset -1, and a tombstone.
		if r.Value == nil && isDeleted[commit.TopicPartition()] {
			return true
		}
		isDeleted[commit.TopicPartition()] = commit.Offset < 0

		// A deletion has no timestamp of its own.
		if commit.At.IsZero() {
			commit.At = r.Time
		}
		if len(h.Commits) == 2*maxHistory {
			fit()
		}
		jumps.AddCommit(&commit)
		h.Commits = append(h.Commits, commit)
		return true
	})

	fit()
	jumps.Mark(h.Commits)
	slices.Reverse(h.Commits)
	backdateDeletions(h.Commits)
	return h, err
}

// backdateDeletions keeps each deletion before the commit that follows it, whose timestamp can be earlier than the
// deletion's storage time. The commits must be newest first.
func backdateDeletions(commits []group.Commit) {
	following := map[group.Partition]time.Time{}
	for i := range commits {
		commit := &commits[i]
		next, hasNext := following[commit.TopicPartition()]
		if hasNext && commit.Offset < 0 && commit.At.After(next) {
			commit.At = next
		}
		following[commit.TopicPartition()] = commit.At
	}
}

// AddEvents adds a group's events, which must be oldest first. For each offset that a seek has moved, it also adds two
// commits that the log may have thinned out: the old offset as of BeforeSeek, and the new one.
func (h *CommitHistory) AddEvents(events []group.Event) {
	if len(events) == 0 {
		return
	}

	h.Events = slices.Clone(events)
	slices.Reverse(h.Events)

	logged := map[TopicPartition][]*group.Commit{}
	for i := range h.Commits {
		at := TopicPartition{h.Commits[i].Topic, h.Commits[i].Partition}
		logged[at] = append(logged[at], &h.Commits[i])
	}

	var added []group.Commit
	for _, e := range h.Events {
		for _, m := range e.Moves {
			added = append(added, commitsOfMove(&e, &m, logged[TopicPartition{m.Topic, m.Partition}])...)
		}
	}
	slices.SortStableFunc(added, func(a, b group.Commit) int { return b.At.Compare(a.At) })

	// The logged commits stay in log order.
	merged := make([]group.Commit, 0, len(h.Commits)+len(added))
	for _, c := range h.Commits {
		for len(added) > 0 && !added[0].At.Before(c.At) {
			merged = append(merged, added[0])
			added = added[1:]
		}
		merged = append(merged, c)
	}

	// The rest are older than all logged commits, and must not stand in for any that were omitted.
	if h.More == 0 {
		merged = append(merged, added...)
	}
	h.Commits = merged
}

// BeforeSeek returns the time as of which a CommitHistory has exactly the offsets that a seek replaced.
func BeforeSeek(e *group.Event) time.Time { return e.At.Add(-time.Millisecond) }

// commitsOfMove returns the commits to add for a move, given its partition's commits. Both lists are newest first.
func commitsOfMove(e *group.Event, m *group.Move, logged []*group.Commit) (added []group.Commit) {
	to := group.Commit{Topic: m.Topic, TopicID: m.TopicID, Partition: m.Partition, Offset: m.To,
		At: time.UnixMilli(m.Written)}
	if !slices.ContainsFunc(logged, func(c *group.Commit) bool { return c.Offset == m.To && c.At.Equal(to.At) }) {
		// The log drops a commit that repeats its predecessor, and never has one for an overwrite.
		unlogged := to
		unlogged.FromEvent = e.Action == group.SeekAction && m.From != m.To
		added = append(added, unlogged)
	}
	if m.From < 0 {
		return added
	}

	from := to
	from.Offset = m.From
	from.At = BeforeSeek(e)
	from.Imported = e.Action == group.OverwriteAction
	replaced := func(c *group.Commit) bool { return c.Offset == m.From && !c.At.After(to.At) }
	if i := slices.IndexFunc(logged, replaced); i >= 0 {
		from.Metadata = logged[i].Metadata
	}
	return append(added, from)
}

// Filter removes the commits and events that are older than since, or match none of the targets. An empty topic or a
// partition of -1 matches any, and so does an empty list.
func (h *CommitHistory) Filter(since time.Time, targets ...group.Target) {
	selectsAll := len(targets) == 0 || slices.Contains(targets, group.Target{Partition: group.AllPartitions})
	selected := newTargetSet(targets)
	isOther := func(name string, index int32) bool { return !selectsAll && !selected.overlaps(name, index) }

	h.Earlier = map[group.Partition]group.Commit{}
	for _, c := range h.AsOf(since.Add(-time.Nanosecond)) {
		h.Earlier[c.TopicPartition()] = c
	}
	h.Commits = slices.DeleteFunc(h.Commits, func(c group.Commit) bool {
		return isOther(c.Topic, c.Partition) || c.At.Before(since)
	})

	kept := h.Events[:0]
	for _, e := range h.Events {
		e.Moves = slices.DeleteFunc(e.Moves, func(m group.Move) bool { return isOther(m.Topic, m.Partition) })
		e.Targets = slices.DeleteFunc(e.Targets, func(t group.Target) bool { return isOther(t.Topic, t.Partition) })
		isSelected := selectsAll || len(e.Moves)+len(e.Targets) > 0
		if isSelected && !e.At.Before(since) {
			kept = append(kept, e)
		}
	}
	h.Events = kept
	h.Releases = ReleasesBetween(h.Releases, since, time.Time{})
}

// targetSet has the selected partitions of each topic. As in a target, "" is any topic, and -1 any partition.
type targetSet map[string]map[int32]bool

func newTargetSet(targets []group.Target) targetSet {
	set := targetSet{}
	for _, t := range targets {
		if set[t.Topic] == nil {
			set[t.Topic] = map[int32]bool{}
		}
		set[t.Topic][max(t.Partition, group.AllPartitions)] = true
	}
	return set
}

// overlaps reports whether a partition is selected. A pause may also name any topic or partition.
func (s targetSet) overlaps(topic string, partition int32) bool {
	has := func(partitions map[int32]bool) bool {
		return len(partitions) > 0 && (partition < 0 || partitions[partition] || partitions[group.AllPartitions])
	}
	if topic == "" {
		return slices.ContainsFunc(slices.Collect(maps.Values(s)), has)
	}
	return has(s[topic]) || has(s[""])
}

// EndAt removes the commits, events and releases that are newer than until, unless that is zero.
func (h *CommitHistory) EndAt(until time.Time) {
	if until.IsZero() {
		return
	}
	h.Commits = slices.DeleteFunc(h.Commits, func(c group.Commit) bool { return c.At.After(until) })
	h.Events = slices.DeleteFunc(h.Events, func(e group.Event) bool { return e.At.After(until) })
	h.Releases = ReleasesBetween(h.Releases, time.Time{}, until)
}

// AsOf returns the group's offsets at the given time: the newest commit up to then in each partition, sorted by topic
// and partition.
func (h *CommitHistory) AsOf(then time.Time) (known []group.Commit) {
	found := map[group.Partition]bool{}
	for _, c := range h.Commits {
		if at := c.TopicPartition(); !found[at] && !c.At.After(then) {
			found[at] = true
			known = append(known, c)
		}
	}
	slices.SortFunc(known, func(a, b group.Commit) int { return a.TopicPartition().Compare(b.TopicPartition()) })
	return known
}
