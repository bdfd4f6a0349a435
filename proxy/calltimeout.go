package proxy

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// defaultRequestTimeout is the timeout of group requests that are neither writes nor part of a rebalance.
const defaultRequestTimeout = 20 * time.Second

// maxRebalanceTimeout caps how long a client's rebalance timeout can keep a request queued.
const maxRebalanceTimeout = 10 * time.Minute

// callTimeout specifies when a call gets Kafka's timeout error.
type callTimeout struct {
	limit time.Duration

	// onlyWhileQueued exempts the time at a coordinator, which may park a join or sync for the whole rebalance.
	onlyWhileQueued bool

	// deadline changes only if onlyWhileQueued is set, and is then guarded by session.mu.
	deadline time.Time
}

// fixedTimeout returns a timeout that starts now and always runs.
func fixedTimeout(limit time.Duration) callTimeout {
	return callTimeout{limit: limit, deadline: time.Now().Add(limit)}
}

// queueTimeout returns a timeout that limits each wait for an active coordinator.
func queueTimeout(limit time.Duration) callTimeout {
	return callTimeout{limit: limit, deadline: time.Now().Add(limit), onlyWhileQueued: true}
}

// onRequeue restarts a timeout that did not run at the coordinator. The caller holds session.mu.
func (t *callTimeout) onRequeue() {
	if t.onlyWhileQueued {
		t.deadline = time.Now().Add(t.limit)
	}
}

// deadlineAtCoordinator returns the deadline that applies in flight, or zero if none does. It needs no lock.
func (t *callTimeout) deadlineAtCoordinator() time.Time {
	if t.onlyWhileQueued {
		return time.Time{}
	}
	return t.deadline
}

// remaining returns the time that a peer is given for the call. It needs no lock.
func (t *callTimeout) remaining() time.Duration {
	if t.onlyWhileQueued {
		return t.limit
	}
	return max(0, time.Until(t.deadline))
}

// timeoutFor returns the timeout of a request that arrives now.
func (s *session) timeoutFor(req kmsg.Request) callTimeout {
	switch req.(type) {
	case *kmsg.JoinGroupRequest:
		return queueTimeout(s.rebalanceTimeout)
	case *kmsg.SyncGroupRequest:
		return queueTimeout(max(s.rebalanceTimeout, defaultRequestTimeout))
	}

	if traits := api.TraitsOf(req); traits.Deduplicated || traits.WritesOffsets {
		return fixedTimeout(s.proxy.config.CommitTimeout)
	}
	return fixedTimeout(defaultRequestTimeout)
}

// rebalanceTimeoutOf returns a join's rebalance timeout, limited to between a second and maxRebalanceTimeout.
func rebalanceTimeoutOf(join *kmsg.JoinGroupRequest) time.Duration {
	timeout := millis(join.RebalanceTimeoutMillis)
	if join.Version == 0 {
		// This version has no rebalance timeout, so Kafka uses the session timeout.
		timeout = millis(join.SessionTimeoutMillis)
	}
	return min(max(timeout, time.Second), maxRebalanceTimeout)
}
