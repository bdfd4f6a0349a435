package coordinator

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// noIDRefreshTimeout replaces refreshTimeout for an OffsetFetch if the upstream has no topic IDs, because that lookup
// takes three requests.
const noIDRefreshTimeout = time.Second

// errSlow means that the upstream did not respond within refreshTimeout.
var errSlow = errors.New("the upstream is slow")

// upstreamUnreachable reports whether a topic lookup failed recently. Topics are then accepted unverified instead of
// being looked up for every request, which would delay the heartbeats queued behind them.
func (c *Coordinator) upstreamUnreachable() bool {
	return !c.unreachableUntil.IsZero() && time.Now().Before(c.unreachableUntil)
}

// lookUpTopics starts a lookup of the request's unknown topics and reports whether it did. The response depends on the
// result, because Kafka rejects commits for unknown topics. The session's later requests wait.
func (c *Coordinator) lookUpTopics(r *Request) bool {
	// An OffsetFetch looks topics up even after a failure, to notice if the upstream came back as a new cluster.
	unreachable := c.upstreamUnreachable()
	topics := group.Topics(c.topics)
	if isOffsetFetch(r) {
		topics = strictTopics{Topics: topics, state: c.state, waited: r.Waited(time.Now())}
	} else if unreachable {
		return false
	}
	names, ids, onlyStale := c.state.UnknownTopics(r.Body, r.Client, topics)
	if len(names)+len(ids) == 0 {
		return false
	}
	optional := onlyStale || unreachable
	timeout := refreshTimeout
	slowUntil := &c.refreshSlowUntil
	switch {
	case api.TraitsOf(r.Body).Heartbeat:
		// librdkafka times out a KIP-848 join after one heartbeat interval, and the group polls for its topics anyway.
		// The backoff is discarded, so that a slow lookup does not make other requests skip theirs.
		optional = true
		slowUntil = new(time.Time)
	case isOffsetFetch(r) && slices.ContainsFunc(names, c.lacksID):
		timeout = noIDRefreshTimeout
		slowUntil = &c.noIDRefreshSlowUntil
	}
	if optional && time.Now().Before(*slowUntil) {
		return false
	}
	resume := c.sessions.Await(r)
	finish := func(err error) { resume(func() { c.handleRefreshed(r, err, slowUntil) }) }
	var slow *time.Timer // do not wait long for a lookup that the request can do without
	if optional {
		slow = time.AfterFunc(timeout, func() { finish(errSlow) })
	}
	c.topics.Refresh(names, ids, func(err error) {
		if slow != nil {
			slow.Stop()
		}
		go finish(err) // this callback may run on the event loop
	})
	return true
}

func isOffsetFetch(r *Request) bool { return r.Body.Key() == int16(kmsg.OffsetFetch) }

func (c *Coordinator) lacksID(topic string) bool {
	id, _, known := c.topics.Topic(topic)
	return known && id == [16]byte{}
}

// strictTopics does not treat stale metadata as fresh just because the last upstream request failed.
type strictTopics struct {
	group.Topics
	state  *group.State
	waited time.Duration // a lookup since the request arrived is fresh, however long that has waited
}

func (t strictTopics) Fresh(name string, within time.Duration) bool {
	within += t.waited
	return t.Topics.Fresh(name, within) && t.state.StaleTopics([]string{name}, time.Now().Add(-within)) == nil
}

// handleRefreshed continues with a request after its topic lookup has succeeded or failed.
func (c *Coordinator) handleRefreshed(r *Request, err error, slowUntil *time.Time) {
	switch {
	case errors.Is(err, errSlow):
		*slowUntil = time.Now().Add(lookupBackoff)
	case err != nil:
		c.unreachableUntil = time.Now().Add(lookupBackoff)
	default:
		c.unreachableUntil = time.Time{}
	}
	if c.admit(r, true) { // the group's owner or the upstream cluster may have changed
		c.step(r, err != nil)
	}
}

// refreshTopics fetches the topics' metadata from the upstream and waits for the result.
func refreshTopics(ctx context.Context, topics Topics, names []string, ids [][16]byte) error {
	refreshed := make(chan error, 1)
	topics.Refresh(names, ids, func(err error) { refreshed <- err })
	select {
	case err := <-refreshed:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
