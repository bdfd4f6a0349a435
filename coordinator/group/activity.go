package group

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
)

// consumerActivity tracks a member's commits since activation. It is used only for reports.
type consumerActivity struct {
	commits                 int64 // requests that committed at least one offset
	firstCommit, lastCommit time.Time
	lastPoll                time.Time // the last join or commit
}

func (a *consumerActivity) committed(now time.Time) {
	a.commits++
	if a.commits == 1 {
		a.firstCommit = now
	}
	a.lastCommit = now
}

func (a *consumerActivity) addTo(d *MemberDescription) {
	d.Commits = a.commits
	d.FirstCommit = a.firstCommit
	d.LastCommit = a.lastCommit
	d.Polled = a.lastPoll
}

// exceededPollInterval reports whether a member is leaving because its application exceeded max.poll.interval.ms, which
// is its rebalance timeout. If the client sent no reason, this is inferred from its not having joined or committed for
// about that long.
func (a *consumerActivity) exceededPollInterval(now time.Time, interval time.Duration, reason string) bool {
	if reason != "" {
		return quirks.IsPollTimeout(reason)
	}
	return now.Sub(a.lastPoll) >= max(interval-quirks.AutoCommitDelay, interval/2)
}

// ConnectedMember is what a sidecar has seen of a current or former group member whose connection is still open.
type ConnectedMember struct {
	ID         string
	Consumer   uint64    // the same for all member ids that one consumer has had
	PolledAt   time.Time // its last join or commit
	Committed  bool      // it has committed offsets
	AdvancedAt time.Time // when one of them was last higher than the one before, or zero
	// DoubtfulAfter is set if the member may have stopped on purpose. It has hung only if records were waiting by then.
	DoubtfulAfter time.Time
	Finished      bool // if it is no longer in the group, it has left in order or rejoined with another id
	Closed        bool // it has left, with a reason that shows that its application meant to
}
