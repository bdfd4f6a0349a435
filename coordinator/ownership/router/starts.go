package router

import (
	"context"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
)

const (
	// topicLookupTimeout is how long a hanging broker may delay a command whose partitions all have an offset.
	topicLookupTimeout = 2 * time.Second
	// startsTimeout is how long it may delay any other.
	startsTimeout = 7 * time.Second
)

// planStarts calls then with the starts that a command should bring. The plan is nil if the group can get none.
func (rt *Router) planStarts(r *queue.Request, id string, cmd *group.Command, then func(*group.StartPlan)) {
	if isLocal := rt.loop.Machine().Owner(id) == (ownership.Owner{}); !isLocal || rt.upstream == nil {
		then(nil)
		return
	}

	// The lookups must not use up a short pause or limit.
	timeout := startsTimeout
	if !cmd.Until.IsZero() {
		timeout = min(timeout, time.Until(cmd.Until)/2)
	}
	deadline := time.Now().Add(timeout)

	// The command must cover the partitions that have just been added. After a failure, the known ones have to do.
	_, subscribed := rt.state().GroupTopics(id)
	lookUpTopics := func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, min(topicLookupTimeout, timeout/2))
		defer cancel()
		_ = rt.mirror.RefreshTopics(ctx, subscribed)
	}

	rt.sessions.RunAsync(r, lookUpTopics, func() { rt.readStarts(r, id, cmd, deadline, then) })
}

// readStarts is the rest of planStarts, once the topics are known.
func (rt *Router) readStarts(r *queue.Request, id string, cmd *group.Command, deadline time.Time, then func(*group.StartPlan)) {
	partitions := rt.state().NeedingStarts(id, cmd)
	if len(partitions) == 0 {
		then(&group.StartPlan{})
		return
	}

	var logs map[group.Partition]group.OffsetRange
	beginnings := rt.state().Beginnings(time.Now(), id, rt.config.Topics)
	readLogs := func(ctx context.Context) {
		ctx, cancel := context.WithDeadline(ctx, deadline)
		defer cancel()
		logs = lag.ReadLogs(ctx, rt.upstream, partitions)

		// A consumer may have begun so recently that its sidecar has yet to report that.
		isUnknown := func(m group.MissingStart) bool { return m.Why == group.BeginningIsUnknown }
		if slices.ContainsFunc(beginnings.PlanStarts(partitions, logs).Missing, isUnknown) {
			sleep.For(ctx, 2*group.BeginningReportDelay)
		}
	}

	rt.sessions.RunAsync(r, readLogs, func() {
		// A partition may have got its first commit meanwhile, and its sidecar then stops reporting the beginning.
		latest := rt.state().Beginnings(time.Now(), id, rt.config.Topics)
		then(latest.PlanStarts(rt.state().NeedingStarts(id, cmd), logs))
	})
}
