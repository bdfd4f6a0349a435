package coordinator

import (
	"context"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/health"
)

const (
	// maxUpstreamGroups limits lag polling for groups that the upstream cluster owns. Each needs its own requests, so
	// above this number none are polled.
	maxUpstreamGroups = 100

	// upstreamGroupsTimeout limits all those requests of one round.
	upstreamGroupsTimeout = 15 * time.Second
)

// NewLag returns a lag poller for the groups of c.
func NewLag(c *Coordinator, config lag.Config, upstream api.Upstream) *lag.Poller {
	source := &lagSource{c: c, upstream: hostCorrector{upstream, c}}
	return lag.NewPoller(config, source, upstream, &c.lagResults, c.logger, c.metrics)
}

// lagSource provides the Coordinator's groups to package lag.
type lagSource struct {
	c              *Coordinator
	upstream       api.Upstream
	upstreamGroups []string         // as of the last call of Each
	fetched        []group.Overview // by the last call of Fetch
}

func (l *lagSource) Active() (active bool, changed <-chan struct{}) {
	status := l.c.Status()
	return status.Active, status.Changed
}

// Fetch requests the members and offsets of the groups that the upstream cluster owns.
func (l *lagSource) Fetch(ctx context.Context) (failed []string) {
	l.fetched = nil
	if len(l.upstreamGroups) > maxUpstreamGroups {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, upstreamGroupsTimeout)
	defer cancel()
	for i, id := range l.upstreamGroups {
		if ctx.Err() != nil {
			return append(failed, l.upstreamGroups[i:]...)
		}

		overview, ok := report.UpstreamOverview(ctx, l.upstream, id)
		if !ok {
			failed = append(failed, id)
			continue
		}
		overview.IsUpstream = true
		l.fetched = append(l.fetched, overview)
	}
	return failed
}

// Each copies the local groups on the event loop, a few per turn, and visits them off the loop. It then visits the
// fetched groups.
func (l *lagSource) Each(ctx context.Context, visit func(*group.Overview)) bool {
	var turn []group.Overview
	var upstreamGroups []string
	refusals := l.c.refusals.Recent(time.Now())
	upstreamConditions := map[string]health.Conditions{}
	conditionsOf := func(id string) health.Conditions { return report.ConditionsOf(reportLoop{l.c}, refusals, id) }
	copyGroup := func(state *group.State, id string) {
		overview, exists := state.Overview(id, l.c.topics)
		if exists && !l.c.groupOwner(id).IsUpstream() {
			overview.Unprotected = l.c.ownership.IsUnprotected(id)
			overview.Departures = state.TakeDepartures(id)
			setConditions(&overview, conditionsOf(id))
			turn = append(turn, overview)
		} else if len(upstreamGroups) <= maxUpstreamGroups && l.commitsUpstream(id) {
			upstreamGroups = append(upstreamGroups, id)
			upstreamConditions[id] = conditionsOf(id)
		}
	}
	visitTurn := func() {
		for i := range turn {
			visit(&turn[i])
		}
		turn = turn[:0]
	}
	if !l.c.eachGroup(ctx, copyGroup, visitTurn) {
		return false
	}

	l.upstreamGroups = upstreamGroups
	for i := range l.fetched {
		setConditions(&l.fetched[i], upstreamConditions[l.fetched[i].ID])
		visit(&l.fetched[i])
	}
	return true
}

func setConditions(overview *group.Overview, c health.Conditions) {
	overview.IsRefused = c.Refused
	overview.IsUnmirrored = c.Unmirrored
}

// commitsUpstream reports whether the upstream cluster owns a group and keeps committed offsets for it, which share
// groups do not have.
func (l *lagSource) commitsUpstream(id string) bool {
	return l.c.upstream != nil && l.c.groupOwner(id) == ownership.Upstream && l.c.ownerReason(id) != report.ReasonShare
}

// Partitions uses the cached metadata, and refreshes it for topics that it lacks.
func (l *lagSource) Partitions(ctx context.Context, topics []string) (counts map[string]int32, err error) {
	var unknown []string
	for _, name := range topics {
		if _, _, known := l.c.topics.Topic(name); !known {
			unknown = append(unknown, name)
		}
	}
	if len(unknown) > 0 {
		err = refreshTopics(ctx, l.c.topics, unknown, nil)
	}

	counts = make(map[string]int32, len(topics))
	for _, name := range topics {
		if _, count, known := l.c.topics.Topic(name); known {
			counts[name] = count
		}
	}
	return counts, err
}

func (l *lagSource) GroupAdded() (added <-chan struct{}) {
	l.c.onLoop(func() {
		if !l.c.state.HasGroups() {
			l.c.groupAdded = make(chan struct{})
			added = l.c.groupAdded
		}
	})
	return added
}

// wakeLagPoller notifies a poller that is waiting for the first group, if there is one now.
func (c *Coordinator) wakeLagPoller() {
	if c.groupAdded != nil && c.state.HasGroups() {
		close(c.groupAdded)
		c.groupAdded = nil
	}
}
