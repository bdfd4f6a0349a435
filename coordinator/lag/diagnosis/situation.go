package diagnosis

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/health"
)

// Situation is all that the rules know about a partition. [Terms] defines its words.
type Situation struct {
	Thresholds

	Paused           bool
	Seeking          bool
	Limited          bool
	Moved            bool // since the previous scan
	ConsumedRecently bool
	Next             NextRecord

	Owner          Standing
	BusyElsewhere  bool // its consumer is working through a backlog in another partition
	FollowsOverdue bool // an earlier owner was overdue at this offset
	OwnersLost     int32
	SinceLoss      time.Duration // since the last of them was replaced
	Unowned        time.Duration // how long it has had no owner

	Stuck     time.Duration
	Wait      time.Duration
	UsualWait time.Duration

	Trend Direction     // of the partition
	Pace  Direction     // of the group
	Alarm health.Status // unknown if none stands
}

// Standing is whether a partition has an owner, and whether that is known to commit its progress.
type Standing uint8

// The values of Standing.
const (
	None Standing = iota
	Unproven
	Proven
)

// Member is the progress of one member in all its partitions. Consumers with manual assignment count as one member.
type Member struct {
	AdvancedAt Time
	BusyAt     Time
	UsualWait  time.Duration // in the partition that it advanced last
}

// With returns the member's progress, including that in one more of its partitions.
func (m Member) With(f *Facts) Member {
	m.BusyAt = max(m.BusyAt, f.Owner.BusyAt)
	if f.Owner.AdvancedAt > m.AdvancedAt {
		m.AdvancedAt = f.Owner.AdvancedAt
		m.UsualWait = f.Position.UsualWait
	}
	return m
}

// Measure returns the situation after an observation. owner is the progress of f.Owner, and pace is the group's.
func (f *Facts) Measure(seen *Observation, reading *Reading, owner Member, pace Direction) Situation {
	scan := seen.Scan
	recently := scan.Now.Add(-scan.Recent)
	s := Situation{
		Thresholds:       scan.Thresholds,
		Paused:           seen.Paused,
		Seeking:          seen.Seeking,
		Limited:          seen.Limited,
		Moved:            reading.moved && seen.Offset >= 0,
		ConsumedRecently: f.Owner.AdvancedAt > recently || seen.Offset > seen.Log.EndAt(recently),
		Next:             f.Records.Next,
		Owner:            f.standing(seen, owner),
		FollowsOverdue:   f.Trouble.FollowsOverdue,
		SinceLoss:        scan.Now.Sub(f.Trouble.LostAt),
		Stuck:            min(scan.Now.Sub(f.Position.MovedAt), reading.Age),
		UsualWait:        f.UsualWait(owner),
		Trend:            f.Trend.Direction,
		Pace:             pace,
		Alarm:            f.Trouble.Alarm,
	}

	// A quiet partition may never get an offset, however often its healthy consumers are restarted.
	if seen.Offset >= 0 {
		s.OwnersLost = f.Trouble.OwnersLost
	}
	if !f.Owner.IsPresent() {
		s.Unowned = scan.Now.Sub(f.Owner.GoneSince)
	}

	// A partition that has never had an owner may have a consumer with manual assignment.
	mayHaveConsumer := f.Owner.IsPresent() || f.Owner.ID == ""
	if !mayHaveConsumer {
		return s
	}

	if f.Records.WaitingSince > 0 {
		s.Wait = scan.Now.Sub(f.dueAt(owner))
	}

	// A client that hangs may still commit its other partitions once, so the work must be clearly later.
	sinceBusy := scan.Now.Sub(owner.BusyAt)
	isStillBusy := sinceBusy < max(s.lateAfter(s.UsualWait), scan.Interval)
	hasWorkedWhileStuck := s.Stuck-sinceBusy >= scan.backlogAge()/2
	s.BusyElsewhere = isStillBusy && hasWorkedWhileStuck
	return s
}

func (f *Facts) standing(seen *Observation, owner Member) Standing {
	commitsProgress := owner.AdvancedAt > 0 || seen.ByOwnerBefore || f.Trouble.FollowsOverdue
	switch {
	case !f.Owner.IsPresent():
		return None
	case seen.Offset >= 0 && commitsProgress:
		return Proven
	}
	return Unproven
}

// dueAt returns when the wait for the next record began.
func (f *Facts) dueAt(owner Member) Time {
	due := max(f.Records.WaitingSince, owner.BusyAt)
	if f.Owner.IsPresent() {
		due = max(due, f.Owner.Since)
	}
	return due
}

// UsualWait returns how long a record usually waits for its commit, in this partition or with this owner.
func (f *Facts) UsualWait(owner Member) time.Duration {
	return max(f.Position.UsualWait, owner.UsualWait)
}

// Stop is how an owner has treated a waiting record. It is the evidence on which the liveness probe restarts consumers.
type Stop struct {
	DueAt       Time // when the wait began
	SilentSince Time // since when the owner has also advanced no other offset
	PassedOver  bool // it had first continued without this partition
	Patience    time.Duration
}

// Stop returns how the owner has treated the next record.
func (f *Facts) Stop(owner Member) Stop {
	due := f.dueAt(owner)
	return Stop{
		DueAt:       due,
		SilentSince: max(due, owner.AdvancedAt),
		PassedOver:  owner.AdvancedAt.Sub(due) >= MinPatience,
		Patience:    Defaults.lateAfter(f.UsualWait(owner)),
	}
}
