package topic

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// row is an api's, whatever its types.
type row struct {
	lists  bool // a request may mean the topic without naming it
	split  func(*Topic, kmsg.Request) (ours, theirs kmsg.Request)
	answer func(*asking, kmsg.Request) kmsg.Response
	join   func(req kmsg.Request, ours, theirs kmsg.Response)
	fail   func(kmsg.Request, int16) kmsg.Response // nil unless the request reads the log
	empty  func(kmsg.Response) bool                // the same
}

// entry describes an api by the types of its request and response. Only divide and join are needed.
type entry[Q, R any] struct {
	all    func(*Q) bool                                     // the request is for all topics
	divide func(t *Topic, ours, theirs *Q) (own, others int) // leaves each of two copies its topics, and counts them
	adapt  func(ours, theirs *Q) (_, _ *Q)                   // changes the parts, of which theirs may be nil
	answer func(*asking, *Q, *R)
	join   func(req *Q, ours, theirs *R) // into theirs
	fail   func(*Q, *R, int16)           // gives each partition an error
	empty  func(*R) bool
}

func (e entry[Q, R]) row() *row {
	r := &row{lists: e.all != nil, split: e.split}
	r.answer = func(a *asking, req kmsg.Request) kmsg.Response {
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
	if e.all == nil || !e.all(whole) {
		switch own, others := e.divide(t, ours, theirs); {
		case own == 0:
			return nil, req
		case others == 0:
			theirs = nil
		}
	}
	if e.adapt != nil {
		ours, theirs = e.adapt(ours, theirs)
	}
	switch {
	case ours == nil:
		return nil, req
	case theirs == nil:
		return any(ours).(kmsg.Request), nil
	}
	return any(ours).(kmsg.Request), any(theirs).(kmsg.Request)
}

// divide is entry.divide for one list of topics.
func divide[T any](ours, theirs *[]T, is func(*T) bool) (own, others int) {
	*ours, *theirs = api.Partition(*ours, is)
	return len(*ours), len(*theirs)
}

func isResource(of kmsg.ConfigResourceType, name string) bool {
	return of == kmsg.ConfigResourceTypeTopic && name == Name
}
