package mirror

import (
	"context"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/replicate"
)

// All sidecar clusters with one name join under the same instance id, so a join evicts any holder of the lease. A
// sidecar therefore reads the group first. It may find three kinds of other cluster:
//
//   - A successor was recovered without this sidecar, and supersedes its cluster.
//   - A rival holds the lease. If it outlasts its session, it is running, and that is a NameConflict.
//   - A predecessor has left only its marker. It was stopped or lost.

// otherClusters is what one activation has seen of them.
type otherClusters struct {
	lastRead    Marker    // the result of the last successful read
	rivalFor    stopwatch // runs while a rival holds the lease
	predecessor Marker    // the last one that was logged
}

func (l *lease) hasRival() bool { return l.others.rivalFor.isRunning() }

// checkMarker reads the sidecars' own group, and acts on any other cluster that it shows. It returns nil if this
// sidecar may take the lease.
func (l *lease) checkMarker(ctx context.Context) error {
	marker, err := l.readOwnGroup(ctx)
	if err != nil {
		return err
	}

	switch {
	case replicate.Supersedes(marker.ClusterID, l.Config.ClusterID()):
		// This goes by the marker and not by the holder. Clusters that have recovered equally often supersede each
		// other, so otherwise both could give up.
		l.becomeSuperseded()
		return errSuperseded
	case l.isHeldByRival(marker):
		l.recordRival(marker)
		return errLeaseHeld
	case l.isForeign(marker.ClusterID):
		l.recordPredecessor(marker)
	}

	l.others.rivalFor.reset()
	l.conflict.Store(nil)
	return nil
}

// readOwnGroup reads the marker, and makes the lease use the group in which it was found.
func (l *lease) readOwnGroup(ctx context.Context) (marker Marker, err error) {
	if l.Conflict() == nil {
		marker, err = l.findMarker(ctx)
	} else {
		// The lease of a running rival is also free for a moment during its failovers.
		marker, err = confirmed(ctx, l.findMarker)
	}

	isFirstRead := l.group == ""
	if isFirstRead && marker.deniedGroup != "" {
		l.logger.Info("missing upstream ACLs for the namespace's own group, using the shared one",
			"group", marker.deniedGroup, "using", marker.Group,
			"hint", "grant READ on the group if another namespace uses the same --cluster")
	}

	// The group is known even after an error, whose log message names it.
	l.group = marker.Group
	if err != nil {
		return marker, err
	}

	l.others.lastRead = marker
	l.findings.recordScoped(l.group != l.OwnGroup())

	l.writer.noteMarkers(marker)
	if l.isOwnTopic(marker.topic) {
		l.findings.recordOwnTopic(marker.topic)
	}
	return marker, nil
}

// isForeign reports whether an id names a cluster other than this one and those that it supersedes.
func (l *lease) isForeign(clusterID string) bool {
	own := l.Config.ClusterID()
	return clusterID != "" && clusterID != own && !replicate.Supersedes(own, clusterID)
}

// isHeldByRival reports whether the lease has a holder that this sidecar must not evict.
func (l *lease) isHeldByRival(marker Marker) bool {
	if !marker.Active {
		return false
	}

	// A member that has fenced ours inherits its client id, so it may look like our own.
	if l.fenced {
		return true
	}

	// A sibling was recovered from the same cluster as this one. Each supersedes the other, and the first one wins.
	holder := marker.holderCluster()
	isSibling := replicate.Supersedes(holder, l.Config.ClusterID())
	return isSibling || l.isForeign(holder)
}

// recordRival notes that a rival holds the lease, and reports a conflict once it has proved to be running.
func (l *lease) recordRival(marker Marker) {
	l.others.rivalFor.keepRunning()

	// Writes are safe beside a rival, because the groups that it has claimed are left alone.
	l.allowWrites()

	if l.others.rivalFor.elapsed() <= marker.deadHolderExpiry() {
		return
	}

	conflict := l.ConflictWith(marker)
	previous := l.conflict.Swap(conflict)
	if previous == nil {
		l.logger.Warn("another sidecar cluster with the same name uses this upstream cluster",
			"cluster", l.Config.Cluster, "others", conflict.Holder,
			"hint", "each group is served only by the cluster that claims it first; "+conflict.Hint)
	}
}

// recordPredecessor logs that the cluster in the marker is gone, and lets this one replace its placeholders.
func (l *lease) recordPredecessor(marker Marker) {
	// Each retry of the join finds the same marker.
	known := l.others.predecessor
	if known.ClusterID == marker.ClusterID && known.Stopped == marker.Stopped {
		return
	}
	l.others.predecessor = marker

	// A rival that was just running may only be slow, so its claims are left to expire.
	mayStillRun := l.Conflict() != nil && !marker.Stopped
	if !mayStillRun {
		l.findings.recordLost(marker.ClusterID)
	}

	logger := l.logger.With("cluster", l.Config.Cluster, "cluster_id", marker.ClusterID)
	if marker.Stopped {
		logger.Info("previous sidecar cluster was stopped, groups resume from its final offsets")
	} else {
		logger.Warn("previous sidecar cluster was lost, groups resume from its mirrored offsets",
			"last_change", marker.Changed.Format(time.RFC3339))
	}
}

// NameConflict reports that another sidecar cluster is active under this cluster's name.
type NameConflict struct {
	Cluster string
	Holder  string // their active sidecar
	Hint    string
}

// Problem describes the conflict without the hint.
func (c *NameConflict) Problem() string {
	return fmt.Sprintf("the cluster name %s is in use by %s, which this sidecar has not joined", c.Cluster, c.Holder)
}

func (c *NameConflict) Error() string { return c.Problem() + "; " + c.Hint }

// ConflictWith returns the conflict with the holder of an active lease.
func (m *Mirror) ConflictWith(lease Marker) *NameConflict {
	const joinIt = "if it belongs to this application, check that --join resolves to it and that no firewall or " +
		"NetworkPolicy blocks the --gossip and --peer ports; otherwise "
	hint := joinIt + "give one of the two a different --cluster"
	switch {
	case lease.deniedGroup != "":
		hint = "grant the ACLs for " + lease.Group + " on " + lease.deniedGroup + " too, or give one of the two " +
			"a different --cluster"
		if !m.isOtherScope(lease.Holder) {
			hint = joinIt + hint
		}
	case m.scope() == "":
		hint += " or --namespace"
	}
	return &NameConflict{Cluster: m.Config.Cluster, Holder: m.Config.Self.describe(lease.Holder), Hint: hint}
}

// Conflict returns the conflict that keeps this sidecar from taking the lease while it is active, or nil.
func (m *Mirror) Conflict() *NameConflict { return m.conflict.Load() }
