package diagnosis

import (
	"cmp"
	"time"

	"github.com/offset-sidecar/offset-sidecar/health"
)

// Facts is what is remembered about a group in one partition. The zero value has not been observed yet.
type Facts struct {
	Position Position
	Owner    Owner
	Trouble  Trouble
	Trend    Trend
	Records  Records
}

// Position is the committed offset, and how long it takes to move.
type Position struct {
	Offset     int64         // or -1
	MovedAt    Time          // when it was first committed, or last withheld
	WithheldAt Time          // when the partition was last paused or seeking
	Wait       time.Duration // as of the last verdict
	UsualWait  time.Duration // a decaying maximum of the waits that a commit has ended
}

// Owner is the member that has the partition, or the last one that had it.
type Owner struct {
	ID         string // "" if none was ever seen
	Since      Time
	GoneSince  Time // zero while it has the partition, or may have it
	AdvancedAt Time // when it last advanced this offset
	BusyAt     Time // when it last did so in a backlog
}

// IsPresent reports whether the partition has an owner. A rebalance does not change that until it ends.
func (o *Owner) IsPresent() bool { return o.GoneSince == 0 }

// Trouble is what has gone wrong at the current offset. Progress clears it, and so does a pause or a seek.
type Trouble struct {
	LostAt         Time  // when a lost owner was last replaced
	OwnersLost     int32 // owners that have left the group and been replaced
	WasOverdue     bool
	FollowsOverdue bool // an earlier owner was overdue at this offset
	IsQueued       bool // behind a backlog in another partition
	Alarm          health.Status
}

// CrashedRecently reports whether the partition is in a crash loop, or its consumer may be waiting to resume one.
func (t *Trouble) CrashedRecently(now Time) bool {
	return t.OwnersLost >= minCrashLoopLosses && now.Sub(t.LostAt) < MaxRestartDelay
}

// Remember adds an observation to the facts, and returns what it shows about the unread records.
func (f *Facts) Remember(seen *Observation) Reading {
	isFirst := f.Position.MovedAt == 0
	if isFirst {
		f.start(seen)
	}

	// These compare the observation with facts that are about to change.
	hasNewOwner := isFirst || cmp.Or(seen.Owner, f.Owner.ID) != f.Owner.ID
	isOwnersCommit := !hasNewOwner || seen.ByOwner
	hasMoved := !isFirst && seen.Offset != f.Position.Offset
	hasAdvanced := isOwnersCommit && seen.Offset > max(f.Position.Offset, seen.Start)
	hasReachedBaseline := seen.Offset+1 >= f.Trend.Baseline.End
	wasInBacklog := f.Records.AreOld

	f.rememberOwner(seen)
	if hasMoved || isFirst {
		f.rememberWait(seen, hasNewOwner)
		f.rememberMove(seen)
	}
	if seen.isWithheld() {
		f.rememberWithheld(seen)
	} else if hasAdvanced {
		f.Owner.AdvancedAt = f.Position.MovedAt
	}

	reading := f.rememberRecords(seen, hasMoved)
	isInBacklog := wasInBacklog || f.Records.AreOld
	if seen.Limited && f.Owner.IsPresent() {
		// The owner may be waiting for its turn, so the wait for its commit begins when the limit ends.
		f.Owner.BusyAt = seen.Scan.Now
	} else if hasAdvanced && isInBacklog {
		f.Owner.BusyAt = f.Position.MovedAt
	}
	if hasMoved && seen.Offset >= 0 && !seen.isWithheld() {
		f.rememberTrend(seen, hasReachedBaseline)
	}
	if hasMoved || seen.isWithheld() || reading.Lag == 0 {
		f.Trouble = Trouble{}
	}
	return reading
}

func (f *Facts) start(seen *Observation) {
	f.Position.Offset = -1
	if !seen.OwnerUnknown {
		f.Owner.GoneSince = seen.Scan.Now
	}
}

func (f *Facts) rememberOwner(seen *Observation) {
	now := seen.Scan.Now
	hadRecords := f.Records.StuckSince > 0 || f.Records.Next == NoOffset
	if seen.OwnersLost > 0 && hadRecords {
		f.Trouble.OwnersLost += seen.OwnersLost
		f.Trouble.LostAt = now
	}

	latest := cmp.Or(seen.Owner, seen.BriefOwner)
	switch {
	case latest == "":
	case latest != f.Owner.ID:
		f.Owner = Owner{ID: latest, Since: now}
		f.Trouble.FollowsOverdue = f.Trouble.WasOverdue
		f.Position.Wait = 0
	case !f.Owner.IsPresent():
		f.Owner.Since = now
		f.Owner.GoneSince = 0
	case !f.Trouble.WasOverdue && now.Sub(f.Owner.Since) > MaxRestartDelay:
		// This owner has lasted, so its predecessors were ordinary restarts.
		f.Trouble.OwnersLost = 0
	}

	isUnassigned := seen.Owner == "" && !seen.OwnerUnknown
	if isUnassigned && f.Owner.IsPresent() {
		f.Owner.GoneSince = now
	}
}

// rememberWait adds the wait that a commit has just ended to the usual wait.
func (f *Facts) rememberWait(seen *Observation, hasNewOwner bool) {
	wait := f.Position.Wait

	// A first commit may show that the owner did not start at the end of the log, so records were waiting all along.
	hasStartedEarlier := f.Position.Offset < 0 && seen.Offset <= f.Trend.Baseline.End
	hasKeptOwner := !hasNewOwner && f.Owner.Since > 0
	if hasStartedEarlier && hasKeptOwner && !f.Trouble.IsQueued {
		wait = seen.Scan.Now.Sub(f.Owner.Since) - seen.Scan.Interval
	}

	decayed := (f.Position.UsualWait / 2).Truncate(time.Millisecond)
	f.Position.UsualWait = max(decayed, min(wait, MaxUsualWait))
}

// rememberMove notes a new offset. The trend starts again unless the move continues ordinary consumption.
func (f *Facts) rememberMove(seen *Observation) {
	isFirstCommit := f.Position.Offset < 0
	isRewind := seen.Offset < f.Position.Offset
	endsTrouble := f.Trouble.WasOverdue || f.Trouble.Alarm != health.StatusUnknown
	switch {
	case isFirstCommit && f.Trouble.IsQueued:
		f.Trend.restart(seen, f.Trend.Direction)
	case isFirstCommit, isRewind, endsTrouble:
		f.Trend.restart(seen, Unmeasured)
	}

	f.Position.Offset = seen.Offset
	f.Position.MovedAt = max(cmp.Or(seen.CommittedAt, seen.Scan.Now), f.Position.WithheldAt)
}

// rememberWithheld restarts the clocks, because time in a pause or a seek does not count against the group.
func (f *Facts) rememberWithheld(seen *Observation) {
	now := seen.Scan.Now
	f.Position.MovedAt = now
	f.Position.WithheldAt = now
	if !f.Owner.IsPresent() {
		f.Owner.GoneSince = now
	}

	if seen.Paused {
		f.Trend.restart(seen, Unmeasured)
	} else {
		f.Trend.restart(seen, KeepingUp)
	}
}

// RememberGap notes that a scan could not observe the group. Its consumers may have been unable to commit, so the wait
// does not grow.
func (f *Facts) RememberGap(now Time) {
	if f.Owner.IsPresent() {
		f.Owner.Since = now.Add(-f.Position.Wait)
	}
}

// RememberVerdict notes what later scans need to know of the verdict on a situation.
func (f *Facts) RememberVerdict(seen *Observation, s *Situation, verdict Verdict) {
	f.Position.Wait = s.Wait
	f.Trouble.IsQueued = verdict.Rule == Queued
	f.Trouble.WasOverdue = f.Trouble.WasOverdue || verdict.IsOverdue()

	f.Trouble.Alarm = health.StatusUnknown
	if verdict.Status >= health.StatusUncommitted {
		f.Trouble.Alarm = verdict.Status
	}

	switch {
	case verdict.Status == health.StatusIdle && s.Owner == None:
		// Nothing suggests that anyone will read the next record.
		f.Trend.restart(seen, Unmeasured)
	case verdict.Rule == CaughtUp:
		f.Trend.restart(seen, KeepingUp)
	case verdict.Rule == Queued && seen.Offset >= 0:
		f.Trend.restart(seen, s.Pace)
	case verdict.Rule == Queued:
		f.Trend.Direction = s.Pace
	case verdict.Status == health.StatusUnknown, f.Trouble.Alarm != health.StatusUnknown:
		f.Trend.Direction = Unmeasured
	}
}

// IsOverdue reports whether a proven owner has let a readable record wait for unusually long.
func (v Verdict) IsOverdue() bool { return v.Rule == Overdue || v.Rule == Stalled }

// StartOf returns when a status began that the partition has reached now. An alarm dates from its cause.
func (f *Facts) StartOf(status health.Status, now Time) Time {
	switch status {
	case health.StatusUncommitted:
		return cmp.Or(f.Owner.Since, now)
	case health.StatusUnread, health.StatusStalled:
		return cmp.Or(f.Records.WaitingSince, f.Records.StuckSince, f.Owner.GoneSince, now)
	}
	return now
}
