package diagnosis

import "github.com/offset-sidecar/offset-sidecar/health"

// News is what a report knows about a partition that may have changed since the last scan.
type News struct {
	Paused    bool
	Seeking   bool
	Remaining Remaining
	Members   Members
}

// Remaining is what a partition has left to read, according to its current offsets.
type Remaining uint8

// The values of Remaining.
const (
	UnknownLag Remaining = iota
	NoLag
	NothingArrived  // it has no offset, and no record is known to have arrived since the scan
	NothingReadable // it has lag, but the scan found only markers or a last record there
	RecordsRemain
)

// Members is whether a group's consumers have left.
type Members uint8

// The values of Members.
const (
	MayBeRunning Members = iota // the group has members, or uses manual assignment
	AllLeft
	BetweenCrashes // they have left, but keep returning
)

// MembersOf returns whether a group's consumers have left. A group of manually assigned consumers is always Empty, and
// has no protocol type.
func MembersOf(state, protocolType string, isCrashing bool) Members {
	switch {
	case state != "Empty" || protocolType == "":
		return MayBeRunning
	case isCrashing:
		return BetweenCrashes
	}
	return AllLeft
}

// Revise returns a partition's status in a report, given that of the last scan. It raises no alarm of its own.
func Revise(scanned health.Status, news News) health.Status {
	return reviseForMembers(reviseForRecords(scanned, news), news.Members, news.Remaining == NoLag)
}

func reviseForRecords(scanned health.Status, news News) health.Status {
	wasWithheld := scanned == health.StatusPaused || news.Seeking
	hasLag := news.Remaining == RecordsRemain || news.Remaining == NothingReadable

	switch {
	case news.Paused:
		return health.StatusPaused
	case news.Remaining == NoLag && scanned == health.StatusMoving:
		return health.StatusMoving
	case news.Remaining == NoLag:
		return health.StatusIdle
	case wasWithheld && hasLag:
		return health.StatusMoving
	case wasWithheld:
		return health.StatusUnknown
	case scanned == health.StatusIdle && news.Remaining == RecordsRemain:
		return health.StatusMoving
	case scanned == health.StatusIdle && news.Remaining == UnknownLag:
		return health.StatusUnknown
	}
	return scanned
}

// reviseForMembers replaces the statuses that imply a consumer, once all have left.
func reviseForMembers(status health.Status, members Members, isCaughtUp bool) health.Status {
	switch {
	case members == MayBeRunning:
		return status
	case status == health.StatusStalled && members == AllLeft:
		return health.StatusUnread
	case status == health.StatusMoving && isCaughtUp:
		return health.StatusIdle
	case status == health.StatusMoving:
		return health.StatusUnknown
	}
	return status
}

// GroupNews is what a list knows about a group that may have changed since the last scan.
type GroupNews struct {
	Pause      Pause
	IsCaughtUp bool
	Members    Members
}

// Pause is how much of a group is paused.
type Pause uint8

// The values of Pause.
const (
	NotPaused   Pause = iota
	MayBePaused       // some of a pause was resumed, and only a scan can tell whether any remains
	PartlyPaused
	FullyPaused
)

// ReviseGroup is like Revise for a group in a list, which does not know its partitions.
func ReviseGroup(scanned health.Status, news GroupNews) health.Status {
	status := scanned
	switch {
	case news.Pause == FullyPaused:
		status = health.StatusPaused
	case news.Pause == PartlyPaused:
		status = max(scanned, health.StatusPaused)
	case news.Pause == NotPaused && scanned == health.StatusPaused:
		status = health.StatusMoving
	}
	return reviseForMembers(status, news.Members, news.IsCaughtUp)
}

// ReviseAdvanced returns the status of a partition whose offset has advanced since the last scan.
func ReviseAdvanced(scanned health.Status) health.Status {
	switch scanned {
	case health.StatusIdle, health.StatusMoving:
		return health.StatusMoving
	case health.StatusBehind:
		return health.StatusBehind
	}
	return health.StatusUnknown
}
