package mirror

import (
	"context"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
)

// findings is what the lease has found out about other sidecar clusters with this one's name. Their placeholders have
// the same instance id as ours, so the actions need it to tell whose a placeholder is.
type findings struct {
	activatedAt time.Time
	checked     bool // the lease has been checked since activatedAt; until then, the rest is from earlier activations

	hasRival bool // another cluster may hold the lease
	scoped   bool // this cluster has its lease in the scoped group

	ownTopic string // see owntopic.go; "" if the sidecars have none

	lostCluster string    // the id of the last cluster that was found to be gone
	lostAt      time.Time // when that was
}

// isLost reports whether the placeholders of a cluster are mere leftovers. Those expire within a session, so a later
// one means that the cluster has come back.
func (f findings) isLost(clusterID string) bool {
	return clusterID == f.lostCluster && time.Since(f.lostAt) < ownership.ClaimSession
}

// sharedFindings passes findings from the goroutine of the lease to those of the actions.
type sharedFindings struct {
	mu     sync.Mutex
	latest findings
}

func (s *sharedFindings) load() findings {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.latest
}

// leaseCheckWait is how long an action waits for an activation's first check of the lease.
const leaseCheckWait = 500 * time.Millisecond

// awaitCheck is like load, but first waits up to leaseCheckWait for the lease to be checked.
func (s *sharedFindings) awaitCheck(ctx context.Context) findings {
	start := time.Now()
	for {
		found := s.load()
		if found.checked || time.Since(start) >= leaseCheckWait {
			return found
		}
		if !sleep.For(ctx, progressInterval) {
			return found
		}
	}
}

// recordActivation starts an activation, in which the lease has yet to be checked.
func (s *sharedFindings) recordActivation() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.latest.activatedAt = time.Now()
	s.latest.checked = false
}

func (s *sharedFindings) recordScoped(scoped bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.latest.scoped = scoped
}

func (s *sharedFindings) recordOwnTopic(topic string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.latest.ownTopic = topic
}

// recordCheck completes a check of the lease.
func (s *sharedFindings) recordCheck(hasRival bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.latest.checked = true
	s.latest.hasRival = hasRival
}

// recordLost completes a check that has found the marker of a cluster that is gone.
func (s *sharedFindings) recordLost(clusterID string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.latest.checked = true
	s.latest.hasRival = false
	s.latest.lostCluster = clusterID
	s.latest.lostAt = time.Now()
}
