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

// timeoutFor returns a request's timeout, and whether it applies only while the request is queued.
func (s *session) timeoutFor(req kmsg.Request) (timeout time.Duration, onlyWhileQueued bool) {
	switch r := req.(type) {
	case *kmsg.JoinGroupRequest:
		millis := r.RebalanceTimeoutMillis
		if r.Version == 0 { // v0 has no rebalance timeout; Kafka uses the session timeout
			millis = r.SessionTimeoutMillis
		}
		s.rebalanceTimeout = min(max(time.Duration(millis)*time.Millisecond, time.Second), maxRebalanceTimeout)
		return s.rebalanceTimeout, true
	case *kmsg.SyncGroupRequest:
		return max(s.rebalanceTimeout, defaultRequestTimeout), true
	}
	if traits := api.TraitsOf(req); traits.Deduplicated || traits.WritesOffsets {
		return s.proxy.config.CommitTimeout, false
	}
	return defaultRequestTimeout, false
}
