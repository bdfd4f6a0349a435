package coordinator

import (
	"cmp"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/replicate"
)

// HistoryConfig is the name of a group's configuration, beside [ReportConfig], whose value are the group's commits: a [CommitHistory] as
// JSON.
const HistoryConfig = "offset-sidecar.past"

// maxHistory is how many commits of a group are reported at once.
const maxHistory = 100_000

// CommitHistory is a group's commits, as far as the log still has them.
type CommitHistory struct {
	Group   string         `json:"group"`
	Now     time.Time      `json:"now"`
	Commits []group.Commit `json:"commits"` // the newest first
	More    int            `json:"more"`    // older commits that are left out
}

// commitsOf reads them from the replicated log. It shares nothing with the loop.
func (c *Coordinator) commitsOf(id string) (*CommitHistory, error) {
	p := &CommitHistory{Group: id, Now: time.Now(), Commits: []group.Commit{}}
	err := c.log.Read(group.PartitionOf(id), 0, func(r replicate.Placed) bool {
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
	next := map[topicPartition]time.Time{}
	for i := range p.Commits {
		commit := &p.Commits[i]
		at := topicPartition{commit.Topic, commit.Partition}
		if after, ok := next[at]; ok && commit.Offset < 0 && commit.At.After(after) {
			commit.At = after // it was stored later than what came after it was committed
		}
		next[at] = commit.At
	}
	return p, err
}

// Only keeps the commits of a topic ("": any) and partition (-1: any) that are not older than since.
func (p *CommitHistory) Only(topic string, partition int32, since time.Time) {
	p.Commits = slices.DeleteFunc(p.Commits, func(c group.Commit) bool {
		return topic != "" && c.Topic != topic || partition >= 0 && c.Partition != partition || c.At.Before(since)
	})
}

// AsOf gives the group's offsets at a moment: in each partition the newest commit up to then, ordered by name. Unknown are
// partitions of which only later commits are left, or that had none yet.
func (p *CommitHistory) AsOf(then time.Time) (known, unknown []group.Commit) {
	found := map[topicPartition]bool{} // whether its commit at that moment was found
	for _, c := range p.Commits {
		at := topicPartition{c.Topic, c.Partition}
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
