package mirror

import (
	"context"
	"errors"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/twmb/franz-go/pkg/kerr"
)

// A new cluster serves groups once it holds the lease, unless the upstream cluster cannot grant one. Restarts and
// failovers never wait for it, because the upstream cluster may be down.

// grantTimeout is how long a new cluster tries to take a lease that nobody is known to hold.
const grantTimeout = 15 * time.Second

// AwaitsLease reports whether an activation must wait for [Loop.Serve].
func (m *Mirror) AwaitsLease() bool {
	return !m.served.Load() && m.Config.IsNew != nil && m.Config.IsNew()
}

// Contested reports whether this sidecar needs the lease, but another cluster holds it or has replaced this one.
func (m *Mirror) Contested() bool { return m.contested.Load() }

// mayServe reports whether a new cluster's wait is over after a step that returned err.
func (l *lease) mayServe(err error) bool {
	switch {
	case l.hasRival || l.Contested():
		l.ungrantedAt = time.Time{}
		return false
	case err == nil || l.denial != nil:
		return true
	case l.ungrantedAt.IsZero():
		l.ungrantedAt = time.Now()
	}
	return time.Since(l.ungrantedAt) >= grantTimeout
}

// serve ends that wait.
func (l *lease) serve(err error) {
	if err != nil && l.denial == nil {
		l.logger.Warn("upstream cluster has not granted the lease, serving groups without it", "err", err)
	}
	l.loop.Call(l.term, func(now time.Time, m *ownership.Machine) {
		l.served.Store(true)
		if l.found.ClusterID != "" && !l.found.Stopped {
			m.DelayJoins(now)
		}
		if l.is(current) {
			m.Start(now)
		}
	})
	l.loop.Serve(l.term)
}

// TryLease returns an error unless the upstream cluster grants a lease in the group id, which must have no marker.
func (m *Mirror) TryLease(ctx context.Context, id string) error {
	l := &lease{Mirror: m, group: id, session: MinLeaseSession}
	err := l.take(ctx)
	if errors.Is(err, kerr.InvalidSessionTimeout) {
		l.session = ownership.ClaimSession
		err = l.take(ctx)
	}
	if err != nil {
		return err
	}
	return l.leave(ctx, id, l.claim)
}
