package router

import (
	"context"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/offset-sidecar/offset-sidecar/phrase"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The data of a share group (KIP-932) or streams group (KIP-1071) cannot leave the brokers. Such groups are at home at the
// upstream from their first request, whatever --upstream-offsets says. As in Kafka, an id belongs to one kind of group at a time.

// relayEach relays a request about several groups, for each to its own coordinator.
func (rt *Router) relayEach(r *queue.Request) {
	ids := api.GroupsOf(r.Body)
	switch len(ids) {
	case 0:
		r.Done(r.Body.ResponseKind(), nil)
	case 1:
		rt.relayAside(r, ids[0])
	default:
		each := make([][]string, len(ids))
		for i := range ids {
			each[i] = ids[i : i+1]
		}
		rt.submitAll(rt.startConcurrently(splitRequest(r, each)))
	}
}

// relayAside relays a request that the upstream should answer wherever its group is at home.
func (rt *Router) relayAside(r *queue.Request, id string) {
	r.ForUpstream = true
	rt.relay(r, id, func(kmsg.Response) {})
}

// serveThere relays a request of a member of a share or streams group, unless the id belongs to another group here.
func (rt *Router) serveThere(r *queue.Request, as group.Reason) {
	id := api.GroupsOf(r.Body)[0]
	exists, _ := rt.state().Exists(id)
	switch home := rt.homeOf(id); {
	case home == group.Upstream || home == group.Here && !exists:
		rt.relayAside(r, id)
	case home != group.Here:
		rt.waitForMigration(r)
	case as == group.IsStreams && rt.state().Members(id) == 0 && rt.mirror.Immovable(id) == nil:
		rt.handOver(r, id, as) // an application changes its protocol, and should continue where it was
	default:
		rt.loop.TurnAway(r, kerr.GroupIDNotFound.Code, group.RejectGroupType,
			"the group.id is in use by consumers, or their sessions have not expired yet",
			"stop them and wait until the group is empty, or choose another group.id")
	}
}

// found notes that a group lives at the upstream, which has accepted a request that only it can serve. All later requests for the
// group go there.
func (rt *Router) found(now time.Time, id string, as group.Reason, response kmsg.Response) {
	if api.FirstError(response) != 0 || rt.state().Home(id) == group.Upstream && rt.state().Reason(id) == as || rt.loop.DiskIsFull(now) {
		return
	}
	rt.loop.Record(now, func() group.Effects { return rt.state().MoveFor(now, id, group.Upstream, as) })
}

// isOther says that an id belonged to a share or streams group when it was last used.
func (rt *Router) isOther(id string) bool { return rt.state().Reason(id).OnlyThere() }

// deleted forgets a group that is deleted at the upstream, if it went there by itself or has offsets in our own topic.
func (rt *Router) deleted(now time.Time, id string, response kmsg.Response) {
	left := rt.state().Reason(id) != group.Asked || rt.homeOf(id) == group.Upstream && rt.state().CommitsTo(id, group.OffsetsTopic)
	if left && (api.FirstError(response) == 0 || api.HasError(response, kerr.GroupIDNotFound.Code)) {
		rt.release(now, id)
	}
}

func (rt *Router) release(now time.Time, id string) {
	if !rt.loop.DiskIsFull(now) {
		rt.loop.Record(now, func() group.Effects { return rt.state().Release(now, id) })
	}
}

// usesAsClassic says whether a request is one that members of share and streams groups never send.
func usesAsClassic(req kmsg.Request) bool {
	commit, commits := req.(*kmsg.OffsetCommitRequest)
	return joins(req) || commits && commit.MemberID == ""
}

// askKind asks for the current kind of a share or streams group: it may have been deleted at the upstream, and its id be free.
func (rt *Router) askKind(r *queue.Request, id string) {
	var who mirror.Occupants
	var err error
	rt.sessions.RunAsync(r, func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, rt.timeout)
		defer cancel()
		who, err = mirror.OccupantsOf(ctx, rt.upstream, id, "")
	}, func() {
		switch {
		case err != nil || !who.Bars() && rt.loop.DiskIsFull(time.Now()):
			rt.loop.Fail(r, api.TimeoutCode(r.Body))
		case !who.Bars():
			rt.release(time.Now(), id)
			rt.sessions.Submit(r)
		case joins(r.Body):
			rt.bar(r, id, mirror.OtherTypeError{Occupants: who})
		default:
			rt.relay(r, id, func(kmsg.Response) {})
		}
	})
}

// bar refuses a consumer whose group is of another kind at the upstream.
func (rt *Router) bar(r *queue.Request, id string, other mirror.OtherTypeError) {
	rt.mirror.Bar(id, other)
	wayOut := "choose another group.id"
	if other.Type == mirror.ConsumerGroup {
		wayOut = "stop them first, or choose another group.id; to migrate them one at a time, see " +
			"'offset-sidecar adopt --check " + phrase.ShellQuote(id) + "'"
	}
	code := kerr.InconsistentGroupProtocol.Code
	if _, classic := r.Body.(*kmsg.JoinGroupRequest); !classic {
		code = kerr.GroupIDNotFound.Code
	}
	rt.loop.TurnAway(r, code, group.RejectGroupType, other.Error(), wayOut)
}
