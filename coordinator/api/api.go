package api

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Way is how the coordinator serves a request.
type Way uint8

// The ways. Each has its function in coordinator/admission.go or, from Config on, in Router.Diverts.
const (
	Step   Way = iota // a step of the groups' state; for groups that are at home at the upstream, its coordinator answers
	Pieces            // the same, but a few groups at a time
	List              // the groups here and there are put together
	Config            // of groups: their own entries, their home, or a report on them
	// Only the upstream's coordinator executes the others,
	Transaction // once the group is at home there,
	AsShare     // as a share group's,
	AsStreams   // as a streams group's,
	Relay       // or for each group as it is
)

// Traits are what kind of request it is.
type Traits struct {
	Served  Way
	Once    bool // it changes a group here: if it is sent again, its session's record keeps it from being executed twice
	Offsets bool // it changes offsets
	Commits bool // namely, it commits them
	Fetches bool // it asks for them
	Waits   bool // its answer waits for other members
	Beat    bool // members send it all the time
	// Asks is what a client wants with it, in words; "" if nobody needs to be told that it was refused.
	Asks string
}

// There says that only the upstream's coordinator executes it.
func (t Traits) There() bool { return t.Served >= Transaction }

// Fits says whether a group goes into a piece of a request that names so many of its partitions; -1: all.
type Fits func(group string, partitions int) bool

// Topic is one that a request names, by its name or its id.
type Topic struct {
	Group   string
	Name    string
	ID      [16]byte
	Highest int32 // of its partitions; -1 if none matters
}

// cursor is a place in lists within lists. Rows get and give it by value, as callbacks in their place would cost each commit a dozen
// allocations.
type cursor struct{ outer, inner int }

// row is a request's, whatever its types. Functions that a request does not need do nothing.
type row struct {
	Traits
	timeoutCode int16 // the error if it was not answered in time
	joins       func(kmsg.Request) (joins, isNew bool)
	group       func(kmsg.Request) (id string, single bool)
	groups      func(kmsg.Request) []string // unless it has a single one
	topics      func(kmsg.Request, cursor) (Topic, cursor, bool)
	shapeError  func(kmsg.Request, kmsg.Response, int16)
	codes       func(kmsg.Response, cursor) (*int16, cursor)
	split       func(kmsg.Request, [][]string) []kmsg.Request
	merge       func(whole, part kmsg.Response)
	batch       func(kmsg.Request, int, Fits) (kmsg.Request, int)
}

// entry describes a request by its own types. What it leaves out does not apply.
type entry[Q kmsg.Request, R kmsg.Response] struct {
	Traits
	timeoutCode int16
	joins       func(Q) (joins, isNew bool)           // whether it may make its client a member, and whether that is none yet
	group       func(Q) string                        // that it is about, if it has no list
	topics      func(Q, cursor) (Topic, cursor, bool) // the next that it names, until there is none
	shapeError  func(Q, R, int16)                     // gives an error response the parts that the request has
	codes       func(R, cursor) (*int16, cursor)      // the response's next error code; nil: there are no more
	merge       func(whole, part R)                   // adds the answer to a part
	list        interface {                           // of groups, if it can have several
		Groups(Q) []string
		Divide(Q, [][]string) []kmsg.Request
		Piece(Q, int, Fits) (kmsg.Request, int)
	}
	listFrom int16 // the first version with the list
}

func (e entry[Q, R]) row() *row {
	r := &row{
		Traits: e.Traits, timeoutCode: e.timeoutCode,
		joins:      func(kmsg.Request) (joins, isNew bool) { return },
		group:      func(kmsg.Request) (string, bool) { return "", false },
		groups:     func(kmsg.Request) []string { return nil },
		topics:     func(kmsg.Request, cursor) (t Topic, end cursor, more bool) { return },
		shapeError: func(kmsg.Request, kmsg.Response, int16) {},
		codes:      func(kmsg.Response, cursor) (c *int16, end cursor) { return },
		split: func(req kmsg.Request, lists [][]string) []kmsg.Request {
			return slices.Repeat([]kmsg.Request{req}, len(lists))
		},
		merge: func(kmsg.Response, kmsg.Response) {},
		batch: func(req kmsg.Request, _ int, _ Fits) (kmsg.Request, int) { return req, 0 },
	}
	if r.timeoutCode == 0 {
		r.timeoutCode = kerr.CoordinatorNotAvailable.Code
	}
	if e.joins != nil {
		r.joins = func(req kmsg.Request) (joins, isNew bool) { return e.joins(req.(Q)) }
	}
	if e.group != nil {
		r.group = func(req kmsg.Request) (string, bool) {
			return e.group(req.(Q)), e.list == nil || req.GetVersion() < e.listFrom
		}
	}
	if e.topics != nil {
		r.topics = func(req kmsg.Request, at cursor) (Topic, cursor, bool) { return e.topics(req.(Q), at) }
	}
	if e.shapeError != nil {
		r.shapeError = func(req kmsg.Request, resp kmsg.Response, code int16) { e.shapeError(req.(Q), resp.(R), code) }
	}
	if e.codes != nil {
		r.codes = func(resp kmsg.Response, at cursor) (*int16, cursor) { return e.codes(resp.(R), at) }
	}
	if e.merge != nil {
		r.merge = func(whole, part kmsg.Response) { e.merge(whole.(R), part.(R)) }
	}
	if e.list != nil {
		r.groups = func(req kmsg.Request) []string { return e.list.Groups(req.(Q)) }
		r.split = func(req kmsg.Request, lists [][]string) []kmsg.Request { return e.list.Divide(req.(Q), lists) }
		r.batch = func(req kmsg.Request, from int, fits Fits) (kmsg.Request, int) {
			return e.list.Piece(req.(Q), from, fits)
		}
	}
	return r
}

// defaultRow is the row of requests that are in no group's api.
var defaultRow = entry[kmsg.Request, kmsg.Response]{}.row()

func rowFor(key int16) *row {
	if r, found := rows[key]; found {
		return r
	}
	return defaultRow
}

// Is gives a request's traits.
func Is(req kmsg.Request) Traits { return rowFor(req.Key()).Traits }

// Answers gives the traits of a response's request.
func Answers(resp kmsg.Response) Traits {
	if resp == nil {
		return Traits{}
	}
	return rowFor(resp.Key()).Traits
}

// Joins says whether a request may make its client a member of its group, and whether the client is none yet.
func Joins(req kmsg.Request) (joins, isNew bool) { return rowFor(req.Key()).joins(req) }

// GroupsOf names the groups that a request is about, each once.
func GroupsOf(req kmsg.Request) []string {
	r := rowFor(req.Key())
	if id, single := r.group(req); single {
		return []string{id}
	}
	ids := r.groups(req)
	if len(ids) < 2 {
		return ids
	}
	return slices.Compact(slices.Sorted(slices.Values(ids)))
}

// EachUsed gives the groups whose offsets a request needs here, perhaps some twice. Requests of existing members, such as
// heartbeats, need none.
func EachUsed(req kmsg.Request, each func(id string)) {
	r := rowFor(req.Key())
	if joins, _ := r.joins(req); r.There() || !r.Offsets && !r.Fetches && !joins {
		return
	}
	if id, single := r.group(req); single {
		each(id)
		return
	}
	for _, id := range r.groups(req) {
		each(id)
	}
}

// EachTopic gives the topics that a request names; a JoinGroup has them within its subscription.
func EachTopic(req kmsg.Request, each func(Topic)) {
	r := rowFor(req.Key())
	for t, at, more := r.topics(req, cursor{}); more; t, at, more = r.topics(req, at) {
		each(t)
	}
}

// ErrorResponse answers a whole request with one error, in the shape its api and version have for that (the
// getErrorResponse of Kafka's request classes).
func ErrorResponse(req kmsg.Request, code int16) kmsg.Response {
	r, resp := rowFor(req.Key()), req.ResponseKind()
	r.shapeError(req, resp, code)
	for c, at := r.codes(resp, cursor{}); c != nil; c, at = r.codes(resp, at) {
		*c = code
	}
	return resp
}

// TimeoutCode is Kafka's error for a request whose records could not be replicated in time: COORDINATOR_NOT_AVAILABLE,
// but NOT_COORDINATOR for OffsetFetch, whose older clients mishandle the former (GroupCoordinatorService.fetchOffsets).
//
// Members of consumer, share and streams groups ask again without a pause after that; COORDINATOR_LOAD_IN_PROGRESS has them wait.
func TimeoutCode(req kmsg.Request) int16 { return rowFor(req.Key()).timeoutCode }

// EachError gives every error code of a response, 0 where there is none, until yield returns false. No response has none.
func EachError(resp kmsg.Response, yield func(code int16) bool) {
	if resp == nil {
		return
	}
	r := rowFor(resp.Key())
	for c, at := r.codes(resp, cursor{}); c != nil && yield(*c); c, at = r.codes(resp, at) {
	}
}

// FirstError is the first error code of a response, 0 if there is none.
func FirstError(resp kmsg.Response) (first int16) {
	EachError(resp, func(code int16) bool { first = code; return code == 0 })
	return first
}

// HasError says whether a response has that error anywhere.
func HasError(resp kmsg.Response, code int16) (has bool) {
	EachError(resp, func(c int16) bool { has = c == code; return !has })
	return has
}

// Divide gives the request for each list of its groups; one that cannot be divided stays as it is.
func Divide(req kmsg.Request, lists [][]string) []kmsg.Request {
	return rowFor(req.Key()).split(req, lists)
}

// Piece gives the request for its groups from one on, in the order in which it names them, as long as they fit. Next is the one after
// them, 0 if there is none.
func Piece(req kmsg.Request, from int, fits Fits) (batch kmsg.Request, next int) {
	return rowFor(req.Key()).batch(req, from, fits)
}

// Gather adds the answer to a part of a request to the answer to the whole.
func Gather(whole, part kmsg.Response) { rowFor(whole.Key()).merge(whole, part) }
