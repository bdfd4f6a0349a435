package group

import (
	"strings"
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
	if a.commits++; a.commits == 1 {
		a.firstCommit = now
	}
	a.lastCommit = now
}

func (a *consumerActivity) addTo(d *MemberDescription) {
	d.Commits, d.FirstCommit, d.LastCommit, d.Polled = a.commits, a.firstCommit, a.lastCommit, a.lastPoll
}

// exceededPollInterval reports whether a member is leaving because its application exceeded max.poll.interval.ms, which
// is its rebalance timeout. If the client sent no reason, this is inferred from its not having joined or committed for
// about that long.
func (a *consumerActivity) exceededPollInterval(now time.Time, interval time.Duration, reason string) bool {
	if reason != "" {
		return strings.Contains(reason, "poll timeout") // AbstractCoordinator.HeartbeatThread
	}
	return now.Sub(a.lastPoll) >= max(interval-quirks.AutoCommitDelay, interval/2)
}
