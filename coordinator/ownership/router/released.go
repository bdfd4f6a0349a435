package router

import (
	"context"
	"errors"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// releasedAmong returns those of the groups about which Kafka must be asked before they are described or changed.
func (rt *Router) releasedAmong(ids []string) (released []string) {
	for _, id := range ids {
		if rt.loop.Machine().MayRunUpstream(id) {
			released = append(released, id)
		}
	}
	return released
}

// askAboutReleased calls then once Kafka has been asked about those of the groups that are released, or at once.
func (rt *Router) askAboutReleased(r *queue.Request, ids []string, then func(error)) {
	released := rt.releasedAmong(ids)
	if len(released) == 0 {
		then(nil)
		return
	}

	var err error
	term := rt.loop.Term()
	ask := func(ctx context.Context) { _, err = rt.mirror.AskAboutReleased(ctx, term, released) }
	rt.sessions.RunAsync(r, ask, func() { then(err) })
}

// describeReleased takes a request that describes a released group, and reports whether it has. If Kafka does not
// respond, the sidecars describe the group as they last knew it.
func (rt *Router) describeReleased(r *queue.Request) (isTaken bool) {
	key := kmsg.Key(r.Body.Key())
	if key != kmsg.DescribeGroups && key != kmsg.ConsumerGroupDescribe || rt.isQueuedBehindTimeout(r) {
		return false
	}
	released := rt.releasedAmong(api.GroupsOf(r.Body))
	if len(released) == 0 {
		return false
	}

	rt.askAboutReleased(r, released, func(err error) {
		if errors.Is(err, context.DeadlineExceeded) {
			rt.describeTimedOutAt = time.Now()
		}
		if serve := rt.routeByOwner(r); serve {
			rt.executeFor(r, r.Body, r.Done)
		}
	})
	return true
}
