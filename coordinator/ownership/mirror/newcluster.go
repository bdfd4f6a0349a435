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

// Contested reports whether this sidecar needs the lease, but another cluster holds it or has superseded this one.
func (m *Mirror) Contested() bool { return m.contested.Load() }

// serveIfDue ends a new cluster's wait if the last step, which returned err, got the lease or showed that it cannot.
func (l *lease) serveIfDue(err error) {
	// The wait for another cluster has no limit, or both would serve the same groups.
	if l.hasRival() || l.Contested() {
		l.ungrantedFor.reset()
		return
	}
	if err == nil || l.health.isRejected() {
		l.serve()
		return
	}

	l.ungrantedFor.keepRunning()
	if l.ungrantedFor.elapsed() >= grantTimeout {
		l.logger.Warn("upstream cluster has not granted the lease, serving groups without it", "err", err)
		l.serve()
	}
}

// serve opens a new cluster to requests.
func (l *lease) serve() {
	previous := l.others.lastRead
	followsLostCluster := previous.ClusterID != "" && !previous.Stopped

	l.loop.Call(l.term, func(now time.Time, machine *ownership.Machine) {
		l.served.Store(true)

		// The members of a lost cluster may keep reading until their next heartbeat.
		if followsLostCluster {
			machine.DelayJoins(now)
		}

		// With any other standing, allowWrites starts the Machine once the marker has been checked.
		if l.is(current) {
			machine.Start(now)
		}
	})
	l.loop.Serve(l.term)
}

// TryLease returns an error unless the upstream cluster grants a lease in the group id, which must have no marker.
func (m *Mirror) TryLease(ctx context.Context, id string) error {
	l := &lease{Mirror: m, group: id, session: MinLeaseSession}
	err := l.take(ctx)
	if errors.Is(err, kerr.InvalidSessionTimeout) {
		l.updateMembership(err)
		err = l.take(ctx)
	}
	if err != nil {
		return err
	}
	return l.leave(ctx, id, l.claim)
}
