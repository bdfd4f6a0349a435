package router

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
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

// maxImports is how many groups are taken over from the upstream at a time. Each costs some 100 KB and three requests there;
// thousands begin at once when all clients of a large application come back.
const maxImports = 64

const upstreamIsSlow = "offset imports timed out, clients of new groups will retry"

// unimported gives the groups of a request that have to be taken over first.
func (rt *Router) unimported(r *queue.Request) (ids []string) {
	defer func() { _ = recover() }() // the step will show a broken invariant
	return rt.mirror.Untaken(rt.state(), r.Body, r.Internal)
}

// Imports begins to take over the groups of a request, if necessary, and says whether it did. Later requests of its
// session wait, too.
func (rt *Router) Imports(r *queue.Request) bool {
	ids := rt.unimported(r)
	if len(ids) == 0 {
		return false
	}
	if all := api.GroupsOf(r.Body); len(all) > 1 {
		rt.submitAll(rt.splitForImport(r, all, ids))
		return true
	}
	if fetch, asks := r.Body.(*kmsg.OffsetFetchRequest); asks && !r.Internal && rt.upstream != nil && rt.state().Resting(ids[0]) > 0 { // the upstream has all the offsets
		if len(group.TopicsOf(fetch, rt.topics))+len(group.UnnamedTopics(fetch, rt.topics)) > 0 {
			rt.state().Sighted(time.Now(), ids[0])
		}
		rt.relayAside(r, ids[0])
		return true
	}
	if !r.WaitingSince.IsZero() && time.Since(r.WaitingSince) >= rt.timeout { // one of many groups that has waited for the others
		rt.loop.Fail(r, api.TimeoutCode(r.Body))
		return true
	}
	if rt.importing >= maxImports && !r.Internal {
		rt.queued.Wait(r)
		return true
	}
	rt.importing++
	goOn, id := rt.sessions.Await(r), ids[0]
	patience := rt.timeout
	if rt.state().IsAuthoritative(id) && !r.Internal {
		patience = min(patience, knownWithin)
	}
	rt.mirror.Read(rt.state(), id, r.Body, patience, func(found mirror.Committed, err error) {
		goOn(func() { rt.handleImported(r, id, &found, err) })
	})
	return true
}

// needs says whether the request waits for the group to be taken over.
func (rt *Router) needs(r *queue.Request, id string) bool {
	return slices.Contains(rt.unimported(r), id)
}

// handleImported continues with a request when the upstream has answered for its group, or has failed to.
func (rt *Router) handleImported(first *queue.Request, id string, found *mirror.Committed, err error) {
	rt.importing--
	defer rt.importMore()
	now := time.Now()
	if !first.Internal && rt.homeOf(id) >= group.Vacating { // it has moved meanwhile
		rt.sessions.Submit(first)
		return
	}
	other := mirror.OtherTypeError{}
	isOther := errors.As(err, &other)
	who := found.Occupants
	if isOther {
		who = other.Occupants
	}
	switch {
	case rt.staysUpstream(first, id, who) && !rt.loop.DiskIsFull(now):
		rt.keepUpstream(now, id)
	case (!rt.state().IsAuthoritative(id) || isOther) && !first.Internal && isAside(first, found.Type, err):
		if rt.needs(first, id) {
			first.ForUpstream = true
			rt.relay(first, id, func(kmsg.Response) {})
			return
		}
	case isOther && joins(first.Body):
		rt.bar(first, id, other)
		return
	case rt.mirror.ServesWithout(now, rt.state(), id, first.Internal, err):
	case err == nil && !rt.loop.DiskIsFull(now):
		if rt.needs(first, id) { // else another session has been faster
			rt.loop.Record(now, func() group.Effects { return rt.mirror.TakeIn(now, rt.state(), id, first.Body, found) })
		}
	default:
		reject := func(r *queue.Request) bool {
			if !rt.needs(r, id) {
				return false
			}
			if errors.Is(err, mirror.ErrOccupied) {
				rt.turnAwayHeld(r, id)
			} else {
				rt.loop.Fail(r, api.TimeoutCode(r.Body))
			}
			return true
		}
		if reject(first) {
			rt.sessions.TakeLater(reject) // they have all waited
			return
		}
	}
	rt.sessions.Submit(first)
}

// isAside says whether the upstream should answer a request for a group that nobody uses here: it only asks for the group's
// offsets, or the group is of another kind and nobody has joined it here since.
func isAside(r *queue.Request, there mirror.GroupType, err error) bool {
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

// importMore continues requests whose groups can be taken over now.
func (rt *Router) importMore() {
	for rt.queued.Len() > 0 && rt.loop.Term() != 0 && rt.importing < maxImports {
		rt.queued.Pop()
	}
}

// turnAwayHeld answers a request for a group that has other members at the upstream.
func (rt *Router) turnAwayHeld(r *queue.Request, id string) {
	why := "the group has members that bypass the sidecars and connect directly to the upstream cluster"
	wayOut := "stop them, or connect them to a sidecar"
	if rt.mirror.Standing(id).Held {
		why = "the group is claimed by other sidecars"
		wayOut = fmt.Sprintf("stop them; if they were killed, their claim expires after %v", mirror.ClaimSession)
	}
	rt.loop.TurnAway(r, api.TimeoutCode(r.Body), group.RejectUpstreamMembers, why, wayOut)
}
