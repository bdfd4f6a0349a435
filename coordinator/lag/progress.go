package lag

import (
	"cmp"
	"math"
	"time"

	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// MinStallWindow is the minimum time without progress before a commit is overdue.
const MinStallWindow = 30 * time.Second

const (
	minBacklog   = 20 * time.Second // a commit that leaves older records unread shows a backlog
	maxCommitGap = 15 * time.Minute // longest commit gap remembered, so that an outage does not become the norm
	maxTrendSpan = time.Hour        // a lagging group that has not lost ground in this time is keeping up
)

// timing holds the time of a scan and the thresholds of the rules. All times in this file are in milliseconds.
type timing struct {
	now, every int64
	stall      int64 // until a partition is stalled
	window     int64 // until it is unread or uncommitted
	backlog    int64
}

func (c *Config) timing(now time.Time) timing {
	window := max(MinStallWindow, commitWindowSize*c.Every)
	return timing{now: now.UnixMilli(), every: c.Every.Milliseconds(), window: window.Milliseconds(),
		stall: min(window, cmp.Or(c.MaxStall, window)).Milliseconds(), backlog: max(minBacklog, 2*c.Every).Milliseconds()}
}

// observation is what one scan sees of a group in one partition.
type observation struct {
	log         *partitionLog
	offset      int64  // committed offset, or -1
	committedAt int64  // time of that commit, or 0 if unknown
	owner       string // id of the member that has the partition, if that is known
	byOwner     bool   // that member made the commit
	inherited   bool   // it probably did so before this sidecar became active
	ownerLost   bool   // the previous owner is no longer a member
	rebalancing bool   // or the members are not consumers, so an empty owner means nothing
	paused      bool
	seeking     bool // see Seeking

	// These are set by partitionProgress.observe.
	moved, caughtUp bool // the offset has changed; it has reached the baseline's end
	lag, lagAge     int64
}

// partitionProgress is the state that one scan keeps about a partition for the next.
type partitionProgress struct {
	topic        string
	partition    int32
	status       tracing.Status
	cause        Cause
	assigned     bool
	lostOwners   uint8  // members that had it while records were unread at this offset, and have disappeared
	wasOverdue   bool   // at this offset
	repeated     bool   // that was so under an earlier owner
	owner        string // id of the last member that had it
	ownedSince   int64
	assignedAt   int64 // the last time at which it may have had a member
	statusSince  int64
	offset       int64
	movedAt      int64 // when the offset was first committed
	advancedAt   int64 // when the owner last advanced it, or 0
	busyAt       int64 // when it last did so in a backlog
	withheldAt   int64 // when the partition was last paused or seeking
	firstUnread  int64 // there is nothing to read before this offset
	stuckSince   int64 // since when the offset has been unchanged with lag, or 0
	waitingSince int64 // the same, for a record that the group cannot have processed yet
	waited       int64 // how much of that time counts against the owner
	commitGap    int64 // recent values of waited when the offset moved, as a decaying maximum
	backlog      int64 // how old that record was at movedAt
	baseline     position
	tail         *tail // belongs to the poller
}

// position is the committed offset and log end offset at one time.
type position struct{ at, offset, end int64 }

// observe records an observation. c has only its name if the partition is new.
func (c *partitionProgress) observe(s *observation, t timing) {
	first, current := c.movedAt == 0, position{t.now, s.offset, s.log.end}
	if first {
		c.offset, c.baseline, c.assigned, c.assignedAt = -1, current, s.rebalancing, t.now
	}
	sameOwner := !first && (s.owner == "" || s.owner == c.owner)
	c.trackOwner(s, t)
	advanced := s.offset > max(c.offset, s.log.start) && (sameOwner || s.byOwner)
	if s.moved = !first && s.offset != c.offset; s.moved || first {
		if c.offset < 0 && s.offset <= c.baseline.end && sameOwner && c.ownedSince > 0 && c.cause != Queued {
			c.waited = t.now - t.every - c.ownedSince // it did not start at the end, so records were waiting all along
		}
		c.commitGap = max(c.commitGap/2, min(c.waited, maxCommitGap.Milliseconds()))
		s.caughtUp = s.offset+1 >= c.baseline.end
		if c.cause == Queued && c.offset < 0 {
			c.baseline = current
		} else if c.offset < 0 || s.offset < c.offset || c.wasOverdue || c.status > tracing.StatusBehind {
			c.baseline, c.status = current, tracing.StatusUnknown
		}
		c.offset, c.movedAt, c.tail = s.offset, max(cmp.Or(s.committedAt, t.now), c.withheldAt), nil
	}
	withheld, backlog := s.paused || s.seeking, c.backlog
	if withheld { // that time does not count against the group
		c.movedAt, c.withheldAt, c.assignedAt, c.baseline = t.now, t.now, t.now, current
	} else if advanced {
		c.advancedAt = c.movedAt
	}
	c.measure(s, t)
	if advanced && max(backlog, c.backlog) >= t.backlog {
		c.busyAt = c.movedAt
	}
	if s.moved || withheld || s.lag == 0 {
		c.lostOwners, c.wasOverdue, c.repeated = 0, false, false
	}
}

// trackOwner follows the members that have a partition. A restarted consumer may take its predecessor's place without a
// rebalance, so nothing else records that.
func (c *partitionProgress) trackOwner(s *observation, t timing) {
	if c.assigned {
		c.assignedAt = t.now
	} else if s.owner != "" {
		c.ownedSince = t.now
	}
	c.assigned = s.owner != "" || s.rebalancing && c.assigned
	switch {
	case s.owner == "":
	case s.owner != c.owner:
		if s.ownerLost && c.stuckSince > 0 {
			c.lostOwners = min(c.lostOwners, math.MaxUint8-1) + 1
		}
		c.owner, c.ownedSince, c.repeated, c.advancedAt, c.busyAt, c.waited = s.owner, t.now, c.wasOverdue, 0, 0, 0
	case !c.wasOverdue && t.now-c.ownedSince > maxRestartDelay.Milliseconds():
		c.lostOwners = 0 // those were ordinary restarts
	}
}

// member is the progress of one member in all its partitions.
type member struct {
	advancedAt, busyAt int64
	commitGap          int64 // of the partition that it advanced last
}

// addMembers adds the progress of the partitions' owners to members. Consumers with manual assignment have the id "".
func addMembers(members map[string]member, all []partitionProgress) {
	for i := range all {
		c := &all[i]
		m := members[c.owner]
		if m.busyAt = max(m.busyAt, c.busyAt); c.advancedAt > m.advancedAt {
			m.advancedAt, m.commitGap = c.advancedAt, c.commitGap
		}
		members[c.owner] = m
	}
}

// judge sets the status after an observation. m is the owner, and rates are the group's, or nil.
func (c *partitionProgress) judge(s *observation, m member, rates *tracing.Rates, t timing) {
	if c.waited = 0; c.waitingSince > 0 && (c.assigned || c.owner == "") {
		c.waited = t.now - max(c.waitingSince, c.ownedSince, m.busyAt)
	}
	status := c.nextStatus(s, m, rates, t)
	if c.wasOverdue = c.wasOverdue || c.cause == Overdue; status == c.status {
		return
	}
	if c.status, c.statusSince = status, t.now; status == tracing.StatusUncommitted {
		c.statusSince = cmp.Or(c.ownedSince, t.now)
	} else if status > tracing.StatusUncommitted {
		c.statusSince = cmp.Or(c.waitingSince, c.stuckSince, c.assignedAt)
	}
}

// nextStatus has the rules for all partitions. It also updates the cause and the baseline.
func (c *partitionProgress) nextStatus(s *observation, m member, rates *tracing.Rates, t timing) tracing.Status {
	current, usual := position{t.now, s.offset, s.log.end}, c.usualWait(m)
	crashLoop := c.lostOwners >= minCrashLoopLosses && t.now-c.ownedSince < t.window
	ownerIsBusy := t.now-m.busyAt < max(MinStallWindow.Milliseconds(), usual, t.every) && (c.assigned || c.owner == "")
	hasReader := c.assigned && !crashLoop || s.moved
	switch {
	case s.paused:
		return tracing.StatusPaused
	case s.lag == 0, c.cause == LastRecord && hasReader:
		recently := t.now - rateScans*t.every
		if c.baseline = current; c.advancedAt > recently || s.offset > s.log.ends.endAt(recently) {
			return tracing.StatusMoving
		}
		return tracing.StatusIdle
	case s.seeking:
		return tracing.StatusMoving
	case c.cause == OpenTransaction && hasReader:
		return tracing.StatusBehind
	case s.moved && s.offset >= 0:
		return c.trend(current, s.caughtUp, t)
	case crashLoop && c.assigned && t.now-c.stuckSince >= t.stall:
		return tracing.StatusStalled
	case ownerIsBusy && m.busyAt-max(c.movedAt, t.now-s.lagAge) >= t.backlog/2 && !c.repeated:
		if c.cause = Queued; s.offset >= 0 {
			c.baseline = current
		}
		return statusAt(rates)
	case c.assigned:
		return c.assignedStatus(s.offset >= 0 && (m.advancedAt > 0 || s.inherited || c.repeated), usual, t)
	case min(t.now-c.assignedAt, s.lagAge) >= t.window && t.now-c.movedAt >= max(t.window, usual):
		return tracing.StatusUnread
	case c.status > tracing.StatusBehind, c.isConsuming() && t.now-c.stuckSince < max(t.window/3, usual):
		return c.status // its member may come back
	}
	return tracing.StatusUnknown
}

// assignedStatus returns the status of a partition that has lag and a member, and has not moved. Only a member that is
// known to commit its progress can stall.
func (c *partitionProgress) assignedStatus(commits bool, usual int64, t timing) tracing.Status {
	late, readable := c.waited >= max(MinStallWindow.Milliseconds(), usual), c.cause == Waiting || c.offset < 0
	switch {
	case commits && readable && (late || c.status == tracing.StatusStalled):
		if c.cause = Overdue; c.waited >= t.stall || c.status == tracing.StatusStalled {
			return tracing.StatusStalled
		}
	case !commits && readable && (late && c.waited >= t.window || c.status == tracing.StatusUncommitted):
		return tracing.StatusUncommitted
	case late || !commits:
	case c.isConsuming() || c.status == tracing.StatusIdle:
		return max(c.status, tracing.StatusMoving)
	}
	return tracing.StatusUnknown
}

// usualWait returns the longest wait for a commit that is not unusual for this partition and its owner.
func (c *partitionProgress) usualWait(owner member) int64 {
	return 2 * max(c.commitGap, owner.commitGap)
}

func (c *partitionProgress) isConsuming() bool {
	return c.status == tracing.StatusMoving || c.status == tracing.StatusBehind
}

// hasBacklog reports whether the last commit left more unread than arrives between two commits.
func (c *partitionProgress) hasBacklog(t timing) bool { return c.backlog >= t.backlog+c.commitGap }

// statusAt returns the status of a group with a backlog.
func statusAt(rates *tracing.Rates) tracing.Status {
	switch {
	case rates == nil:
		return tracing.StatusUnknown
	case rates.Consumed < 0.95*rates.Produced: // a smaller difference may come from the timing of commits
		return tracing.StatusBehind
	}
	return tracing.StatusMoving
}

// trend returns whether a group whose offset is moving keeps up or falls behind. The status only changes once the
// difference exceeds what is written between two commits or two scans.
func (c *partitionProgress) trend(current position, caughtUp bool, t timing) tracing.Status {
	took := current.at - c.baseline.at
	written, read := current.end-c.baseline.end, current.offset-c.baseline.offset
	tolerance := written * (c.commitGap + t.window/commitWindowSize) / max(1, took)
	level := max(written-read, read-written) <= tolerance && took < maxTrendSpan.Milliseconds()
	switch {
	case !c.hasBacklog(t) && (caughtUp || c.isConsuming() || c.status == tracing.StatusIdle):
	case took < MinStallWindow.Milliseconds() || level:
		if c.isConsuming() {
			return c.status
		} else if took < t.window {
			return tracing.StatusUnknown
		}
		return tracing.StatusMoving
	case written-read > tolerance:
		c.baseline = current
		return tracing.StatusBehind
	}
	c.baseline = current
	return tracing.StatusMoving
}
