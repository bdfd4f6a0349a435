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

// splitByOwner splits a request for several groups into one part for the local groups and one for each other group. It
// starts the latter concurrently, and returns the parts that the caller must submit.
func (rt *Router) splitByOwner(r *queue.Request, ids []string) (rest []*queue.Request) {
	local := slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return rt.homeOf(id) != group.Here })
	var groups [][]string
	if len(local) > 0 {
		groups = append(groups, local)
	}
	for _, id := range ids {
		if rt.homeOf(id) != group.Here {
			groups = append(groups, []string{id})
		}
	}
	parts := splitRequest(r, groups)
	remote := parts[min(len(local), 1):]
	for _, part := range remote {
		part.Client.Ordinal = 0 // only the local part is deduplicated, or this one would look like a repeat
	}
	return append(parts[:len(parts)-len(remote):len(parts)-len(remote)], rt.startConcurrently(remote)...)
}

// submitAll submits the parts of a request in order, ahead of the later requests of its session.
func (rt *Router) submitAll(parts []*queue.Request) {
	for _, part := range parts {
		rt.sessions.Submit(part)
	}
}

// startConcurrently submits up to maxConcurrentParts parts, each in a session of its own so that none waits for
// another. It returns the remaining parts.
func (rt *Router) startConcurrently(parts []*queue.Request) (rest []*queue.Request) {
	n := min(len(parts), maxConcurrentParts)
	for _, part := range parts[:n] {
		part.Client.Session = group.Session(uuid.New())
		rt.sessions.Submit(part)
	}
	return parts[n:]
}

// splitForImport splits off a part for each group that must be imported, so that a group with upstream members fails
// without affecting or waiting for the others. It returns the parts that the caller must submit.
func (rt *Router) splitForImport(r *queue.Request, all, unimported []string) (rest []*queue.Request) {
	missing := map[string]bool{}
	for _, id := range unimported {
		missing[id] = true
	}
	groups := make([][]string, 0, len(missing)+1)
	for id := range missing {
		groups = append(groups, []string{id})
	}
	if others := slices.DeleteFunc(slices.Clone(all), func(id string) bool { return missing[id] }); len(others) > 0 {
		groups = append(groups, others)
	}
	parts := splitRequest(r, groups)
	for i, part := range parts[:len(missing)] {
		if part.Client.Ordinal = 0; i >= maxConcurrentParts { // see splitByOwner
			part.WaitingSince = time.Now()
		}
	}
	return append(rt.startConcurrently(parts[:len(missing):len(missing)]), parts[len(missing):]...)
}

// splitRequest returns a part of r for each list of groups. When all parts are done, r gets their merged response.
func splitRequest(r *queue.Request, groups [][]string) (parts []*queue.Request) {
	responses, pending, failed := make([]kmsg.Response, len(groups)), len(groups), error(nil)
	bodies := api.Split(r.Body, groups)
	for i := range groups {
		part := *r
		part.Body = bodies[i]
		part.Done = func(response kmsg.Response, err error) { // always called on the event loop
			if responses[i] = response; err != nil {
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
			r.Done(whole, nil)
		}
		parts = append(parts, &part)
	}
	return parts
}
