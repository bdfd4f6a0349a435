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

// describeUnused relays a DescribeGroups request for a group that has not been imported. If the upstream cluster does
// not describe the group, the local coordinator responds. describeUnused reports true if it has no time or capacity to
// ask, so that the caller must execute the request.
func (rt *Router) describeUnused(r *queue.Request, id string) (serve bool) {
	timeout := probeTimeout
	if !r.Wait.Since.IsZero() { // the parts of a large request share the limit
		timeout -= time.Since(r.Wait.Since)
	}
	if timeout <= 0 || rt.relayed >= maxRelayed {
		return true
	}
	rt.relayed++
	var resp *kmsg.DescribeGroupsResponse
	rt.sessions.RunAsync(r, func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		response, err := rt.send(ctx, 0, r.Client.ID, id, r.Body, false)
		if err != nil {
			rt.logger.Debug("failed to relay request", "group", id, "err", err)
			return
		}
		resp = response.(*kmsg.DescribeGroupsResponse)
	}, func() {
		rt.relayed--
		// Only the local coordinator knows how to report a missing group if the upstream cluster lacks the version.
		if resp == nil || len(resp.Groups) == 0 || api.FirstError(resp) != 0 || resp.Groups[0].State == "Dead" {
			rt.executeFor(r, r.Body, r.Done)
			return
		}
		hidePlaceholders(resp)
		rt.loop.Confirm(time.Now(), r, group.Reply{Response: resp, ReadBarrier: true})
	})
	return false
}

// hidePlaceholders removes placeholder members, and a group without others becomes Empty. It goes by the client id
// because versions before 4 have no instance id.
func hidePlaceholders(resp *kmsg.DescribeGroupsResponse) {
	isPlaceholder := func(m kmsg.DescribeGroupsResponseGroupMember) bool { return mirror.IsPlaceholder(m.ClientID) }
	for i := range resp.Groups {
		if g := &resp.Groups[i]; slices.ContainsFunc(g.Members, isPlaceholder) {
			if g.Members = slices.DeleteFunc(g.Members, isPlaceholder); len(g.Members) == 0 {
				g.State, g.Protocol = "Empty", ""
			}
		}
	}
}
