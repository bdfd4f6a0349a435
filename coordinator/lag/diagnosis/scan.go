package diagnosis

import "time"

const (
	// MinPatience is the shortest wait for a commit that can be unusual.
	MinPatience = 30 * time.Second

	// MaxUsualWait limits the usual wait for a commit, so that an outage does not become the norm.
	MaxUsualWait = 15 * time.Minute

	// MaxRestartDelay is how long a crashed consumer may take to return. Kubernetes backs off for up to 5 minutes.
	MaxRestartDelay = 6 * time.Minute

	minBacklogAge      = 20 * time.Second
	minCrashLoopLosses = 2
)

// Thresholds are the times in the rules that depend on settings.
type Thresholds struct {
	Patience time.Duration // until a partition is late
	Stall    time.Duration // until it is stalled
	Window   time.Duration // until it is unread or uncommitted
	Recent   time.Duration // until one that is caught up is idle
}

// Defaults are the thresholds that the rules' sentences state.
var Defaults = Thresholds{Patience: MinPatience, Stall: time.Minute, Window: 100 * time.Second, Recent: time.Minute}

// lateAfter returns the wait at which a partition is late.
func (t *Thresholds) lateAfter(usualWait time.Duration) time.Duration {
	return max(t.Patience, 2*usualWait)
}

// Scan is what all observations of one scan have in common.
type Scan struct {
	Thresholds
	Now      Time
	Interval time.Duration // between scans
}

// backlogAge returns how old the records that a commit leaves unread must be to count as a backlog. Ages are only as
// exact as the interval between scans.
func (s *Scan) backlogAge() time.Duration {
	return max(minBacklogAge, 2*s.Interval)
}

// Time is a time in Unix milliseconds, which takes a third of the memory of a time.Time. Zero means never or unknown.
type Time int64

// TimeOf converts a time.Time.
func TimeOf(t time.Time) Time { return Time(t.UnixMilli()) }

// Add returns the time t+d.
func (t Time) Add(d time.Duration) Time { return t + Time(d.Milliseconds()) }

// Sub returns the duration t-earlier.
func (t Time) Sub(earlier Time) time.Duration { return time.Duration(t-earlier) * time.Millisecond }

// AsTime converts t to a time.Time, which is zero if t is.
func (t Time) AsTime() time.Time {
	if t == 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(t))
}

// Observation is what one scan sees of a group in one partition.
type Observation struct {
	Scan *Scan

	Offset      int64 // the committed offset, or -1
	CommittedAt Time
	Paused      bool
	Seeking     bool // a seek withholds the partition
	Limited     bool // the group has a rate limit

	Owner         string // the id of the member that has the partition, or ""
	OwnerUnknown  bool   // an empty Owner means nothing, as during a rebalance
	BriefOwner    string // the last member that has both gained and left the partition since the previous scan, or ""
	OwnersLost    int32  // how often an owner that had left the group has been replaced since the previous scan
	ByOwner       bool   // Owner made the commit
	ByOwnerBefore bool   // it probably did so before the first scan

	Start, End int64 // of the log
	Log        Log
	Search     *Search // as it stands, if an earlier scan has started one
}

// Log is the past of a partition's end offset.
type Log interface {
	// Age estimates the age of the record at an offset. It returns 0 if that has not been written yet.
	Age(offset int64, now Time) time.Duration
	// EndAt returns an upper bound for the end offset at a time.
	EndAt(at Time) int64
	// IsIdle reports whether nothing has been written since the previous scan.
	IsIdle() bool
}

func (o *Observation) isWithheld() bool { return o.Paused || o.Seeking }

func (o *Observation) point() Point { return Point{At: o.Scan.Now, Offset: o.Offset, End: o.End} }
