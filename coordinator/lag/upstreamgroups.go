package lag

import (
	"context"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// maxUpstreamGroups limits lag polling for groups owned by the upstream cluster. Each needs its own requests, so above
// this number none are polled.
const maxUpstreamGroups = 100

// pollUpstreamGroups fetches the members and offsets of the upstream-owned groups that the last scan found. Kafka does
// not report commit times, so they are inferred from successive scans.
func (l *Poller) pollUpstreamGroups(ctx context.Context) (all []group.Overview) {
	if len(l.upstreamGroups) > maxUpstreamGroups {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	for _, id := range l.upstreamGroups {
		if o, ok := l.loop.FetchUpstreamGroup(ctx, id); ok {
			all = append(all, o)
		}
		if ctx.Err() != nil {
			break
		}
	}
	return all
}
