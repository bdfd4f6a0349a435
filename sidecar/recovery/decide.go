package recovery

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/replicate"
)

const (
	lossTimeout = 10 * time.Second // without an active sidecar
	leaseGrace  = 3 * time.Second  // with a free lease; every failover frees it briefly
	searchTime  = 3 * time.Second  // for a new sidecar to find its peers

	// privateWait is a kubelet's longest restart backoff, plus startup.
	privateWait = 5*time.Minute + 30*time.Second
)

// Action is what a sidecar does next.
type Action uint8

// The actions. All but the first two need to win an election.
const (
	Wait           Action = iota
	Rejoin                // quarantine the data directory, and join the cluster that Kafka names
	BootstrapFirst        // create a cluster, if there has never been an election
	Bootstrap             // create a cluster
	RecoverReplica        // turn the local replica into a new cluster
	RecoverEmpty          // create a successor that imports Kafka's offsets
)

func (a Action) recovers() bool { return a == RecoverReplica || a == RecoverEmpty }

// Plan is the result of Decide.
type Plan struct {
	Action Action
	Reason string // why the sidecar waits, or does so if it loses the election; "" if all is well

	Ancestor string // of the cluster that a recovery creates; may be ""
	// StaleBefore is the time that the replica must reach to be better than Kafka's offsets.
	StaleBefore time.Time
	// MayLag makes Kafka's offset win wherever it is lower, because the replica may have missed a rewind.
	// Order.Denied has the exceptions.
	MayLag bool
}

// reliesOnSync reports whether the plan trusts the replica to have every commit.
func (p Plan) reliesOnSync() bool { return p.Action == RecoverReplica && !p.MayLag }

// carryOn is the plan of a sidecar that has nothing to do, and nothing to report.
var carryOn = Plan{Action: Wait}

// wait returns the plan to do nothing yet, with a reason for the operator.
func wait(format string, args ...any) Plan {
	return Plan{Action: Wait, Reason: fmt.Sprintf(format, args...)}
}

// Decide returns what a sidecar must do. It has no side effects.
func Decide(v View) Plan {
	hasRival := v.Cluster != "" && v.Lease.isHeld() && v.Lease.named() != v.Cluster
	noReplicaResponds := v.Survey.Own.LastIndex == 0 && len(v.Survey.Replicas) == 0

	// Rule 1 comes first, because it also ends a cluster that has an active sidecar.
	switch {
	case v.Recover && v.Lease.supersedes(v.Cluster):
		return Plan{Action: Rejoin}
	case v.Recover && hasRival:
		return decideRival(v)
	case v.Active:
		return carryOn
	case v.isNew():
		return decideBootstrap(v)
	case v.Recover:
		return decideRecovery(v)
	case noReplicaResponds:
		return wait("no sidecar with a replica responds; restart one with its data directory, " +
			"or see 'offset-sidecar recover' if all are permanently lost")
	}
	return carryOn
}

// decideRival is rule 1: another cluster holds the lease.
func decideRival(v View) Plan {
	rival := v.Lease.named()

	// A cluster that was recovered from the rival is about to take the lease, unless it has been lost too.
	isLost := v.Leaderless >= lossTimeout
	if replicate.Supersedes(v.Cluster, rival) && !isLost {
		return carryOn
	}

	// A rival to which --join does not lead may be another application with the same name.
	if !v.JoinLeads {
		if v.Active {
			// Package mirror reports the conflict.
			return carryOn
		}
		return wait("%s", v.Lease.HeldBy)
	}

	if v.Offsets == Private {
		return wait("this sidecar stays apart from the cluster that Kafka names (%s) to keep its private offsets; "+
			"to give them up, stop it and empty its data directory", rival)
	}

	// The rival may yet lose the lease, until it has written the marker. A sidecar with nothing to lose does not wait
	// for that: where the sidecars have no topic, there is no marker until a group has committed.
	hasNothingToLose := v.Offsets == NoOffsets && v.Lease.Marker != v.Cluster
	if v.Lease.Marker == rival || hasNothingToLose {
		return Plan{Action: Rejoin}
	}
	return wait("cluster %s is taking over", rival)
}

// decideBootstrap is for a sidecar that has never seen a cluster.
func decideBootstrap(v View) Plan {
	if !v.Bootstrap {
		return carryOn
	}
	if v.Lease.isHeld() {
		return wait("%s", v.Lease.HeldBy)
	}
	if !v.PeersListed && v.Leaderless < searchTime {
		return wait("looking for other sidecars")
	}

	// Once any earlier cluster is known to be gone, the winner of its election may be replaced. A recorded stop shows
	// that at once, unless the lease was seen held: its holder may not have written the marker yet.
	stoppedInOrder := v.Lease.Stopped && !v.SawHolder
	if stoppedInOrder || v.Free >= leaseGrace {
		return Plan{Action: Bootstrap, Reason: lostElection}
	}

	// If there has been a cluster, its lease may be free only for a failover.
	wasJustHeld := v.SawHolder && v.Lost < leaseGrace
	if v.Lease.hasMarker() || wasJustHeld {
		return wait(confirming)
	}

	// The first election ever is safe without the lease, so a first start needs no group coordinator or group ACLs.
	if v.Lease.Err != nil {
		return Plan{Action: BootstrapFirst, Reason: "the sidecar that bootstrapped the cluster cannot be found, " +
			"and may still be running: " + v.Lease.Err.Error()}
	}
	return Plan{Action: BootstrapFirst, Reason: lostElection}
}

const (
	confirming   = "making sure that no sidecar is active"
	lostElection = "another sidecar has been elected to create the cluster"
)

// decideRecovery is rule 2: the cluster has no active sidecar that this one can reach.
func decideRecovery(v View) Plan {
	// The cluster must be lost, and not just out of reach or in a failover. Otherwise there would be two.
	if v.Lease.Err != nil {
		return wait("cannot check the upstream cluster for an active sidecar: %v", v.Lease.Err)
	}
	if v.Lease.isHeld() && v.Leaderless >= lossTimeout {
		return wait("another sidecar is active according to the upstream cluster, but is unreachable: %s", v.Lease.HeldBy)
	}
	if v.Confirmed.Leaderless < lossTimeout || v.Free < leaseGrace {
		return wait(confirming)
	}
	if voters := respondingVoters(v.Survey); voters > len(v.Survey.Voters)/2 {
		return wait("%d of %d voters respond, and can elect a leader", voters, len(v.Survey.Voters))
	}

	// Nobody may have newer offsets, because the others give up their data after a recovery.
	if v.JoinLeads {
		return wait("a survivor of cluster %s, which was active later, recovers first", v.Lease.Marker)
	}
	if best := bestSurvivor(v.Survey); best != v.Survey.Own {
		return wait("peer %s is the best candidate to recover the cluster", best.Node)
	}
	remaining := waitForLostPeers(v) - v.Confirmed.Lost
	if !v.InSync && remaining > 0 {
		return wait("a lost peer may come back with newer offsets; waiting for another %v", remaining.Round(time.Second))
	}

	return planRecovery(v)
}

// waitForLostPeers returns how long a survivor that is not in sync gives them to return. That is longer if they may
// have the only copy of some offsets.
func waitForLostPeers(v View) time.Duration {
	if v.PrivateModes || v.Offsets == Private {
		return max(v.Wait, privateWait)
	}
	return v.Wait
}

// planRecovery returns how the best survivor recovers the cluster.
func planRecovery(v View) Plan {
	plan := Plan{Action: RecoverEmpty, Reason: lostElection, Ancestor: ancestor(v)}

	hasReplica := v.Survey.Own.LastIndex > 0
	if hasReplica {
		plan.Action = RecoverReplica
		plan.MayLag = !v.InSync
	}

	// A replica with private offsets is never too old, because Kafka has nothing to replace them with.
	if v.Offsets != Private && !v.Lease.Changed.IsZero() {
		plan.StaleBefore = v.Lease.Changed.Add(-staleReplicaAge)
	}
	return plan
}

// staleReplicaAge is how much older than the marker a replica may be. The marker lags by about a minute.
const staleReplicaAge = 2 * time.Minute

// bestSurvivor returns the most recent replica. If there is none, every survivor is its own best, and the election
// decides.
func bestSurvivor(s replicate.Survey) replicate.Position {
	return slices.MaxFunc(survivors(s), func(a, b replicate.Position) int {
		return cmp.Or(
			cmp.Compare(a.LastTerm, b.LastTerm),
			cmp.Compare(a.LastIndex, b.LastIndex),
			// The lowest name breaks a tie, so that all survivors choose the same one.
			cmp.Compare(b.Node, a.Node),
		)
	})
}

// survivors returns this sidecar and the replicas that have responded to it.
func survivors(s replicate.Survey) []replicate.Position {
	return append([]replicate.Position{s.Own}, s.Replicas...)
}

func respondingVoters(s replicate.Survey) (n int) {
	for _, p := range survivors(s) {
		if slices.Contains(s.Voters, p.Node) {
			n++
		}
	}
	return n
}

// ancestor returns the cluster from which a recovery derives its id. The members of that cluster then give up their
// data, so it must not be an unrelated cluster with the same name.
func ancestor(v View) string {
	if v.Cluster != "" {
		return v.Cluster
	}

	// A sidecar without a replica trusts the marker only if it has met that cluster, or one that it supersedes.
	for _, met := range v.Met {
		if met == v.Lease.Marker || replicate.Supersedes(v.Lease.Marker, met) {
			return v.Lease.Marker
		}
	}
	return ""
}
