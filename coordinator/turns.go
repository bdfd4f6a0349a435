package coordinator

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"
	"uuid"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Reading many groups must not delay commits, so the event loop handles a few groups per turn and does its other work
// in between. Each group is seen consistently, but the result as a whole is not a snapshot.

const (
	maxTurnTime   = 2 * time.Millisecond // time limit of one turn
	maxTurnGroups = 4000                 // groups per turn
	turnPause     = time.Millisecond     // between turns

	// A request that names many groups is served in pieces. A group's weight is its members and offsets plus
	// groupWeight. During garbage collection the loop is charged assist work and a piece takes many times longer, so
	// the following pieces shrink, down to one group.
	maxPieceWeight  = 500
	minPieceWeight  = 1
	groupWeight     = 10
	targetPieceTime = time.Millisecond
)

// runInTurns calls visit on the event loop until it returns false, and calls afterTurn off the loop after each turn. It
// reports false if the state was replaced, the loop stopped or ctx ended first.
func (c *Coordinator) runInTurns(ctx context.Context, visit func(*group.State) (more bool), afterTurn func()) bool {
	var state *group.State
	for more := true; more; {
		replaced := false
		turn := func(s *group.State) {
			if state == nil {
				state = s
			}
			if replaced = s != state; replaced {
				return
			}
			start := time.Now()
			for n := 0; more && n < maxTurnGroups && time.Since(start) < maxTurnTime; n++ {
				more = visit(s)
			}
		}
		if !c.readState(turn) || replaced || ctx.Err() != nil {
			return false
		}
		if afterTurn(); more {
			time.Sleep(turnPause)
		}
	}
	return true
}

// eachGroup calls visit for every group, using runInTurns.
func (c *Coordinator) eachGroup(ctx context.Context, visit func(s *group.State, id string), afterTurn func()) bool {
	var all *group.Walk
	return c.runInTurns(ctx, func(s *group.State) bool {
		if all == nil {
			all = s.Walk()
		}
		id, more := all.Next()
		if more {
			visit(s, id)
		}
		return more
	}, afterTurn)
}

// serveListGroups handles a ListGroups request that covers many groups or must include upstream-owned ones, and reports
// whether it took r. If the upstream does not respond, only local groups are listed. The session's later requests wait.
func (c *Coordinator) serveListGroups(r *Request) bool {
	req := r.Body.(*kmsg.ListGroupsRequest)
	askUpstream := c.upstream != nil && (c.ownership.MayHaveUpstreamGroups() || listsUpstreamOnlyTypes(req))
	if !askUpstream && c.state.Size().Groups <= maxTurnGroups {
		return false
	}
	response := req.ResponseKind().(*kmsg.ListGroupsResponse)
	collect := func(ctx context.Context) { c.collectGroups(ctx, response, req, askUpstream) }
	c.sessions.RunAsync(r, collect, func() {
		c.metrics.Add(tracing.GroupRequests, 1)
		c.confirmAndReply(time.Now(), r, group.Reply{Response: response, ReadBarrier: true})
	})
	return true
}

// collectGroups fills in a ListGroups response. It gives up if the activation ends.
func (c *Coordinator) collectGroups(activeCtx context.Context, all *kmsg.ListGroupsResponse,
	req *kmsg.ListGroupsRequest, askUpstream bool) {
	var remote *kmsg.ListGroupsResponse
	if askUpstream {
		ctx, cancel := context.WithTimeout(activeCtx, c.config.CommitTimeout)
		forwarded := *req
		response, _ := c.upstream.Request(ctx, &forwarded)
		cancel()
		remote, _ = response.(*kmsg.ListGroupsResponse)
	}
	ownedUpstream := func(id string) bool { return remote != nil && c.groupOwner(id).IsUpstream() }
	var batch []kmsg.ListGroupsResponseGroup // keeps the copying of the growing list off the loop
	afterTurn := func() {
		all.Groups = append(all.Groups, batch...)
		batch = batch[:0]
	}
	if !c.eachGroup(activeCtx, func(s *group.State, id string) {
		if g, ok := s.ListEntry(id, req); ok && !ownedUpstream(id) {
			batch = append(batch, g)
		}
	}, afterTurn) {
		return
	}
	slices.SortFunc(all.Groups, func(a, b kmsg.ListGroupsResponseGroup) int {
		return strings.Compare(a.Group, b.Group)
	})
	// A group recreated during the scan appears twice.
	all.Groups = slices.CompactFunc(all.Groups, func(a, b kmsg.ListGroupsResponseGroup) bool {
		return a.Group == b.Group
	})
	if remote == nil || len(remote.Groups) == 0 {
		return
	}
	next := 0
	c.runInTurns(activeCtx, func(s *group.State) bool {
		g := remote.Groups[next]
		existsOnlyUpstream := isUpstreamOnlyType(g.GroupType) && !s.Info(g.Group).Exists
		if existsOnlyUpstream || ownedUpstream(g.Group) {
			// Kafka before 3.8 has only classic groups, and reports no type.
			g.GroupType = cmp.Or(g.GroupType, group.ClassicType)
			batch = append(batch, g)
		}
		next++
		return next < len(remote.Groups)
	}, afterTurn)
}

// serveInPieces handles a request for many groups or much data a few groups at a time, and reports whether it took r.
// The session's later requests wait.
func (c *Coordinator) serveInPieces(r *Request) bool {
	if _, next := nextPiece(c.state, r.Body, 0, maxPieceWeight); next == 0 {
		return false
	}
	whole := r.Body.ResponseKind()
	budget := r.ResponseBudget
	start := time.Now()
	if budget == nil {
		budget = group.NewResponseBudget()
	}
	c.sessions.RunAsync(r, func(ctx context.Context) {
		limit := maxPieceWeight / 2
		for from, more := 0, true; more; more = from > 0 {
			piece := *r
			piece.ResponseBudget = budget
			piece.Client.Session = group.Session(uuid.NewV4())
			if from > 0 {
				piece.Client.Ordinal = 0 // reuse the topic metadata fetched for the first piece
			}
			if !r.Wait.Waited {
				piece.Wait.Waited, piece.Wait.Since = true, start // the client's wait covers all pieces
			}
			done := make(chan kmsg.Response, 1)
			piece.Done = func(response kmsg.Response, _ error) { done <- response }
			took := time.Duration(0)
			if !c.readState(func(s *group.State) {
				start := time.Now()
				piece.Body, from = nextPiece(s, r.Body, from, limit)
				c.handleRequest(&piece)
				took = time.Since(start)
			}) {
				return
			}
			if took > targetPieceTime {
				limit = max(limit/2, minPieceWeight)
			} else if took < targetPieceTime/4 {
				limit = min(2*limit, maxPieceWeight)
			}
			var response kmsg.Response
			select {
			case response = <-done:
			case <-ctx.Done(): // a panic may have lost the piece
			}
			if response == nil {
				return // the activation ended and requeued the request
			}
			api.Merge(whole, response)
		}
	}, func() {
		r.Done(whole, nil)
	})
	return true
}

// nextPiece returns a request for the groups from index from on, up to a total weight of limit but at least one. next
// is the index of the following group, or 0 if there is none.
func nextPiece(s *group.State, req kmsg.Request, from, limit int) (piece kmsg.Request, next int) {
	weight := 0
	return api.NextBatch(req, from, func(id string, partitions int) bool {
		if partitions < 0 {
			partitions = s.ItemCount(id)
		}
		first := weight == 0
		weight += groupWeight + partitions
		return first || weight <= limit
	})
}

// listsUpstreamOnlyTypes reports whether a request asks for share or streams groups, which the sidecars may never have
// seen.
func listsUpstreamOnlyTypes(list *kmsg.ListGroupsRequest) bool {
	return slices.ContainsFunc(list.TypesFilter, isUpstreamOnlyType)
}

func isUpstreamOnlyType(name string) bool {
	return strings.EqualFold(name, string(api.ShareGroup)) ||
		strings.EqualFold(name, string(api.StreamsGroup))
}
