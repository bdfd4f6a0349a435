package report

import (
	"fmt"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/health"
)

// A client whose application does not poll within max.poll.interval.ms leaves its group and rejoins on the next poll.
// The Java client sends the reason when it leaves. Others, such as librdkafka, do not, so the coordinator has to guess.

// CheckPollTimeoutGuess discards the guess that a member left because of a poll timeout, unless records have been
// waiting for at least half of its poll interval.
func CheckPollTimeoutGuess(r *group.Rebalance, lastScan *health.Groups) {
	waited := 0.0
	if scanned := lastScan.Find(r.Group); scanned != nil {
		waited = scanned.SecondsBehind()
	}
	for i := range r.Causes {
		for j := range r.Causes[i].Members {
			if m := &r.Causes[i].Members[j]; m.Reason == "" && waited < millis(m.PollInterval).Seconds()/2 {
				m.PollInterval = 0
			}
		}
	}
}

// finalRebalance returns the rebalance that emptied the group, or nil if the group has members or none is remembered.
func (r *Report) finalRebalance() *group.Rebalance {
	last := lastRebalance(r.Rebalances, r.Generation, r.ActiveSince)
	if last != nil && len(r.Members) == 0 && last.Outcome == group.Emptied && len(last.Causes) > 0 {
		return last
	}
	return nil
}

// emptyReason returns a clause that says what happened to the last member, or "" if that is unknown.
func (r *Report) emptyReason() string {
	end := r.finalRebalance()
	if end == nil {
		return ""
	}
	return ", since " + end.Causes[len(end.Causes)-1].String()
}

// expiredMember returns the name of the last member if its session expired (it was killed or hangs), and otherwise "".
func (r *Report) expiredMember() string {
	end := r.finalRebalance()
	if end == nil {
		return ""
	}
	cause := end.Causes[len(end.Causes)-1]
	if cause.Why != group.SessionExpired || len(cause.Members) == 0 {
		return ""
	}
	return cause.Members[len(cause.Members)-1].String()
}

// emptiedByPollTimeout reports whether the last member left because it did not poll in time.
func (r *Report) emptiedByPollTimeout() bool {
	end := r.finalRebalance()
	return end != nil && isPollTimeout(end.Causes[len(end.Causes)-1])
}

// hadPollTimeout reports whether any member recently failed to poll in time.
func (r *Report) hadPollTimeout() bool { return slices.ContainsFunc(r.recentCauses(), isPollTimeout) }

func isPollTimeout(c group.Cause) bool {
	return slices.ContainsFunc(c.Members, func(m group.MemberName) bool { return m.PollInterval > 0 })
}

// adviseOnPollTimeout adds advice for a member that exceeded max.poll.interval.ms. interval is 0 if unknown.
func adviseOnPollTimeout(who string, interval int32, add adviceFunc) {
	now := ""
	if interval > 0 {
		now = fmt.Sprintf(" (now %v)", millis(interval))
	}
	add("%s exceeded its max.poll.interval.ms%s and lost its partitions: lower max.poll.records, "+
		"process records faster, or raise max.poll.interval.ms", who, now)
}
