package diagnosis

import "github.com/offset-sidecar/offset-sidecar/health"

// Rule identifies one of the [Rules].
type Rule uint8

// The rules, in the order in which they are tried.
const (
	Paused Rule = iota
	CaughtUp
	Seeking
	Transaction
	Limited
	Moved
	CrashLoop
	Queued
	Stalled
	Overdue
	Uncommitted
	Unread
	OwnerGone
	BetweenCommits
	NoEvidence
)

// Verdict is a partition's status, and the rule that has decided it.
type Verdict struct {
	Rule   Rule
	Status health.Status
}

// Judge returns the verdict of the first rule that applies.
func Judge(s *Situation) Verdict {
	rule := Paused
	for !Rules[rule].applies(s) {
		rule++
	}
	return Verdict{Rule: rule, Status: Rules[rule].status(s)}
}

// Rules are the rules for the status of a partition. [Terms] defines the words in their sentences.
var Rules = [...]struct {
	Name     string
	Sentence string
	applies  func(*Situation) bool
	status   func(*Situation) health.Status
}{
	Paused: {
		Name:     "Paused",
		Sentence: "If an operator has paused the partition, it is `paused`.",
		applies:  func(s *Situation) bool { return s.Paused },
		status:   always(health.StatusPaused),
	},

	CaughtUp: {
		Name: "Caught up",
		Sentence: "If nothing is left to read, or a reader has only the last record left, it is `moving` if it was " +
			"consumed in the last minute, and otherwise `idle`.",
		applies: func(s *Situation) bool {
			hasReadLastRecord := s.Next == LastRecord && s.hasReader()
			return s.Next == Nothing || hasReadLastRecord
		},
		status: func(s *Situation) health.Status {
			if s.ConsumedRecently {
				return health.StatusMoving
			}
			return health.StatusIdle
		},
	},

	Seeking: {
		Name:     "Seeking",
		Sentence: "If a live seek is under way, it is `moving`.",
		applies:  func(s *Situation) bool { return s.Seeking },
		status:   always(health.StatusMoving),
	},

	Transaction: {
		Name:     "Transaction",
		Sentence: "If a reader's next record has been in an open transaction for 30 s, it is `behind`.",
		applies:  func(s *Situation) bool { return s.Next == InTransaction && s.hasReader() },
		status:   always(health.StatusBehind),
	},

	Limited: {
		Name: "Limited",
		Sentence: "If the group has a rate limit and the partition a reader, it is `behind` if the group's pace is, " +
			"and otherwise `moving`.",
		applies: func(s *Situation) bool { return s.Limited && s.hasReader() },
		status:  func(s *Situation) health.Status { return max(s.Pace.status(), health.StatusMoving) },
	},

	Moved: {
		Name:     "Moved",
		Sentence: "If the offset has moved since the previous scan, it follows the trend.",
		applies:  func(s *Situation) bool { return s.Moved },
		status:   followTrend,
	},

	CrashLoop: {
		Name:     "Crash loop",
		Sentence: "If it is in a crash loop and has been stuck for 60 s, it is `stalled`.",
		applies:  func(s *Situation) bool { return s.isCrashLoop() && s.Stuck >= s.Stall },
		status:   always(health.StatusStalled),
	},

	Queued: {
		Name: "Queued",
		Sentence: "If its consumer is working through a backlog elsewhere, and no earlier owner was overdue at this " +
			"offset, it follows the group's pace.",
		applies: func(s *Situation) bool { return s.BusyElsewhere && !s.FollowsOverdue },
		status:  func(s *Situation) health.Status { return s.Pace.status() },
	},

	Stalled: {
		Name: "Stalled",
		Sentence: "If a proven owner has a readable record, and either is late with a wait of 60 s or the alarm " +
			"`stalled` stands, it is `stalled`.",
		applies: func(s *Situation) bool {
			isVeryLate := s.isLate() && s.Wait >= s.Stall
			isAlarming := isVeryLate || s.Alarm == health.StatusStalled
			return s.Owner == Proven && s.Next == Readable && isAlarming
		},
		status: always(health.StatusStalled),
	},

	Overdue: {
		Name:     "Overdue",
		Sentence: "If a proven owner has a readable record and is late, it is `not known yet`, but `explain` warns.",
		applies:  func(s *Situation) bool { return s.Owner == Proven && s.Next == Readable && s.isLate() },
		status:   always(health.StatusUnknown),
	},

	Uncommitted: {
		Name: "Uncommitted",
		Sentence: "If an unproven owner has a readable record or no offset, and either is late with a wait of 100 s " +
			"or the alarm `uncommitted` stands, it is `uncommitted`.",
		applies: func(s *Situation) bool {
			hasWork := s.Next == Readable || s.Next == NoOffset
			isVeryLate := s.isLate() && s.Wait >= s.Window
			isAlarming := isVeryLate || s.Alarm == health.StatusUncommitted
			return s.Owner == Unproven && hasWork && isAlarming
		},
		status: always(health.StatusUncommitted),
	},

	Unread: {
		Name:     "Unread",
		Sentence: "If it has had no owner for 100 s, has been stuck for 100 s and is late, it is `unread`.",
		applies:  func(s *Situation) bool { return s.Unowned >= s.Window && s.Stuck >= s.Window && s.isLate() },
		status:   always(health.StatusUnread),
	},

	OwnerGone: {
		Name:     "Owner gone",
		Sentence: "If it has no owner and an alarm stands, it keeps that status.",
		applies:  func(s *Situation) bool { return s.Owner == None && s.Alarm != health.StatusUnknown },
		status:   func(s *Situation) health.Status { return s.Alarm },
	},

	BetweenCommits: {
		Name:     "Between commits",
		Sentence: "If it has an offset, has a proven owner or no owner, and is not late, it follows the trend.",
		applies:  func(s *Situation) bool { return s.Next != NoOffset && s.Owner != Unproven && !s.isLate() },
		status:   followTrend,
	},

	NoEvidence: {
		Name:     "No evidence",
		Sentence: "Otherwise it is `not known yet`.",
		applies:  func(*Situation) bool { return true },
		status:   always(health.StatusUnknown),
	},
}

// Terms defines the words in the sentences of the [Rules].
var Terms = [...]string{
	"The *owner* is the member that is assigned the partition. It is *proven* if the partition has an offset, and " +
		"the member has advanced any offset or follows an owner that was overdue at this one.",
	"A partition is *stuck* while it has lag and its offset does not move. The *wait* is the part of that time since " +
		"the owner got the partition, and since it last worked on a backlog or under a rate limit.",
	"A partition and its owner are *late* once the wait reaches both 30 s and twice the usual wait for a commit. " +
		"Without an owner, the time stuck counts as the wait.",
	"The *usual wait* starts at 0. After a move, it is the wait that has just ended, or half its old value if greater.",
	"A *crash loop* is two or more owners lost and replaced at one offset, the last less than 100 s ago.",
	"A *reader* is an owner outside a crash loop, or any client that has just moved the offset.",
	"A record is *readable* once a scan has fetched it. The *last record* is one at the committed offset with none " +
		"after it: many applications commit that offset instead of the next.",
	"The *trend* is `behind` if the partition's backlog grows, and `moving` if not. The group's *pace* is `behind` " +
		"if it consumes under 95% of what arrives, and `moving` if not. Both are `not known yet` until measured.",
	"The *alarm* `stalled`, `unread` or `uncommitted` stands if the previous scan found that status.",
}

func (s *Situation) isLate() bool {
	if s.Owner == None {
		return s.Stuck >= s.lateAfter(s.UsualWait)
	}
	return s.Wait >= s.lateAfter(s.UsualWait)
}

func (s *Situation) isCrashLoop() bool {
	return s.OwnersLost >= minCrashLoopLosses && s.SinceLoss < s.Window
}

func (s *Situation) hasReader() bool {
	hasLastingOwner := s.Owner != None && !s.isCrashLoop()
	return hasLastingOwner || s.Moved
}

func followTrend(s *Situation) health.Status { return s.Trend.status() }

func always(status health.Status) func(*Situation) health.Status {
	return func(*Situation) health.Status { return status }
}
