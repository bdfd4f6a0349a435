package coordinator

import (
	"errors"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Before the first request that uses a group here is executed, the group's offsets at the upstream are taken over
// (group.State.Import). Until then its requests are held, then refused with an error that clients retry: after "no offset" they
// would skip or repeat all records read before.
//
// A request for the group's offsets is no use of it: the upstream answers, and the group stays where it was. Otherwise a look
// through a sidecar would keep out the group's consumers that bypass it.

// knownWithin is the time after which the upstream counts as silent if there are offsets here.
const knownWithin = time.Second

const upstreamIsSlow = "requests of groups that are new here are refused, and clients retry them: the upstream is too slow to return their committed offsets"

// unimported gives the groups of a request that have to be taken over first.
func (c *Coordinator) unimported(r *Request) (ids []string) {
	_ = c.guard(func() { ids = c.mirror.Untaken(c.state, r.Body, r.Own) }) // the step will show a fault
	return ids
}

// importFor begins to take over the groups of a request, if necessary, and says whether it did. Later requests of its
// session wait, too.
func (c *Coordinator) importFor(r *Request, behind []*Request) bool {
	ids := c.unimported(r)
	if len(ids) == 0 {
		return false
	}
	if all := api.GroupsOf(r.Body); len(all) > 1 {
		c.resume(append(c.scatter(r, all, ids), behind...))
		return true
	}
	if fetch, asks := r.Body.(*kmsg.OffsetFetchRequest); asks && !r.Own && c.upstream != nil && c.state.Resting(ids[0]) > 0 { // the upstream has all the offsets
		if len(group.TopicsOf(fetch, c.topics))+len(group.UnnamedTopics(fetch, c.topics)) > 0 {
			c.state.Sighted(time.Now(), ids[0])
		}
		c.relayAside(r, behind, ids[0])
		return true
	}
	if !r.Kept.IsZero() && time.Since(r.Kept) >= c.config.CommitTimeout { // one of many groups that has waited for the others
		c.fail(r, api.TimeoutCode(r.Body))
		c.resume(behind)
		return true
	}
	if c.importing >= maxImports && !r.Own {
		c.queued.Wait(r, behind)
		return true
	}
	c.importing++
	goOn, id := c.lines.Await(r, behind), ids[0]
	patience := c.config.CommitTimeout
	if exists, givenBack := c.state.Exists(id); exists && !givenBack && !r.Own {
		patience = min(patience, knownWithin)
	}
	c.mirror.Read(c.state, id, r.Body, patience, func(found mirror.Committed, err error) {
		goOn(func(queue []*Request) { c.handleImported(queue, id, &found, err) })
	})
	return true
}

// needs says whether the request waits for the group to be taken over.
func (c *Coordinator) needs(r *Request, id string) bool { return slices.Contains(c.unimported(r), id) }

// handleImported continues with requests when the upstream has answered for the group of the first, or has failed to.
func (c *Coordinator) handleImported(queue []*Request, id string, found *mirror.Committed, err error) {
	c.importing--
	defer c.importMore()
	now, first := time.Now(), queue[0]
	if !first.Own && c.homeOf(id) >= group.Vacating { // it has moved meanwhile
		c.resume(queue)
		return
	}
	exists, givenBack := c.state.Exists(id)
	other := mirror.OtherTypeError{}
	isOther := errors.As(err, &other)
	switch {
	case (!exists || givenBack || isOther) && !first.Own && isAside(first, found.Type, err):
		if c.needs(first, id) {
			first.Aside = true
			c.relay(first, queue[1:], id, func(kmsg.Response) {})
			return
		}
	case isOther && joins(first.Body):
		c.bar(first, id, other)
		queue = queue[1:]
	case c.mirror.ServesWithout(now, c.state, id, first.Own, err):
	case err == nil && !c.diskIsFull(now):
		if c.needs(first, id) { // else another session has been faster
			c.record(now, func() group.Effects { return c.mirror.TakeIn(now, c.state, id, first.Body, found) })
		}
	default:
		for len(queue) > 0 { // they have all waited
			r := queue[0]
			if !c.needs(r, id) {
				break
			}
			if errors.Is(err, mirror.ErrOccupied) {
				c.turnAwayHeld(r, id)
			} else {
				c.fail(r, api.TimeoutCode(r.Body))
			}
			queue = queue[1:]
		}
	}
	c.resume(queue)
}

// isAside says whether the upstream should answer a request for a group that nobody uses here: it only asks for the group's
// offsets, or the group is of another kind and nobody has joined it here since.
func isAside(r *Request, there mirror.GroupType, err error) bool {
	if err != nil {
		return !joins(r.Body) && errors.As(err, new(mirror.OtherTypeError))
	}
	_, asks := r.Body.(*kmsg.OffsetFetchRequest)
	return asks || there == mirror.ConsumerGroup && !joins(r.Body)
}

func joins(req kmsg.Request) bool {
	does, _ := api.Joins(req)
	return does
}
