package router

import (
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// maxConcurrentParts is how many parts of one request are imported or relayed at once. The rest follow one at a time.
const maxConcurrentParts = 256

// split divides a request for several groups into one part for the local groups and one for each other group. The
// latter get sessions of their own, so that none waits for another.
func (rt *Router) split(r *queue.Request, local, others []string) {
	var groups [][]string
	if len(local) > 0 {
		groups = append(groups, local)
	}
	groups = slices.AppendSeq(groups, slices.Chunk(others, 1))
	for i, part := range splitRequest(r, groups) {
		if i > 0 || len(local) == 0 {
			part.Client.Ordinal = 0 // only the local part is deduplicated, or this one would look like a repeat
			if i < maxConcurrentParts {
				part.Client.Session = group.Session(uuid.New())
			} else {
				part.Wait.Begin(time.Now())
			}
		}
		rt.sessions.Submit(part)
	}
}

// splitRequest returns a part of r for each list of groups. When all parts are done, r gets their merged response.
func splitRequest(r *queue.Request, groups [][]string) (parts []*queue.Request) {
	responses, pending := make([]kmsg.Response, len(groups)), len(groups)
	var failed error
	bodies := api.Split(r.Body, groups)
	for i := range groups {
		part := *r
		part.Body = bodies[i]
		part.Done = func(response kmsg.Response, err error) { // always called on the event loop
			responses[i] = response
			if err != nil {
				failed = err
			}
			if pending--; pending > 0 {
				return
			}
			if failed != nil {
				r.Done(nil, failed)
				return
			}
			whole := r.Body.ResponseKind()
			for _, response := range responses {
				api.Merge(whole, response)
			}
			restoreOrder(r.Body, whole)
			r.Done(whole, nil)
		}
		parts = append(parts, &part)
	}
	return parts
}

// restoreOrder lists the groups of an OffsetFetch or DescribeGroups response as the request does, so that splitting
// the request makes no difference.
func restoreOrder(req kmsg.Request, response kmsg.Response) {
	at := map[string]int{}
	switch resp := response.(type) {
	case *kmsg.OffsetFetchResponse:
		for i, g := range req.(*kmsg.OffsetFetchRequest).Groups {
			at[g.Group] = i
		}
		byRequest := func(a, b kmsg.OffsetFetchResponseGroup) int { return at[a.Group] - at[b.Group] }
		slices.SortStableFunc(resp.Groups, byRequest)
	case *kmsg.DescribeGroupsResponse:
		for i, id := range req.(*kmsg.DescribeGroupsRequest).Groups {
			at[id] = i
		}
		byRequest := func(a, b kmsg.DescribeGroupsResponseGroup) int { return at[a.Group] - at[b.Group] }
		slices.SortStableFunc(resp.Groups, byRequest)
	}
}
