package lag

import (
	"bytes"
	"maps"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// Change is a commit or deletion, with the offset that it replaced.
type Change struct {
	group.Commit
	From      int64 // -1 if there was none, it is unknown, or the topic was recreated
	Recreated bool  // the previous commit was in an earlier topic of that name
}

// Changes returns the history's commits as changes, newest first. It leaves out the deletions with which an adoption
// makes way for its imports.
func (h *CommitHistory) Changes() []Change {
	var changes []Change
	next := map[group.Partition]group.Commit{}
	for _, c := range h.Commits {
		following := next[c.TopicPartition()]
		isAdoption := c.Offset < 0 && following.Imported && following.At.Equal(c.At)
		if !isAdoption {
			changes = append(changes, Change{Commit: c, From: -1})
		}
		next[c.TopicPartition()] = c
	}

	last := map[group.Partition]group.Commit{}
	maps.Copy(last, h.Earlier)
	for i := range slices.Backward(changes) {
		c := &changes[i]
		previous, found := last[c.TopicPartition()]
		c.Recreated = previous.TopicID != nil && c.TopicID != nil && !bytes.Equal(previous.TopicID, c.TopicID)
		if found && !c.Recreated {
			c.From = previous.Offset
		}
		last[c.TopicPartition()] = c.Commit
	}
	return changes
}

// Distance returns how far the offset has moved, or false if it lacks a start or an end.
func (c *Change) Distance() (offsets int64, known bool) {
	return c.Offset - c.From, c.From >= 0 && c.Offset >= 0
}
