package coordinator

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Looks at many groups do not delay commits: the loop handles a few groups at a time, with its own work in between. Each group is
// seen whole, at one moment; all of them together are not.

const (
	turnTime   = 2 * time.Millisecond // the loop handles groups for this long in one go,
	turnGroups = 4000                 // at most this many,
	turnPause  = time.Millisecond     // and then has this much time for itself

	// Of the groups that a request names, a piece is answered in one go. Each group weighs its members and offsets, and a bit more.
	// While Go's collector works, it takes its share from whoever needs memory, here the loop, and a piece takes many times as long:
	// then the next ones are smaller, down to one group.
	pieceMost   = 500
	pieceLeast  = 1
	groupWeight = 10
	pieceTime   = time.Millisecond
)

// inTurns lets the loop call look until that says that there is no more, and calls rest in between, which shares nothing with the
// loop. It gives up, and says so, if the state is replaced before the end.
func (c *Coordinator) inTurns(ctx context.Context, look func(*group.State) (more bool), rest func()) bool {
	var state *group.State
	for more := true; more; {
		broken := false
		turn := func(s *group.State) {
			if state == nil {
				state = s
			}
			if broken = s != state; broken {
				return
			}
			began := time.Now()
			err := c.guard(func() {
				for n := 0; more && n < turnGroups && time.Since(began) < turnTime; n++ {
					more = look(s)
				}
			})
			if broken = err != nil; broken {
				c.breakDown(err)
			}
		}
		if !c.look(turn) || broken || ctx.Err() != nil {
			return false
		}
		if rest(); more {
			time.Sleep(turnPause)
		}
	}
	return true
}

// eachGroup is inTurns for all groups.
func (c *Coordinator) eachGroup(ctx context.Context, look func(s *group.State, id string), rest func()) bool {
	var all *group.Walk
	return c.inTurns(ctx, func(s *group.State) bool {
		if all == nil {
			all = s.Walk()
		}
		id, more := all.Next()
		if more {
			look(s, id)
		}
		return more
	}, rest)
}

// list answers a ListGroups for many groups, or also with the upstream's groups that are at home there, and says whether it does.
// While the upstream does not answer, it lists ours alone. Later requests of the session wait.
func (c *Coordinator) list(r *Request, behind []*Request) bool {
	req := r.Body.(*kmsg.ListGroupsRequest)
	there := c.upstream != nil && (c.moves() || listsOthers(req))
	if !there && c.state.Groups() <= turnGroups {
		return false
	}
	response := req.ResponseKind().(*kmsg.ListGroupsResponse)
	c.lines.Aside(r, behind, func(ctx context.Context) { c.listInto(ctx, response, req, there) }, func(queue []*Request) {
		c.metrics.Add(tracing.Steps, 1)
		c.confirm(time.Now(), r, group.Reply{Response: response, Fence: true})
		c.resume(queue[1:])
	})
	return true
}

// listInto gives up if the activation ends.
func (c *Coordinator) listInto(relaying context.Context, all *kmsg.ListGroupsResponse, req *kmsg.ListGroupsRequest, there bool) {
	var theirs *kmsg.ListGroupsResponse
	if there {
		ctx, cancel := context.WithTimeout(relaying, c.config.CommitTimeout)
		asked := *req
		response, _ := c.upstream.Request(ctx, &asked)
		cancel()
		theirs, _ = response.(*kmsg.ListGroupsResponse)
	}
	left := func(id string) bool { return theirs != nil && c.homeOf(id) >= group.Vacating }
	var some []kmsg.ListGroupsResponseGroup // the whole list is copied as it grows
	rest := func() { all.Groups, some = append(all.Groups, some...), some[:0] }
	if !c.eachGroup(relaying, func(s *group.State, id string) {
		if g, ok := s.Listed(id, req); ok && !left(id) {
			some = append(some, g)
		}
	}, rest) {
		return
	}
	slices.SortFunc(all.Groups, func(a, b kmsg.ListGroupsResponseGroup) int { return strings.Compare(a.Group, b.Group) })
	all.Groups = slices.CompactFunc(all.Groups, func(a, b kmsg.ListGroupsResponseGroup) bool { return a.Group == b.Group }) // recreated meanwhile
	if theirs == nil || len(theirs.Groups) == 0 {
		return
	}
	next := 0
	c.inTurns(relaying, func(s *group.State) bool {
		g := theirs.Groups[next]
		if exists, _ := s.Exists(g.Group); left(g.Group) || isOtherType(g.GroupType) && !exists {
			g.GroupType = cmp.Or(g.GroupType, group.ClassicType) // Kafka before 3.8 has no other type
			some = append(some, g)
		}
		next++
		return next < len(theirs.Groups)
	}, rest)
}

// inPieces answers a request for many groups, or much data, a few groups at a time, and says whether it does. Later requests of
// the session wait.
func (c *Coordinator) inPieces(r *Request, behind []*Request) bool {
	if _, next := portion(c.state, r.Body, 0, pieceMost); next == 0 {
		return false
	}
	whole, room, began := r.Body.ResponseKind(), r.Room, time.Now()
	if room == nil {
		room = group.NewRoom()
	}
	c.lines.Aside(r, behind, func(context.Context) {
		most := pieceMost / 2
		for from, more := 0, true; more; more = from > 0 {
			piece := *r
			piece.Room = room
			piece.Client.Session = group.Session(uuid.New())
			if from > 0 {
				piece.Client.Ordinal = 0 // the topics learnt for the first piece will do
			}
			if r.Kept.IsZero() {
				piece.Kept = began // its client waits for all of them
			}
			answer := make(chan kmsg.Response, 1)
			piece.Done = func(response kmsg.Response, _ error) { answer <- response }
			took := time.Duration(0)
			if !c.look(func(s *group.State) {
				began := time.Now()
				piece.Body, from = portion(s, r.Body, from, most)
				c.handleRequest(&piece)
				took = time.Since(began)
			}) {
				return
			}
			if took > pieceTime {
				most = max(most/2, pieceLeast)
			} else if took < pieceTime/4 {
				most = min(2*most, pieceMost)
			}
			response := <-answer
			if response == nil {
				return // the activation is over, and has given the request back
			}
			api.Gather(whole, response)
		}
	}, func(queue []*Request) {
		r.Done(whole, nil)
		c.resume(queue[1:])
	})
	return true
}

// portion gives a request for its groups from one on that weigh no more than most, at least one, and the next; 0: there is none.
func portion(s *group.State, req kmsg.Request, from, most int) (piece kmsg.Request, next int) {
	weight := 0
	return api.Piece(req, from, func(id string, partitions int) bool {
		if partitions < 0 {
			partitions = s.Weight(id)
		}
		first := weight == 0
		weight += groupWeight + partitions
		return first || weight <= most
	})
}

// listsOthers says whether a request lists share or streams groups: then groups that no sidecar has seen are listed, too.
func listsOthers(list *kmsg.ListGroupsRequest) bool {
	return slices.ContainsFunc(list.TypesFilter, isOtherType)
}

func isOtherType(name string) bool {
	return strings.EqualFold(name, string(mirror.ShareGroup)) || strings.EqualFold(name, string(mirror.StreamsGroup))
}
