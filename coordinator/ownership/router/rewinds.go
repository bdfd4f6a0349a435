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

// delayUntilMirrored is called before a request is executed. If losing its change could skip records, its response will
// wait until the upstream cluster has that.
func (rt *Router) delayUntilMirrored(r *queue.Request, ids ...string) {
	needsMirror := func(id string) bool { return rt.loop.Machine().NeedsMirror(rt.requestFor(r, id)) }
	if r.AwaitsMirror || !slices.ContainsFunc(ids, needsMirror) {
		return
	}
	r.AwaitsMirror = true

	done := r.Done
	r.Done = func(response kmsg.Response, err error) {
		// A deletion that fails may be the retry of one that the upstream cluster still lacks.
		isRefusedCommit := api.TraitsOf(r.Body).Commits && !api.HasError(response, 0)
		if err != nil || isRefusedCommit {
			done(response, err)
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
	rt.reportDeniedTopics(r)
	r.Done(r.Response, nil)
}
