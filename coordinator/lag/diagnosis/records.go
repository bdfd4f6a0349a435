package diagnosis

import (
	"time"
)

const (
	MaxMarkerLag = 100              // a lag this small often consists only of transaction markers
	searchDelay  = 10 * time.Second // beyond the usual wait, before a log that is still growing is read
	maxSearchAge = time.Hour        // older records may be in tiered storage, and are read only for a member
)

// Records describes what the group has not read yet.
type Records struct {
	First        int64 // there is nothing to read before this offset
	StuckSince   Time  // since when the committed offset has been unchanged with lag
	WaitingSince Time  // the same, for a record that the group cannot have processed yet
	Next         NextRecord
	AreOld       bool // they were already old when the offset moved
	AreBacklog   bool // even after allowing for the usual wait
}

// NextRecord is what is known of the record that the group would read next.
type NextRecord uint8

// The values of NextRecord.
const (
	Unchecked     NextRecord = iota // there is lag, but it may consist of markers and aborted records
	Nothing                         // there is no lag
	NoOffset                        // the log has records, but the group's position is unknown
	LastRecord                      // only the record at the offset is left, and it may have been processed
	InTransaction                   // it has been in or behind an open transaction for MinPatience
	Readable
)

// Search is the search for a record that a read_committed consumer would receive after a committed offset. This package
// starts and reads it. The caller advances it between scans.
type Search struct {
	Floor    int64 // the lowest offset that counts
	Next     int64 // where the search continues, or the record's offset
	Since    Time  // the record could not be read before this time
	Found    bool
	AtOffset bool // there is a record before Floor, at the committed offset
	Drained  bool // it has read as far as it could: to the end, or to an open transaction
}

// Reading is what one observation shows about the unread records.
type Reading struct {
	Lag    int64
	Age    time.Duration // of the first of them
	Search *Search       // for the next observation, or nil if the log need not be read
	moved  bool
}

// Lag returns the lag at a committed offset, in a log that has nothing to read before first.
func Lag(offset, first, end int64) int64 { return max(0, end-max(0, offset, first)) }

// rememberRecords finds the lag and the next record. It starts the search for that record once the offset has stopped.
func (f *Facts) rememberRecords(seen *Observation, hasMoved bool) Reading {
	now, movedAt := seen.Scan.Now, f.Position.MovedAt
	floor := f.firstUnprocessed(seen)
	reading := Reading{moved: hasMoved}

	var search Search
	wasTruncated := seen.End < f.Records.First
	if seen.Search != nil && seen.Search.Floor >= floor && !hasMoved && !wasTruncated {
		reading.Search = seen.Search
		search = *seen.Search
	}

	next := max(floor, seen.Start, search.Next)
	isInTransaction := search.Drained && search.Next < seen.End
	if isInTransaction && seen.Log.Age(next, now) < MinPatience {
		// Short transactions are normal, and their records are not lag yet.
		isInTransaction = false
		next = seen.End
		search.Next = seen.End
	}

	records := Records{First: max(seen.Offset, seen.Start)}
	if !search.AtOffset || seen.Offset < seen.Start {
		records.First = max(records.First, min(search.Next, seen.End))
	}
	reading.Lag = Lag(seen.Offset, records.First, seen.End)
	reading.Age = seen.Log.Age(records.First, now)

	arrivedAt := now.Add(-seen.Log.Age(next, now))
	if next < seen.End && !isInTransaction {
		records.WaitingSince = max(movedAt, arrivedAt, search.Since)
	}
	if reading.Lag > 0 && seen.Offset >= 0 {
		records.StuckSince = max(movedAt, now.Add(-reading.Age))
		records.AreOld = movedAt.Sub(arrivedAt) >= seen.Scan.backlogAge()
		records.AreBacklog = movedAt.Sub(arrivedAt) >= seen.Scan.backlogAge()+f.Position.UsualWait
	}

	switch {
	case reading.Lag == 0:
		records.Next = Nothing
	case seen.Offset < 0:
		records.Next = NoOffset
	case isInTransaction:
		records.Next = InTransaction
	case next >= seen.End:
		records.Next = LastRecord
	case search.Found:
		records.Next = Readable
	}
	f.Records = records

	if reading.Search == nil && f.needsSearch(seen, &reading) {
		reading.Search = &Search{Floor: floor, Next: records.First}
	}
	return reading
}

// firstUnprocessed returns the first offset that the group cannot have processed yet.
func (f *Facts) firstUnprocessed(seen *Observation) int64 {
	// A consumer that starts at the end has nothing to commit until a record arrives.
	if seen.Offset < 0 {
		return f.Trend.Baseline.End
	}

	arrivedAfterCommit := seen.CommittedAt > 0 && seen.Log.EndAt(seen.CommittedAt) <= seen.Offset
	if arrivedAfterCommit && f.Owner.AdvancedAt > 0 {
		return seen.Offset
	}

	// Many applications commit the last record's offset instead of the next one.
	return seen.Offset + 1
}

// needsSearch reports whether the offset has stopped, and reading the log after it is worth the cost.
func (f *Facts) needsSearch(seen *Observation, reading *Reading) bool {
	if reading.moved || f.Records.StuckSince == 0 {
		return false
	}

	isNearEnd := reading.Lag <= MaxMarkerLag
	if isNearEnd && seen.Log.IsIdle() {
		return true
	}

	hasStopped := seen.Scan.Now.Sub(f.Records.StuckSince) >= searchDelay+f.Position.UsualWait
	isWorthReading := isNearEnd || f.Owner.ID != "" || reading.Age < maxSearchAge
	return hasStopped && isWorthReading
}
