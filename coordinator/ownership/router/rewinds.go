package router

import (
	"slices"
	"time"
	"uuid"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// delayIfRewind is called before a request is executed. If it may rewind or delete offsets, its response will wait
// until the upstream cluster has the change.
func (rt *Router) delayIfRewind(r *queue.Request, ids ...string) {
	mayRewind := func(id string) bool { return rt.loop.Machine().MayRewind(rt.requestFor(r, id)) }
	if r.AwaitsMirror || !slices.ContainsFunc(ids, mayRewind) {
		return
	}
	r.AwaitsMirror = true

	done := r.Done
	r.Done = func(response kmsg.Response, err error) {
		if err != nil {
			done(nil, err)
			return
		}

		// The client's session may be waiting with a later request by now. Parking also defers the first check, because
		// the coordinator is in the middle of sending responses.
		executed := *r
		executed.Client.Session = group.Session(uuid.NewV4())
		executed.Response = response
		executed.Done = done
		rt.sessions.Park(&executed, "", time.Now())
	}
}

// respondIfMirrored is Route for a request that has been executed.
func (rt *Router) respondIfMirrored(r *queue.Request) {
	for _, id := range api.GroupsOf(r.Body) {
		var decision ownership.Decision
		active := rt.updateFor(r, func(now time.Time, m *ownership.Machine) {
			decision = m.AwaitMirror(now, rt.requestFor(r, id))
		})
		if !active {
			return
		}
		if decision.Verdict != ownership.Serve {
			rt.carryOut(r, id, decision)
			return
		}
	}
	r.Done(r.Response, nil)
}
