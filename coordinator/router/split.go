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

// maxScattered is how many groups of one request are taken over, or asked for at the upstream, at a time; the others follow one
// by one.
const maxScattered = 256

// split divides a request for several groups: one part for those at home here, and one for each of the others. The parts run side
// by side, and their answers are put together. It gives the rest of the request.
func (rt *Router) split(r *queue.Request, ids []string) (rest []*queue.Request) {
	here := slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return rt.homeOf(id) != group.Here })
	var groups [][]string
	if len(here) > 0 {
		groups = append(groups, here)
	}
	for _, id := range ids {
		if rt.homeOf(id) != group.Here {
			groups = append(groups, []string{id})
		}
	}
	parts := divide(r, groups)
	there := parts[min(len(here), 1):]
	for _, part := range there {
		part.Client.Ordinal = 0 // its record belongs to the part for groups here: this part would count as done
	}
	return append(parts[:len(parts)-len(there):len(parts)-len(there)], rt.apart(there)...)
}

// submitAll submits the parts of a request in order, ahead of the later requests of its session.
func (rt *Router) submitAll(parts []*queue.Request) {
	for _, part := range parts {
		rt.sessions.Submit(part)
	}
}

// apart starts parts of a request independently, so that none waits for another, and gives the excess ones.
func (rt *Router) apart(parts []*queue.Request) (rest []*queue.Request) {
	n := min(len(parts), maxScattered)
	for _, part := range parts[:n] {
		part.Client.Session = group.Session(uuid.New())
		rt.sessions.Submit(part)
	}
	return parts[n:]
}

// scatter makes a request wait separately for each group to take over: a group with members at the upstream is refused alone,
// and as soon as if it were the only one. It gives the rest of the request.
func (rt *Router) scatter(r *queue.Request, all, unimported []string) (rest []*queue.Request) {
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
	parts := divide(r, groups)
	for i, part := range parts[:len(missing)] {
		if part.Client.Ordinal = 0; i >= maxScattered { // as above
			part.WaitingSince = time.Now()
		}
	}
	return append(rt.apart(parts[:len(missing):len(missing)]), parts[len(missing):]...)
}

// divide splits a request for several groups into parts that are answered together.
func divide(r *queue.Request, groups [][]string) (parts []*queue.Request) {
	answers, left, failed := make([]kmsg.Response, len(groups)), len(groups), error(nil)
	bodies := api.Split(r.Body, groups)
	for i := range groups {
		part := *r
		part.Body = bodies[i]
		part.Done = func(response kmsg.Response, err error) { // on the loop, like all parts
			if answers[i] = response; err != nil {
				failed = err
			}
			if left--; left > 0 {
				return
			}
			if failed != nil {
				r.Done(nil, failed)
				return
			}
			whole := r.Body.ResponseKind()
			for _, answer := range answers {
				api.Merge(whole, answer)
			}
			r.Done(whole, nil)
		}
		parts = append(parts, &part)
	}
	return parts
}
