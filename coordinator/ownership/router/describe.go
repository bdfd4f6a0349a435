package router

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// describeUnimported relays a DescribeGroups request for a group that has not been imported. If the upstream cluster
// does not describe the group, the local coordinator responds. describeUnimported reports true if it does not ask, so
// that the caller must execute the request.
func (rt *Router) describeUnimported(r *queue.Request, id string) (serve bool) {
	// A large request is served in pieces, one after another. They must not all wait for a broker that hangs.
	queuedBehindTimeout := r.Wait.Waited && r.Wait.Since.Before(rt.describeTimedOutAt)
	if queuedBehindTimeout || rt.relaysInFlight >= maxRelayed {
		return true
	}
	rt.relaysInFlight++
	var resp *kmsg.DescribeGroupsResponse
	sentAt := time.Now()
	rt.sessions.RunAsync(r, func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, probeTimeout)
		defer cancel()
		response, err := rt.send(ctx, 0, r.Client.ID, id, r.Body, false)
		if err != nil {
			rt.logger.Debug("failed to relay request", "group", id, "err", err)
			return
		}
		resp = response.(*kmsg.DescribeGroupsResponse)
	}, func() {
		rt.relaysInFlight--
		if time.Since(sentAt) >= probeTimeout {
			rt.describeTimedOutAt = time.Now()
		}
		// Only the local coordinator knows how to report a missing group if the upstream cluster lacks the version.
		if resp == nil || len(resp.Groups) == 0 || api.FirstError(resp) != 0 || resp.Groups[0].State == "Dead" {
			rt.executeFor(r, r.Body, r.Done)
			return
		}
		hidePlaceholders(resp)
		rt.CorrectHosts(HostsIn(resp))
		rt.respond(r, resp)
	})
	return false
}

// hidePlaceholders removes placeholder members, and a group without others becomes Empty. It goes by the client id
// because versions before 4 have no instance id.
func hidePlaceholders(resp *kmsg.DescribeGroupsResponse) {
	isPlaceholder := func(m kmsg.DescribeGroupsResponseGroupMember) bool {
		return strings.HasPrefix(m.ClientID, api.SidecarClientIDPrefix)
	}
	for i := range resp.Groups {
		if g := &resp.Groups[i]; slices.ContainsFunc(g.Members, isPlaceholder) {
			if g.Members = slices.DeleteFunc(g.Members, isPlaceholder); len(g.Members) == 0 {
				g.State, g.Protocol = "Empty", ""
			}
		}
	}
}
