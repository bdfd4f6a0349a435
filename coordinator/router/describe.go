package router

import (
	"context"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// describeUnused describes a group that the sidecars have not used as the upstream cluster does, without placeholders.
// If that fails, the coordinator responds as for any unknown group.
func (rt *Router) describeUnused(r *queue.Request, id string) (serve bool) {
	if rt.relayed >= maxRelayed {
		return true
	}
	rt.relayed++
	var resp kmsg.Response
	var err error
	rt.sessions.RunAsync(r, func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, probeTimeout)
		defer cancel()
		resp, err = rt.send(ctx, 0, r.Client.ID, id, r.Body, false)
	}, func() {
		rt.relayed--
		if err != nil || api.FirstError(resp) != 0 {
			rt.executeFor(r, r.Body, r.Done)
			return
		}
		hidePlaceholders(resp.(*kmsg.DescribeGroupsResponse))
		rt.loop.Confirm(time.Now(), r, group.Reply{Response: resp, ReadBarrier: true})
	})
	return false
}

func hidePlaceholders(resp *kmsg.DescribeGroupsResponse) {
	for i := range resp.Groups {
		if g := &resp.Groups[i]; slices.ContainsFunc(g.Members, mirror.IsPlaceholder) {
			if g.Members = slices.DeleteFunc(g.Members, mirror.IsPlaceholder); len(g.Members) == 0 {
				g.State, g.Protocol = "Empty", ""
			}
		}
	}
}
