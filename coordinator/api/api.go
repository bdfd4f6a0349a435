package api

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
)

// Strategy is the strategy with which the coordinator serves a request.
type Strategy uint8

// The strategies are implemented in coordinator/admission.go or, from Config on, in Router.Route.
const (
	Step    Strategy = iota // one State.Step; forwarded if the upstream cluster owns the group
	Batched                 // like Step, but in batches of groups
	List                    // merges the local and the upstream groups
	Config                  // a group's config: its overrides, its owner, or a report on it
	// The rest are executed only by the upstream coordinator.
	Transaction // relayed; for a local group, after its member is checked
	AsShare     // forwarded as a share group request
	AsStreams   // forwarded as a streams group request
	Relay       // forwarded unchanged for each group
)

// Traits are the static properties of a request type.
type Traits struct {
	Strategy      Strategy
	Deduplicated  bool // changes a local group; the session record keeps a retry from running twice
	WritesOffsets bool // commits or deletes offsets
	Commits       bool // commits offsets
	Fetches       bool // fetches offsets
	Waits         bool // the response may wait for other members
	Heartbeat     bool // is a heartbeat
	// Intent describes what the client is trying to do, as an infinitive ("to commit"), for rejection reports. If it is
	// "", errors in the request's responses are not reported.
	Intent string
}

// UpstreamOnly reports whether only the upstream coordinator executes the request.
func (t Traits) UpstreamOnly() bool { return t.Strategy >= Transaction }

// ACL is the permission that Kafka requires for a request: an operation on each kind of resource that the request or
// its response names, or zero for none. Package proxy/acl enforces it.
type ACL struct{ TransactionalID, Group, Topics kmsg.ACLOperation }

// Fits reports whether a group still fits in the current batch, given the number of its partitions that the request
// lists (-1 for all).
type Fits func(group string, partitions int) bool

// Topic is a topic that a request refers to, by name or by id.
type Topic struct {
	Group   string
	Name    string
	ID      [16]byte
	Highest int32 // the highest partition listed; -1 if partitions do not matter
}

// cursor is a position in a nested list. It is passed by value because iterating with callbacks would cost each commit
// a dozen allocations.
type cursor struct{ outer, inner int }

// row is the type-erased form of an entry. Functions that do not apply to the request are no-ops.
type row struct {
	Traits
	acl         ACL
	timeoutCode int16 // the error code if the request times out
	joins       func(kmsg.Request) (joins, isNew bool)
	group       func(kmsg.Request) (id string, single bool)
	groups      func(kmsg.Request) []string // used if the request has a list of groups
	nextTopic   func(kmsg.Request, cursor) (Topic, cursor, bool)
	fillError   func(kmsg.Request, kmsg.Response, int16)
	nextCode    func(kmsg.Response, cursor) (*int16, cursor)
	split       func(kmsg.Request, [][]string) []kmsg.Request
	filter      func(kmsg.Request, func(string) bool) kmsg.Request
	merge       func(whole, part kmsg.Response)
	nextBatch   func(kmsg.Request, int, Fits) (kmsg.Request, int)
}

// entry describes a request type Q and its response type R. Fields that do not apply are left unset.
type entry[Q kmsg.Request, R kmsg.Response] struct {
	Traits
	acl         ACL // required
	timeoutCode int16
	joins       func(Q) (joins, isNew bool)           // see Joins
	group       func(Q) string                        // the group id, if the request has no list
	nextTopic   func(Q, cursor) (Topic, cursor, bool) // the next topic, or false at the end
	fillError   func(Q, R, int16)                     // adds the request's groups and partitions to an error response
	nextCode    func(R, cursor) (*int16, cursor)      // the response's next error code, or nil at the end
	merge       func(whole, part R)                   // adds a partial response to the whole
	list        interface {                           // set if the request can list several groups
		Groups(Q) []string
		Divide(Q, [][]string) []kmsg.Request
		Filter(Q, func(string) bool) kmsg.Request
		Piece(Q, int, Fits) (kmsg.Request, int)
	}
	minListVersion int16 // the first version with the list
}

func (e entry[Q, R]) row() *row {
	r := &row{
		Traits: e.Traits, acl: e.acl, timeoutCode: e.timeoutCode,
		joins:     func(kmsg.Request) (joins, isNew bool) { return },
		group:     func(kmsg.Request) (string, bool) { return "", false },
		groups:    func(kmsg.Request) []string { return nil },
		nextTopic: func(kmsg.Request, cursor) (t Topic, end cursor, more bool) { return },
		fillError: func(kmsg.Request, kmsg.Response, int16) {},
		nextCode:  func(kmsg.Response, cursor) (c *int16, end cursor) { return },
		split: func(req kmsg.Request, lists [][]string) []kmsg.Request {
			return slices.Repeat([]kmsg.Request{req}, len(lists))
		},
		merge:     func(kmsg.Response, kmsg.Response) {},
		nextBatch: func(req kmsg.Request, _ int, _ Fits) (kmsg.Request, int) { return req, 0 },
	}
	if r.timeoutCode == 0 {
		r.timeoutCode = kerr.CoordinatorNotAvailable.Code
	}
	if e.joins != nil {
		r.joins = func(req kmsg.Request) (joins, isNew bool) { return e.joins(req.(Q)) }
	}
	if e.group != nil {
		r.group = func(req kmsg.Request) (string, bool) {
			return e.group(req.(Q)), e.list == nil || req.GetVersion() < e.minListVersion
		}
	}
	if e.nextTopic != nil {
		r.nextTopic = func(req kmsg.Request, at cursor) (Topic, cursor, bool) { return e.nextTopic(req.(Q), at) }
	}
	if e.fillError != nil {
		r.fillError = func(req kmsg.Request, resp kmsg.Response, code int16) { e.fillError(req.(Q), resp.(R), code) }
	}
	if e.nextCode != nil {
		r.nextCode = func(resp kmsg.Response, at cursor) (*int16, cursor) { return e.nextCode(resp.(R), at) }
	}
	if e.merge != nil {
		r.merge = func(whole, part kmsg.Response) { e.merge(whole.(R), part.(R)) }
	}
	if e.list != nil {
		r.groups = func(req kmsg.Request) []string { return e.list.Groups(req.(Q)) }
		r.split = func(req kmsg.Request, lists [][]string) []kmsg.Request { return e.list.Divide(req.(Q), lists) }
		r.filter = func(req kmsg.Request, keep func(string) bool) kmsg.Request { return e.list.Filter(req.(Q), keep) }
		r.nextBatch = func(req kmsg.Request, from int, fits Fits) (kmsg.Request, int) {
			return e.list.Piece(req.(Q), from, fits)
		}
	}
	return r
}

// defaultRow is the row for requests that are not group requests.
var defaultRow = entry[kmsg.Request, kmsg.Response]{}.row()

func rowFor(key int16) *row {
	if r, found := rows[key]; found {
		return r
	}
	return defaultRow
}

// TraitsOf returns the traits of a request.
func TraitsOf(req kmsg.Request) Traits { return rowFor(req.Key()).Traits }

// ACLOf returns the permission that a request requires. It is zero if the request is not a group request.
func ACLOf(req kmsg.Request) ACL { return rowFor(req.Key()).acl }

// ResponseTraits returns the traits of the request that resp responds to. resp may be nil.
func ResponseTraits(resp kmsg.Response) Traits {
	if resp == nil {
		return Traits{}
	}
	return rowFor(resp.Key()).Traits
}

// Joins reports whether a request may join its client to a group, and whether the client is a new member.
func Joins(req kmsg.Request) (joins, isNew bool) { return rowFor(req.Key()).joins(req) }

// IsIncrementalHeartbeat reports whether req is a heartbeat from a current member of a consumer, share or streams
// group. Kafka sends a new assignment only once, so resending req would hide the loss of a response from the client.
func IsIncrementalHeartbeat(req kmsg.Request) bool { return heartbeatEpoch(req) > 0 }

// IsJoinHeartbeat reports whether req is a heartbeat that joins a consumer, share or streams group.
func IsJoinHeartbeat(req kmsg.Request) bool { return heartbeatEpoch(req) == 0 }

// MemberOf returns the member id in a join, sync or heartbeat of any group type, or "" for any other request.
func MemberOf(req kmsg.Request) string {
	switch req := req.(type) {
	case *kmsg.JoinGroupRequest:
		return req.MemberID
	case *kmsg.SyncGroupRequest:
		return req.MemberID
	case *kmsg.HeartbeatRequest:
		return req.MemberID
	case *kmsg.ConsumerGroupHeartbeatRequest:
		return req.MemberID
	case *kmsg.ShareGroupHeartbeatRequest:
		return req.MemberID
	case *kmsg.StreamsGroupHeartbeatRequest:
		return req.MemberID
	}
	return ""
}

// heartbeatEpoch returns the member epoch in such a heartbeat, or -1 for any other request.
func heartbeatEpoch(req kmsg.Request) int32 {
	switch req := req.(type) {
	case *kmsg.ConsumerGroupHeartbeatRequest:
		return req.MemberEpoch
	case *kmsg.ShareGroupHeartbeatRequest:
		return req.MemberEpoch
	case *kmsg.StreamsGroupHeartbeatRequest:
		return req.MemberEpoch
	}
	return -1
}

// GroupsOf returns the distinct groups that a request refers to.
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

// SingleGroup returns the group of a request that names exactly one, perhaps repeatedly.
func SingleGroup(req kmsg.Request) (id string, ok bool) {
	r := rowFor(req.Key())
	if id, ok = r.group(req); ok {
		return id, true
	}
	if ids := r.groups(req); len(ids) > 0 && !slices.ContainsFunc(ids, func(id string) bool { return id != ids[0] }) {
		return ids[0], true
	}
	return "", false
}

// EachTopic calls each for every topic that a request refers to.
func EachTopic(req kmsg.Request, each func(Topic)) {
	r := rowFor(req.Key())
	for t, at, more := r.nextTopic(req, cursor{}); more; t, at, more = r.nextTopic(req, at) {
		each(t)
	}
}

// ErrorResponse returns a response that fails the whole request with one error code, in the form that its API and
// version require (getErrorResponse in Kafka's request classes).
func ErrorResponse(req kmsg.Request, code int16) kmsg.Response {
	r, resp := rowFor(req.Key()), req.ResponseKind()
	r.fillError(req, resp, code)
	for c, at := r.nextCode(resp, cursor{}); c != nil; c, at = r.nextCode(resp, at) {
		*c = code
	}
	return resp
}

// TimeoutCode returns the error code for a request that timed out: normally COORDINATOR_NOT_AVAILABLE, as in Kafka.
//
// Unlike Kafka: most offset fetches get COORDINATOR_LOAD_IN_PROGRESS.
//
// Members of consumer, share and streams groups would retry COORDINATOR_NOT_AVAILABLE immediately, so they get
// COORDINATOR_LOAD_IN_PROGRESS, which makes them back off. For one exception, see quirks.JoinBackoff.
func TimeoutCode(req kmsg.Request) int16 {
	if quirks.TimesOutAsLoading(req) {
		return kerr.CoordinatorLoadInProgress.Code
	}
	return rowFor(req.Key()).timeoutCode
}

// WaitCode is TimeoutCode for a request that has waited for the upstream cluster, which may take minutes.
func WaitCode(req kmsg.Request) int16 {
	if quirks.RetriesOnlyNotCoordinator(req) {
		return kerr.NotCoordinator.Code
	}
	return TimeoutCode(req)
}

// EachError calls yield for every error code in a response, including zeros, until yield returns false. resp may be
// nil.
func EachError(resp kmsg.Response, yield func(code int16) bool) {
	if resp == nil {
		return
	}
	r := rowFor(resp.Key())
	for c, at := r.nextCode(resp, cursor{}); c != nil && yield(*c); c, at = r.nextCode(resp, at) {
	}
}

// FirstError returns the first nonzero error code in a response, or 0.
func FirstError(resp kmsg.Response) (first int16) {
	EachError(resp, func(code int16) bool { first = code; return code == 0 })
	return first
}

// HasError reports whether the error code appears anywhere in the response.
func HasError(resp kmsg.Response, code int16) (has bool) {
	EachError(resp, func(c int16) bool { has = c == code; return !has })
	return has
}

// Split returns one request for each list of group ids. A request that cannot be split is repeated unchanged.
func Split(req kmsg.Request, lists [][]string) []kmsg.Request {
	return rowFor(req.Key()).split(req, lists)
}

// Filter returns a copy of a request with only the groups to keep, in request order. The request must list its groups,
// as any does that names more than one.
func Filter(req kmsg.Request, keep func(group string) bool) kmsg.Request {
	return rowFor(req.Key()).filter(req, keep)
}

// NextBatch returns a request for the groups from index from on, in request order, for as long as they fit. next is the
// index of the first remaining group, or 0 if none remain.
func NextBatch(req kmsg.Request, from int, fits Fits) (batch kmsg.Request, next int) {
	return rowFor(req.Key()).nextBatch(req, from, fits)
}

// Merge merges the response to part of a request into the response to the whole request.
func Merge(whole, part kmsg.Response) { rowFor(whole.Key()).merge(whole, part) }

// FetchedTopic is a topic in an OffsetFetch response.
type FetchedTopic struct {
	Group     string   // "" before v8, which has only the request's group
	Name      string   // "" from v10
	ID        [16]byte // zero before v10
	GroupCode int16    // the group's error code
}

// FetchedPartition is a partition in an OffsetFetch response of any version.
type FetchedPartition = kmsg.OffsetFetchResponseGroupTopicPartition

// EachFetched calls visit for every partition in a response. visit may modify the partition.
func EachFetched(resp *kmsg.OffsetFetchResponse, visit func(FetchedTopic, *FetchedPartition)) {
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			visit(FetchedTopic{Name: t.Topic, GroupCode: resp.ErrorCode}, (*FetchedPartition)(&t.Partitions[i]))
		}
	}
	for _, g := range resp.Groups {
		for _, t := range g.Topics {
			for i := range t.Partitions {
				visit(FetchedTopic{g.Group, t.Topic, t.TopicID, g.ErrorCode}, &t.Partitions[i])
			}
		}
	}
}

// NoOffsets returns the response to an OffsetFetch for groups that have no offsets.
func NoOffsets(req *kmsg.OffsetFetchRequest) *kmsg.OffsetFetchResponse {
	resp := req.ResponseKind().(*kmsg.OffsetFetchResponse)
	for _, t := range req.Topics {
		topic := kmsg.OffsetFetchResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions,
				kmsg.OffsetFetchResponseTopicPartition{Partition: p, Offset: -1, LeaderEpoch: -1, Metadata: new("")})
		}
		resp.Topics = append(resp.Topics, topic)
	}
	for _, g := range req.Groups {
		group := kmsg.OffsetFetchResponseGroup{Group: g.Group}
		for _, t := range g.Topics {
			topic := kmsg.OffsetFetchResponseGroupTopic{Topic: t.Topic, TopicID: t.TopicID}
			for _, p := range t.Partitions {
				topic.Partitions = append(topic.Partitions,
					kmsg.OffsetFetchResponseGroupTopicPartition{Partition: p, Offset: -1, LeaderEpoch: -1, Metadata: new("")})
			}
			group.Topics = append(group.Topics, topic)
		}
		resp.Groups = append(resp.Groups, group)
	}
	return resp
}

// IsGroupConfig reports whether t is Kafka's resource type GROUP.
func IsGroupConfig(t kmsg.ConfigResourceType) bool { return t == kmsg.ConfigResourceTypeGroupConfig }
