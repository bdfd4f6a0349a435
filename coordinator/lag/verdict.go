package lag

import (
	"cmp"
	"time"

	"github.com/offset-sidecar/offset-sidecar/health"
)

// commitWindowSize is the number of commits remembered per partition, as in Burrow (storage.intervals).
const commitWindowSize = 10

// commitWindow holds a group's recent commits in one partition, as sampled by the scans.
type commitWindow []commitSample

type commitSample struct {
	at          int64 // Unix milliseconds
	offset, lag int64
}

// groupPartition identifies a partition as consumed by one group.
type groupPartition struct {
	group string
	TopicPartition
}

// burrowVerdict adds a partition's commit to its window, and returns Burrow's status.
func (e *evaluator) burrowVerdict(progress *partitionProgress, sample *sample) health.Verdict {
	key := groupPartition{e.group.ID, progress.name()}
	committedAt := cmp.Or(sample.seen.CommittedAt, progress.Position.MovedAt)
	window := e.commits[key].with(commitSample{int64(committedAt), sample.seen.Offset, sample.reading.Lag})
	e.next.commits[key] = window

	wasWithheld := e.timing.Now.Sub(progress.Position.WithheldAt) < e.timing.Window
	if wasWithheld || sample.seen.Limited && progress.Owner.IsPresent() {
		return health.VerdictOK
	}
	return window.verdict(sample.reading.Lag, sample.reading.Age, commitWindowSize*e.config.Every, e.now)
}

// with returns the window with the commit appended, unless it is already the last one.
func (c commitWindow) with(now commitSample) commitWindow {
	if n := len(c); n > 0 && c[n-1].at == now.at {
		return c
	}
	if len(c) == commitWindowSize {
		c = c[1:]
	}
	return append(c, now)
}

// verdict rates a consumer by Burrow's Consumer Lag Evaluation Rules. A consumer that was caught up until recently does
// not count as stopped.
func (c commitWindow) verdict(lag int64, behind, recently time.Duration, now time.Time) health.Verdict {
	if lag <= 0 || len(c) == 0 {
		return health.VerdictOK
	}

	first, last := c[0], c[len(c)-1]
	isSilent := now.UnixMilli()-last.at > last.at-first.at
	if isSilent && behind > recently {
		return health.VerdictStopped
	}

	highest := first.offset
	caughtUp := first.lag == 0
	var moved, lagShrank bool
	for i, next := range c[1:] {
		highest = max(highest, next.offset)
		caughtUp = caughtUp || next.lag == 0
		moved = moved || next.offset != c[i].offset
		lagShrank = lagShrank || next.lag < c[i].lag
	}

	switch {
	case last.offset < highest:
		return health.VerdictRewound
	case caughtUp || len(c) < commitWindowSize:
		return health.VerdictOK
	case !moved:
		return health.VerdictStalled
	case !lagShrank:
		return health.VerdictSlow
	}
	return health.VerdictOK
}
