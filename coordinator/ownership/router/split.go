package router

import (
	"slices"
	"time"
	"uuid"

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
		isLocalPart := i == 0 && len(local) > 0
		if isLocalPart {
			rt.sessions.Submit(part)
			continue
		}

		// Only the local part is deduplicated. With the same ordinal, this one would look like a repeat of it.
		part.Client.Ordinal = 0
		if i < maxConcurrentParts {
			part.Client.Session = group.Session(uuid.NewV4())
		} else {
			// It queues in the client's session. Its wait starts now, so that the timeouts of the parts do not add up.
			part.Wait.Begin(time.Now())
		}
		rt.sessions.Submit(part)
	}
}

// splitRequest returns a part of r for each list of groups. When all parts are done, r gets their merged response.
func splitRequest(r *queue.Request, groups [][]string) (parts []*queue.Request) {
	merger := &responseMerger{request: r, responses: make([]kmsg.Response, len(groups)), pending: len(groups)}
	bodies := api.Split(r.Body, groups)
	for i := range groups {
		part := *r
		part.Body = bodies[i]
		part.Done = func(response kmsg.Response, err error) { merger.finishPart(i, response, err) }
		parts = append(parts, &part)
	}
	return parts
}

// responseMerger collects the responses to the parts of a request. It needs no lock: parts finish on the event loop.
type responseMerger struct {
	request   *queue.Request
	responses []kmsg.Response // by part
	pending   int             // parts that have not finished
	err       error           // of the last part that failed
}

// finishPart records the outcome of a part. After the last one it responds, or fails the request if any part has
// failed.
func (m *responseMerger) finishPart(part int, response kmsg.Response, err error) {
	m.responses[part] = response
	if err != nil {
		m.err = err
	}
	m.pending--
	if m.pending > 0 {
		return
	}

	if m.err != nil {
		m.request.Done(nil, m.err)
		return
	}
	whole := m.request.Body.ResponseKind()
	for _, response := range m.responses {
		api.Merge(whole, response)
	}
	restoreOrder(m.request.Body, whole)
	m.request.Done(whole, nil)
}

// restoreOrder lists the groups of an OffsetFetch or DescribeGroups response as the request does, so that splitting
// the request makes no difference.
func restoreOrder(req kmsg.Request, response kmsg.Response) {
	position := map[string]int{}
	switch resp := response.(type) {
	case *kmsg.OffsetFetchResponse:
		for i, g := range req.(*kmsg.OffsetFetchRequest).Groups {
			position[g.Group] = i
		}
		byRequest := func(a, b kmsg.OffsetFetchResponseGroup) int { return position[a.Group] - position[b.Group] }
		slices.SortStableFunc(resp.Groups, byRequest)
	case *kmsg.DescribeGroupsResponse:
		for i, id := range req.(*kmsg.DescribeGroupsRequest).Groups {
			position[id] = i
		}
		byRequest := func(a, b kmsg.DescribeGroupsResponseGroup) int { return position[a.Group] - position[b.Group] }
		slices.SortStableFunc(resp.Groups, byRequest)
	}
}
