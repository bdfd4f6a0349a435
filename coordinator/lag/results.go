package lag

import (
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag/diagnosis"
	"github.com/offset-sidecar/offset-sidecar/health"
)

// Snapshot is all that one scan has found. It is immutable.
type Snapshot struct {
	Groups *health.Groups // nil before the first scan

	// MissingTopics are those in which groups have offsets, but which do not exist upstream or are hidden by ACLs.
	MissingTopics map[string]bool

	progress progressByGroup
	stalls   stallsByGroup
}

// Results holds the latest Snapshot, for reports and metrics alike. It is safe for concurrent use. The zero value is
// empty, and so is the Results of an inactive sidecar.
type Results struct{ latest atomic.Pointer[Snapshot] }

// Latest returns the snapshot of the last scan. It is never nil.
func (r *Results) Latest() *Snapshot {
	if snapshot := r.latest.Load(); snapshot != nil {
		return snapshot
	}
	return &Snapshot{}
}

// AddStatus adds each partition's status from the last scan to d.Offsets, and appends the partitions that have a
// status but no offset. A caller that has current log end offsets corrects the status later.
func (s *Snapshot) AddStatus(d *group.Description) {
	partitions := s.progress[d.Group]
	isListed := map[*partitionProgress]bool{}
	for i := range d.Offsets {
		offset := &d.Offsets[i]
		if p := findProgress(partitions, TopicPartition{offset.Topic, offset.Partition}); p != nil {
			p.addStatus(offset)
			isListed[p] = true
		}
	}

	for i := range partitions {
		p := &partitions[i]
		isOfInterest := p.Owner.IsPresent() || p.verdict.Status >= health.StatusPaused
		if isListed[p] || p.hasOffset() || !isOfInterest {
			continue
		}

		offset := group.OffsetDescription{Topic: p.topic, Partition: p.partition, Offset: -1}
		p.addStatus(&offset)
		offset.NothingUntil = p.Trend.Baseline.End
		d.Offsets = append(d.Offsets, offset)
	}
}

// addStatus adds what the scan found to a current offset, unless that has been rewound since.
func (p *partitionProgress) addStatus(current *group.OffsetDescription) {
	if current.Offset < p.Position.Offset {
		return
	}
	if p.Records.First > current.Offset {
		current.NothingUntil = p.Records.First
	}

	status := p.verdict.Status
	if current.Offset > p.Position.Offset {
		status = diagnosis.ReviseAdvanced(status)
	}
	current.Status = status.String()
	if status > health.StatusMoving {
		current.StatusSince = p.statusSince.AsTime()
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
	Offset     int64     `json:"offset"`                  // the committed offset
	Since      time.Time `json:"since"`                   // since when it has not advanced
	LostOwners int       `json:"lost_owners"`             // members that had the partition since then and have disappeared
	Owner      string    `json:"owner,omitempty"`         // id of the last member that had it
	OwnedSince time.Time `json:"owned_since,omitzero"`    // since when Owner has been stuck
	Repeated   bool      `json:"repeated,omitempty"`      // whether an earlier member was stuck there too
	CommitGap  int64     `json:"commit_gap_ms,omitempty"` // how long the offset has recently taken to advance
	// What is known about the offset; empty until the log has been read.
	Cause      Cause     `json:"cause,omitempty"`
	AdvancedAt time.Time `json:"advanced_at,omitzero"` // when Owner was last seen to advance any offset
	// StoppedAt is since when Owner has advanced no offset while a record waits at this one. It is zero until that has
	// lasted twice as long as usual, and if Owner has continued without this partition.
	StoppedAt time.Time `json:"stopped_at,omitzero"`
	// PassedOverAt is set instead if Owner has continued: it is since when the record has waited, unusually long, while
	// Owner had no backlog elsewhere.
	PassedOverAt time.Time `json:"passed_over_at,omitzero"`
}

// Stuck returns a group's stuck offsets as of the last scan.
func (s *Snapshot) Stuck(id string, now time.Time) (all []Stuck) {
	partitions := s.progress[id]
	owners := members{}
	owners.add(partitions)

	for i := range partitions {
		p := &partitions[i]
		if !p.isStuck() {
			continue
		}

		owner := owners[p.Owner.ID]
		stuck := p.describe(owner)
		stop := p.Stop(owner)
		hasRecord := stuck.Cause == Waiting || stuck.Cause == Overdue
		isSilent := now.Sub(stop.SilentSince.AsTime()) >= stop.Patience
		if hasRecord && isSilent && !stop.PassedOver {
			stuck.StoppedAt = stop.SilentSince.AsTime()
		}
		if stuck.Cause == Overdue && stop.PassedOver {
			stuck.PassedOverAt = stop.DueAt.AsTime()
		}
		all = append(all, stuck)
	}
	return all
}

// isStuck reports whether the partition has lag that no pause, rate limit or time between two commits explains.
func (p *partitionProgress) isStuck() bool {
	isHeldBack := p.verdict.Status == health.StatusPaused || p.verdict.Rule == diagnosis.Limited && p.Trouble.OwnersLost == 0
	if p.Records.StuckSince == 0 || isHeldBack {
		return false
	}

	isSuspect := p.search != nil || p.Trouble.OwnersLost > 0 || p.cause() != ""
	return isSuspect || p.verdict.Status != health.StatusMoving
}

func (p *partitionProgress) cause() Cause {
	switch {
	case p.verdict.Rule == diagnosis.Queued:
		return Queued
	case p.verdict.IsOverdue():
		return Overdue
	case p.Records.Next == diagnosis.Readable:
		return Waiting
	case p.Records.Next == diagnosis.LastRecord:
		return LastRecord
	case p.Records.Next == diagnosis.InTransaction:
		return OpenTransaction
	}
	return ""
}

// describe returns a stuck partition's description, without the time at which its owner stopped.
func (p *partitionProgress) describe(owner diagnosis.Member) Stuck {
	stuck := Stuck{
		Topic:      p.topic,
		Partition:  p.partition,
		Offset:     p.Position.Offset,
		Since:      p.Records.StuckSince.AsTime(),
		LostOwners: int(p.Trouble.OwnersLost),
		Owner:      p.Owner.ID,
		Repeated:   p.Trouble.FollowsOverdue,
		CommitGap:  p.Position.UsualWait.Milliseconds(),
		Cause:      p.cause(),
		AdvancedAt: owner.AdvancedAt.AsTime(),
	}
	if p.Owner.ID != "" {
		stuck.OwnedSince = max(p.Owner.Since, p.Records.StuckSince).AsTime()
	}
	return stuck
}
