package lag

import (
	"cmp"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/replicate"
)

// maxHistory limits the number of commits in one CommitHistory.
const maxHistory = 100_000

// CommitHistory lists the commits of a group that are still in the log.
type CommitHistory struct {
	Group   string         `json:"group"`
	Now     time.Time      `json:"now"`
	Commits []group.Commit `json:"commits"` // newest first
	More    int            `json:"more"`    // number of older commits omitted
}

// Log reads the records of one partition of the replicated log (replicate.Node).
type Log interface {
	Read(partition int32, offset int64, yield func(replicate.StoredRecord) bool) error
}

// ReadCommitHistory reads a group's commits from the replicated log. It is safe to call from any goroutine.
func ReadCommitHistory(log Log, id string) (*CommitHistory, error) {
	p := &CommitHistory{Group: id, Now: time.Now(), Commits: []group.Commit{}}
	err := log.Read(group.PartitionOf(id), 0, func(r replicate.StoredRecord) bool {
		commit, ok := group.ReadCommit(id, group.Record(r.Record))
		if !ok {
			return true
		}
		if commit.At.IsZero() { // a deletion
			commit.At = r.Time
		}
		if len(p.Commits) == 2*maxHistory {
			p.Commits, p.More = slices.Delete(p.Commits, 0, maxHistory), p.More+maxHistory
		}
		p.Commits = append(p.Commits, commit)
		return true
	})
	if left := len(p.Commits) - maxHistory; left > 0 {
		p.Commits, p.More = p.Commits[left:], p.More+left
	}
	slices.Reverse(p.Commits)
	next := map[TopicPartition]time.Time{}
	for i := range p.Commits {
		commit := &p.Commits[i]
		at := TopicPartition{commit.Topic, commit.Partition}
		if after, ok := next[at]; ok && commit.Offset < 0 && commit.At.After(after) {
			commit.At = after // a deletion's storage time can be later than the next commit's timestamp
		}
		next[at] = commit.At
	}
	return p, err
}

// Filter removes commits that are older than since or belong to another topic or partition. An empty topic or a
// partition of -1 matches any.
func (p *CommitHistory) Filter(topic string, partition int32, since time.Time) {
	p.Commits = slices.DeleteFunc(p.Commits, func(c group.Commit) bool {
		return topic != "" && c.Topic != topic || partition >= 0 && c.Partition != partition || c.At.Before(since)
	})
}

// AsOf returns the group's offsets at the given time: the newest commit up to then in each partition, sorted by topic
// and partition. unknown lists the partitions for which only later commits are available.
func (p *CommitHistory) AsOf(then time.Time) (known, unknown []group.Commit) {
	found := map[TopicPartition]bool{} // whether a commit at or before then was found
	for _, c := range p.Commits {
		at := TopicPartition{c.Topic, c.Partition}
		if !found[at] {
			if found[at] = !c.At.After(then); found[at] {
				known = append(known, c)
			}
		}
	}
	for at, ok := range found {
		if !ok {
			unknown = append(unknown, group.Commit{Topic: at.Topic, Partition: at.Partition, Offset: -1})
		}
	}
	sortByPartition(known)
	sortByPartition(unknown)
	return known, unknown
}

func sortByPartition(all []group.Commit) {
	slices.SortFunc(all, func(a, b group.Commit) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
}
