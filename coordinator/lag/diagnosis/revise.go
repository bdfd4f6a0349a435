package diagnosis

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

// Revise returns a partition's status in a report, given that of the last scan. It raises no alarm of its own.
func Revise(scanned Status, news News) Status {
	return reviseForMembers(reviseForRecords(scanned, news), news.Members, news.Remaining == NoLag)
}

func reviseForRecords(scanned Status, news News) Status {
	wasWithheld := scanned == StatusPaused || news.Seeking
	hasLag := news.Remaining == RecordsRemain || news.Remaining == NothingReadable

	switch {
	case news.Paused:
		return StatusPaused
	case news.Remaining == NoLag && scanned == StatusMoving:
		return StatusMoving
	case news.Remaining == NoLag:
		return StatusIdle
	case wasWithheld && hasLag:
		return StatusMoving
	case wasWithheld:
		return StatusUnknown
	case scanned == StatusIdle && news.Remaining == RecordsRemain:
		return StatusMoving
	case scanned == StatusIdle && news.Remaining == UnknownLag:
		return StatusUnknown
	}
	return scanned
}

// reviseForMembers replaces the statuses that imply a consumer, once all have left.
func reviseForMembers(status Status, members Members, isCaughtUp bool) Status {
	switch {
	case members == MayBeRunning:
		return status
	case status == StatusStalled && members == AllLeft:
		return StatusUnread
	case status == StatusMoving && isCaughtUp:
		return StatusIdle
	case status == StatusMoving:
		return StatusUnknown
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
func ReviseGroup(scanned Status, news GroupNews) Status {
	status := scanned
	switch {
	case news.Pause == FullyPaused:
		status = StatusPaused
	case news.Pause == PartlyPaused:
		status = max(scanned, StatusPaused)
	case news.Pause == NotPaused && scanned == StatusPaused:
		status = StatusMoving
	}
	return reviseForMembers(status, news.Members, news.IsCaughtUp)
}

// ReviseAdvanced returns the status of a partition whose offset has advanced since the last scan.
func ReviseAdvanced(scanned Status) Status {
	switch scanned {
	case StatusIdle, StatusMoving:
		return StatusMoving
	case StatusBehind:
		return StatusBehind
	}
	return StatusUnknown
}
