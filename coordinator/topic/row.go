package topic

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// row is the type-erased form of an entry.
type row struct {
	canListAll bool // a request can include the topic without naming it
	split      func(*Topic, kmsg.Request) (ours, theirs kmsg.Request)
	answer     func(*call, kmsg.Request) kmsg.Response
	join       func(req kmsg.Request, ours, theirs kmsg.Response)
	fail       func(kmsg.Request, int16) kmsg.Response // nil unless the request reads the log
	empty      func(kmsg.Response) bool                // likewise
}

// entry describes how to handle one API with request type Q and response type R. Only divide and join are required.
type entry[Q, R any] struct {
	listsAll func(*Q) bool                                     // reports whether the request is for all topics
	divide   func(t *Topic, ours, theirs *Q) (own, others int) // filters two copies of the request; counts topics
	adjust   func(ours, theirs *Q) (_, _ *Q)                   // adjusts the two parts; theirs may be nil
	answer   func(*call, *Q, *R)
	join     func(req *Q, ours, theirs *R) // merges ours into theirs
	fail     func(*Q, *R, int16)           // sets an error code on every partition
	empty    func(*R) bool
}

func (e entry[Q, R]) row() *row {
	r := &row{canListAll: e.listsAll != nil, split: e.split}
	r.answer = func(a *call, req kmsg.Request) kmsg.Response {
		resp := req.ResponseKind()
		if e.answer != nil {
			e.answer(a, any(req).(*Q), any(resp).(*R))
		}
		return resp
	}
	r.join = func(req kmsg.Request, ours, theirs kmsg.Response) {
		e.join(any(req).(*Q), any(ours).(*R), any(theirs).(*R))
	}
	if e.fail != nil {
		r.empty = func(resp kmsg.Response) bool { return e.empty(any(resp).(*R)) }
		r.fail = func(req kmsg.Request, code int16) kmsg.Response {
			resp := req.ResponseKind()
			e.fail(any(req).(*Q), any(resp).(*R), code)
			return resp
		}
	}
	return r
}

func (e entry[Q, R]) split(t *Topic, req kmsg.Request) (_, _ kmsg.Request) {
	whole := any(req).(*Q)
	ours, theirs := new(*whole), new(*whole)
	if e.listsAll == nil || !e.listsAll(whole) {
		switch own, others := e.divide(t, ours, theirs); {
		case own == 0:
			return nil, req
		case others == 0:
			theirs = nil
		}
	}
	if e.adjust != nil {
		ours, theirs = e.adjust(ours, theirs)
	}
	switch {
	case ours == nil:
		return nil, req
	case theirs == nil:
		return any(ours).(kmsg.Request), nil
	}
	return any(ours).(kmsg.Request), any(theirs).(kmsg.Request)
}

// divide implements entry.divide for a request with a single list of topics.
func divide[T any](ours, theirs *[]T, match func(*T) bool) (own, others int) {
	*ours, *theirs = api.Partition(*ours, match)
	return len(*ours), len(*theirs)
}

func isResource(typ kmsg.ConfigResourceType, name string) bool {
	return typ == kmsg.ConfigResourceTypeTopic && name == Name
}
