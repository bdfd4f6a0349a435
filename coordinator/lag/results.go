package lag

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// Results holds what the last poll found beyond the metrics, for reports. It is safe for concurrent use. The zero value
// is empty, and so is the Results of an inactive sidecar.
type Results struct {
	progress      atomic.Pointer[progressByGroup]
	stalls        atomic.Pointer[stallsByGroup]
	missingTopics atomic.Pointer[missingTopics]
}

// MissingTopics returns the set of topics in which groups have offsets, but which do not exist upstream or are hidden
// by ACLs. The caller must not modify it.
func (r *Results) MissingTopics() map[string]bool {
	if all := r.missingTopics.Load(); all != nil {
		return *all
	}
	return nil
}

// AddStatus adds each partition's status from the last scan to d.Offsets, which must be sorted, and appends the
// partitions that have a status but no offset. A caller that has current log end offsets corrects the status later.
func (r *Results) AddStatus(d *group.Description) {
	all := r.progress.Load()
	if all == nil {
		return
	}
	known, committed := (*all)[d.Group], d.Offsets
	for i := range committed {
		o := &committed[i]
		c := findProgress(known, o.Topic, o.Partition)
		if c == nil {
			continue
		}
		if o.Offset >= c.offset && c.firstUnread > o.Offset {
			o.NothingUntil = c.firstUnread
		}
		switch {
		case o.Offset == c.offset, o.Offset > c.offset && c.isConsuming():
			c.setStatus(o)
		case o.Offset > c.offset && o.Offset+1 >= c.baseline.end:
			o.Status = tracing.StatusMoving.String()
		}
	}
	for i := range known {
		c := &known[i]
		_, found := slices.BinarySearchFunc(committed, c, func(o group.OffsetDescription, c *partitionProgress) int {
			return -c.compare(o.Topic, o.Partition)
		})
		if !found && c.offset < 0 && (c.assigned || c.status >= tracing.StatusPaused) {
			d.Offsets = append(d.Offsets, group.OffsetDescription{Topic: c.topic, Partition: c.partition, Offset: -1,
				NothingUntil: c.baseline.end})
			c.setStatus(&d.Offsets[len(d.Offsets)-1])
		}
	}
}

// Cause is what is known about an offset that has lag. It is empty until the log has been read.
type Cause string

// The values of Cause.
const (
	Waiting         Cause = "waiting"          // a record can be read
	Overdue         Cause = "overdue"          // and its member, which commits its progress, has taken unusually long
	Queued          Cause = "queued"           // its member is working through a backlog in another partition
	LastRecord      Cause = "last_record"      // only the record at the offset is left, and it may have been processed
	OpenTransaction Cause = "open_transaction" // the next record is in or behind one
)

// Stuck is a committed offset that has not advanced for some time, although it has lag.
type Stuck struct {
	Topic      string    `json:"topic"`
	Partition  int32     `json:"partition"`
	Offset     int64     `json:"offset"`
	Since      time.Time `json:"since"`
	LostOwners int       `json:"lost_owners"`             // members that had the partition since then and have disappeared
	Owner      string    `json:"owner,omitempty"`         // id of the last member that had it
	OwnedSince time.Time `json:"owned_since,omitzero"`    // since when Owner has been stuck
	Repeated   bool      `json:"repeated,omitempty"`      // an earlier member was stuck there for MinStallWindow
	CommitGap  int64     `json:"commit_gap_ms,omitempty"` // how long the offset has recently taken to advance
	Cause      Cause     `json:"cause,omitempty"`
	AdvancedAt time.Time `json:"advanced_at,omitzero"` // when Owner was last seen to advance any offset
	// StoppedAt is since when Owner has advanced no offset while a record waits at this one. It is zero until that has
	// lasted twice as long as usual, and if Owner has continued without this partition.
	StoppedAt time.Time `json:"stopped_at,omitzero"`
}

// Stuck returns a group's stuck offsets as of the last scan.
func (r *Results) Stuck(id string, now time.Time) (stuck []Stuck) {
	all, members := r.progress.Load(), map[string]member{}
	if all == nil {
		return nil
	}
	addMembers(members, (*all)[id])
	for _, c := range (*all)[id] {
		keepsUp := c.status == tracing.StatusMoving && c.tail == nil && c.lostOwners == 0 && c.cause == ""
		if c.stuckSince == 0 || keepsUp || c.status == tracing.StatusPaused {
			continue
		}

		owner := members[c.owner]
		s := c.describe(owner)
		stoppedAt, passedOver := c.ownerStoppedAt(owner)
		hasRecord := c.cause == Waiting || c.cause == Overdue
		isLate := now.UnixMilli()-stoppedAt >= max(MinStallWindow.Milliseconds(), c.usualWait(owner))
		if hasRecord && isLate && !passedOver {
			s.StoppedAt = time.UnixMilli(stoppedAt)
		}
		stuck = append(stuck, s)
	}
	return stuck
}

// describe returns a stuck partition's description, without StoppedAt.
func (c *partitionProgress) describe(owner member) Stuck {
	s := Stuck{
		Topic: c.topic, Partition: c.partition, Offset: c.offset, Since: time.UnixMilli(c.stuckSince),
		LostOwners: int(c.lostOwners), Owner: c.owner, Repeated: c.repeated, CommitGap: c.commitGap, Cause: c.cause,
	}
	if c.owner != "" {
		s.OwnedSince = time.UnixMilli(max(c.ownedSince, c.stuckSince))
	}
	if owner.advancedAt > 0 {
		s.AdvancedAt = time.UnixMilli(owner.advancedAt)
	}
	return s
}

// ownerStoppedAt returns since when the owner has advanced no offset while a record waits in this partition. passedOver
// reports whether it had first continued without this partition.
func (c *partitionProgress) ownerStoppedAt(owner member) (at int64, passedOver bool) {
	due := max(c.waitingSince, owner.busyAt)
	if c.assigned {
		due = max(due, c.ownedSince)
	}
	return max(due, owner.advancedAt), owner.advancedAt-due >= MinStallWindow.Milliseconds()
}

func (c *partitionProgress) setStatus(o *group.OffsetDescription) {
	if o.Status = c.status.String(); c.status > tracing.StatusMoving {
		o.StatusSince = time.UnixMilli(c.statusSince)
	}
}
