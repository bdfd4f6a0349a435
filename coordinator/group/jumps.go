package group

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// PlaceholderPrefix starts the group.instance.id of every placeholder member.
const PlaceholderPrefix = "offset-sidecar."

// Jumps finds the commits that look like a reset in a group's partition of an offsets topic: a partition's only change
// of offset between the record that leaves a classic group empty and its next members.
//
// A commit names no author, so this is no proof. Repeated changes are more likely those of an assign() consumer, and a
// change next to a placeholder is more likely a sidecar's copy.
type Jumps struct {
	// LacksStart is set if the group's first record was empty, so that reading from earlier on may find more.
	LacksStart bool

	group        string
	nextPosition int64
	membership   membership
	offsets      map[Partition]int64
	changes      map[Partition]*jump // since the members left; nil for a partition that is ruled out
	found        map[jump]bool
}

// membership is what the records so far show about a group's members.
type membership int

const (
	membersUnseen  membership = iota // there was no record yet
	membersUnclear                   // after a placeholder, a deletion or missing records
	membersPresent
	membersGone
)

// jump identifies a commit.
type jump struct {
	partition          Partition
	offset, unixMillis int64
}

func jumpOf(c *Commit) jump { return jump{c.TopicPartition(), c.Offset, c.At.UnixMilli()} }

// NewJumps returns the Jumps of a group whose records have yet to be added.
func NewJumps(id string) *Jumps {
	return &Jumps{group: id, offsets: map[Partition]int64{}, changes: map[Partition]*jump{}, found: map[jump]bool{}}
}

// AddRecord must be called for every record in the log, in order, including those of other groups.
func (j *Jumps) AddRecord(position int64, r Record) {
	if position != j.nextPosition && j.membership == membersGone {
		j.discardChanges()
	}
	j.nextPosition = position + 1

	key, ok := parseKey(r.Key)
	if !ok || key.keyType != keyGroup || string(key.group) != j.group {
		return
	}

	members, err := ReadMembers(r.Value)
	switch {
	case r.Value == nil:
		j.keepChanges()
		j.membership = membersUnclear
	case err != nil, slices.ContainsFunc(members, isPlaceholder):
		j.discardChanges()
	case len(members) > 0:
		j.keepChanges()
		j.membership = membersPresent
	case j.membership == membersPresent:
		j.membership = membersGone
	case j.membership == membersUnseen:
		j.LacksStart = true
	}
}

func isPlaceholder(m kmsg.GroupMetadataValueMember) bool {
	return m.InstanceID != nil && strings.HasPrefix(*m.InstanceID, PlaceholderPrefix)
}

// AddCommit must be called when one of the group's commits or deletions takes effect.
func (j *Jumps) AddCommit(c *Commit) {
	p := c.TopicPartition()
	previous, hadOffset := j.offsets[p]
	if c.Offset < 0 {
		delete(j.offsets, p)
		return
	}
	j.offsets[p] = c.Offset

	isRepeat := hadOffset && previous == c.Offset
	if j.membership != membersGone || isRepeat {
		return
	}

	_, changedBefore := j.changes[p]
	if changedBefore || !hadOffset || c.Imported {
		j.changes[p] = nil
	} else {
		j.changes[p] = new(jumpOf(c))
	}
}

// Mark sets WithoutMembers in the commits that are jumps. Call it after the last record.
func (j *Jumps) Mark(commits []Commit) {
	j.keepChanges()
	for i := range commits {
		commits[i].WithoutMembers = j.found[jumpOf(&commits[i])]
	}
}

func (j *Jumps) keepChanges() {
	for _, change := range j.changes {
		if change != nil {
			j.found[*change] = true
		}
	}
	clear(j.changes)
}

func (j *Jumps) discardChanges() {
	clear(j.changes)
	j.membership = membersUnclear
}
