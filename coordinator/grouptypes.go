package coordinator

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The data of a share group (KIP-932) or streams group (KIP-1071) cannot leave the brokers. Such groups are at home at the
// upstream from their first request, whatever --upstream-offsets says. As in Kafka, an id belongs to one kind of group at a time.

// RelayTo lets groups be at home at the upstream, also without a mirror. It is called before Run.
func (c *Coordinator) RelayTo(u Upstream) { c.upstream = u }

// relayEach relays a request about several groups, for each to its own coordinator.
func (c *Coordinator) relayEach(r *Request, behind []*Request) {
	ids := api.GroupsOf(r.Body)
	switch len(ids) {
	case 0:
		r.Done(r.Body.ResponseKind(), nil)
		c.resume(behind)
	case 1:
		c.relayAside(r, behind, ids[0])
	default:
		each := make([][]string, len(ids))
		for i := range ids {
			each[i] = ids[i : i+1]
		}
		c.resume(append(c.apart(divide(r, each)), behind...))
	}
}

// relayAside relays a request that the upstream should answer wherever its group is at home.
func (c *Coordinator) relayAside(r *Request, behind []*Request, id string) {
	r.Aside = true
	c.relay(r, behind, id, func(kmsg.Response) {})
}

// serveThere relays a request of a member of a share or streams group, unless the id belongs to another group here.
func (c *Coordinator) serveThere(r *Request, behind []*Request, as group.Reason) {
	id := api.GroupsOf(r.Body)[0]
	exists, _ := c.state.Exists(id)
	switch home := c.homeOf(id); {
	case home == group.Upstream || home == group.Here && !exists:
		c.relayAside(r, behind, id)
	case home != group.Here:
		c.keep(r, behind)
	case as == group.IsStreams && c.state.Members(id) == 0 && c.mirror.Immovable(id) == nil:
		c.handOver(r, behind, id, as) // an application changes its protocol, and should continue where it was
	default:
		c.turnAway(r, kerr.GroupIDNotFound.Code, group.OtherKind, "consumers use the group.id here, or their sessions have yet to end", "stop them and wait until the group is empty, or choose another")
		c.resume(behind)
	}
}

// found notes that a group lives at the upstream, which has accepted a request that only it can serve. All later requests for the
// group go there.
func (c *Coordinator) found(now time.Time, id string, as group.Reason, response kmsg.Response) {
	if api.FirstError(response) != 0 || c.state.Home(id) == group.Upstream && c.state.Reason(id) == as || c.diskIsFull(now) {
		return
	}
	c.record(now, func() group.Effects { return c.state.MoveFor(now, id, group.Upstream, as) })
}

// isOther says that an id belonged to a share or streams group when it was last used.
func (c *Coordinator) isOther(id string) bool { return c.state.Reason(id) >= group.IsShare }

// deleted forgets a group that was at home at the upstream from the start, and is deleted there.
func (c *Coordinator) deleted(now time.Time, id string, response kmsg.Response) {
	if c.state.Reason(id) != group.Asked && (api.FirstError(response) == 0 || api.HasError(response, kerr.GroupIDNotFound.Code)) {
		c.release(now, id)
	}
}

func (c *Coordinator) release(now time.Time, id string) {
	if !c.diskIsFull(now) {
		c.record(now, func() group.Effects { return c.state.Release(now, id) })
	}
}

// usesAsClassic says whether a request is one that members of share and streams groups never send.
func usesAsClassic(req kmsg.Request) bool {
	commit, commits := req.(*kmsg.OffsetCommitRequest)
	return joins(req) || commits && commit.MemberID == ""
}

// askKind asks for the current kind of a share or streams group: it may have been deleted at the upstream, and its id be free.
func (c *Coordinator) askKind(r *Request, behind []*Request, id string) {
	var who mirror.Occupants
	var err error
	c.lines.Aside(r, behind, func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, c.config.CommitTimeout)
		defer cancel()
		who, err = mirror.OccupantsOf(ctx, c.upstream, id, "")
	}, func(queue []*Request) {
		switch {
		case err != nil || !who.Bars() && c.diskIsFull(time.Now()):
			c.fail(r, api.TimeoutCode(r.Body))
		case !who.Bars():
			c.release(time.Now(), id)
			c.resume(queue)
			return
		case joins(r.Body):
			c.bar(r, id, mirror.OtherTypeError{Occupants: who})
		default:
			c.relay(r, queue[1:], id, func(kmsg.Response) {})
			return
		}
		c.resume(queue[1:])
	})
}

// listsOthers says whether a request lists share or streams groups: then groups that no sidecar has seen are listed, too.
func listsOthers(list *kmsg.ListGroupsRequest) bool {
	return slices.ContainsFunc(list.TypesFilter, isOtherType)
}

func isOtherType(name string) bool {
	return strings.EqualFold(name, string(mirror.ShareGroup)) || strings.EqualFold(name, string(mirror.StreamsGroup))
}
