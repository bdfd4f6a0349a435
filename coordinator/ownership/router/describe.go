package router

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// describeUnimported relays a DescribeGroups request for a group that has not been imported. If the upstream cluster
// does not describe the group, the local coordinator responds. describeUnimported reports true if it does not ask, so
// that the caller must execute the request.
func (rt *Router) describeUnimported(r *queue.Request, id string) (serve bool) {
	if rt.isQueuedBehindTimeout(r) || rt.relaysInFlight >= maxRelayed {
		return true
	}

	var resp *kmsg.DescribeGroupsResponse
	e := rt.newExchange(r, id, relaying{verdict: ownership.TryUpstream})
	describe := func(ctx context.Context) {
		e.run(ctx, probeTimeout)
		if e.err != nil {
			rt.logger.Debug("failed to relay request", "group", id, "err", e.err)
			return
		}
		resp = e.response.(*kmsg.DescribeGroupsResponse)
	}

	rt.relaysInFlight++
	sentAt := time.Now()
	rt.sessions.RunAsync(r, describe, func() {
		rt.relaysInFlight--
		if time.Since(sentAt) >= probeTimeout {
			rt.describeTimedOutAt = time.Now()
		}

		// Only the local coordinator knows how to report a missing group if the upstream cluster lacks the version.
		if !describesExistingGroup(resp) {
			rt.executeFor(r, r.Body, r.Done)
			return
		}
		hidePlaceholders(resp)
		rt.CorrectHosts(HostsIn(resp))
		rt.respond(r, resp)
	})
	return false
}

// isQueuedBehindTimeout reports whether a description has timed out while a request waited. A large request is served
// in pieces, one after another. They must not all wait for a broker that hangs.
func (rt *Router) isQueuedBehindTimeout(r *queue.Request) bool {
	return r.Wait.Waited && r.Wait.Since.Before(rt.describeTimedOutAt)
}

// describesExistingGroup reports whether resp, which may be nil, has found its group. Kafka calls a missing one Dead.
func describesExistingGroup(resp *kmsg.DescribeGroupsResponse) bool {
	if resp == nil || len(resp.Groups) == 0 {
		return false
	}
	return api.FirstError(resp) == 0 && resp.Groups[0].State != "Dead"
}

// hidePlaceholders removes placeholder members, and a group without others becomes Empty. It goes by the client id
// because versions before 4 have no instance id.
func hidePlaceholders(resp *kmsg.DescribeGroupsResponse) {
	isPlaceholder := func(m kmsg.DescribeGroupsResponseGroupMember) bool {
		return strings.HasPrefix(m.ClientID, api.SidecarClientIDPrefix)
	}
	for i := range resp.Groups {
		g := &resp.Groups[i]
		if !slices.ContainsFunc(g.Members, isPlaceholder) {
			continue
		}

		g.Members = slices.DeleteFunc(g.Members, isPlaceholder)
		if len(g.Members) == 0 {
			g.State = "Empty"
			g.Protocol = ""
		}
	}
}
