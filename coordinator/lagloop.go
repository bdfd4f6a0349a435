package coordinator

import (
	"context"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
)

// NewLag returns a lag poller for the groups of c.
func NewLag(c *Coordinator, config lag.Config, upstream api.Upstream) *lag.Poller {
	loop := lagLoop{reportLoop{c}, hostCorrector{upstream, c}}
	return lag.NewPoller(config, loop, upstream, &c.lagResults, c.logger, c.metrics)
}

// lagLoop adapts the Coordinator to the interface that package lag needs.
type lagLoop struct {
	reportLoop
	upstream api.Upstream
}

func (l lagLoop) Active() (active bool, changed <-chan struct{}) {
	status := l.c.Status()
	return status.Active, status.Changed
}

func (l lagLoop) IsUnprotected(id string) bool { return l.c.ownership.IsUnprotected(id) }

func (l lagLoop) IsUpstream(id string) bool { return l.c.groupOwner(id).IsUpstream() }

func (l lagLoop) CommitsUpstream(id string) bool {
	return l.c.upstream != nil && l.c.groupOwner(id) == ownership.Upstream && l.c.ownerReason(id) != report.ReasonShare
}

func (l lagLoop) FetchUpstreamGroup(ctx context.Context, id string) (group.Overview, bool) {
	return report.UpstreamOverview(ctx, l.upstream, id)
}

func (l lagLoop) GroupAdded() (added <-chan struct{}) {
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
