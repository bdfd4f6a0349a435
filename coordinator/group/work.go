package group

import (
	"strings"
	"time"
)

// autoCommitDelay is the time after which librdkafka has committed what its application has polled (auto.commit.interval.ms, and a bit).
const autoCommitDelay = 6 * time.Second

// consumerActivity is what this activation has seen of a member's application, for reports.
type consumerActivity struct {
	commits                 int64 // requests that have committed something
	firstCommit, lastCommit time.Time
	polled                  time.Time // it joined, or committed
}

func (w *consumerActivity) committed(now time.Time) {
	if w.commits++; w.commits == 1 {
		w.firstCommit = now
	}
	w.lastCommit = now
}

func (w *consumerActivity) addTo(l *MemberLook) {
	l.Commits, l.FirstCommit, l.LastCommit, l.Polled = w.commits, w.firstCommit, w.lastCommit, w.polled
}

// exceededPollInterval says that a member leaves because its application has not polled for max.poll.interval.ms, which is its rebalance
// time-out. Without a reason from the client that is a guess: it has neither joined nor committed for about that long.
func (w *consumerActivity) exceededPollInterval(now time.Time, interval time.Duration, reason string) bool {
	if reason != "" {
		return strings.Contains(reason, "poll timeout") // AbstractCoordinator.HeartbeatThread
	}
	return now.Sub(w.polled) >= max(interval-autoCommitDelay, interval/2)
}
