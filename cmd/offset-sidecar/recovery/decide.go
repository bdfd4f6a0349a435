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

// Config holds the settings that the rules depend on.
type Config struct {
	Bootstrap    bool          // --bootstrap-arbiter
	Recover      bool          // --auto-recover
	Wait         time.Duration // --auto-recover-wait
	PrivateModes bool          // --upstream-offsets leaves some groups unmirrored
}

// State is what a sidecar knows without asking anyone.
type State struct {
	Cluster     string   // the id in its data directory; "" if it has never had a replica
	Met         []string // the clusters whose members it has met
	WasMember   bool     // its data directory has been part of a cluster
	Active      bool     // it is active, or connected to the active sidecar
	Contested   bool     // there are signs of another cluster with the same name
	PeersListed bool     // it has tried --join, which lists all running sidecars, as a Kubernetes Service does
}

func (s State) isNew() bool { return s.Cluster == "" && len(s.Met) == 0 && !s.WasMember }

// Lease is what Kafka says about the sidecars of this name. If Err is set, nothing else is.
type Lease struct {
	Err error

	HeldBy  string        // describes the holder to an operator; "" if the lease is free
	Holder  string        // the holder's cluster, if that is known
	Session time.Duration // how long the lease outlives its holder

	Marker  string    // the cluster that was last active; "" if there is no marker
	Stopped bool      // it stopped in order
	Changed time.Time // when its offsets last changed
	Group   string    // the upstream group that has the lease and the marker
}

func (l Lease) isHeld() bool { return l.HeldBy != "" }

func (l Lease) hasMarker() bool { return l.Marker != "" }

// named returns the cluster that holds the lease or, failing that, was last active.
func (l Lease) named() string { return cmp.Or(l.Holder, l.Marker) }

// supersedes reports whether a cluster has been recovered without its remaining members. The holder counts too, because
// it writes the marker only as it starts to serve, and by then the old cluster must have stopped.
func (l Lease) supersedes(cluster string) bool {
	return replicate.Supersedes(l.Marker, cluster) || replicate.Descends(l.Holder, cluster)
}

// Offsets is what would be lost with a sidecar's data.
type Offsets uint8

// The kinds of offsets.
const (
	NoOffsets Offsets = iota
	Mirrored          // at most commits that have not reached Kafka yet
	Private           // offsets that never reach Kafka, because of their group's mode or missing ACLs
)

// Absence is for how long a sidecar has been without its cluster.
type Absence struct {
	Leaderless time.Duration // since it saw an active sidecar
	Lost       time.Duration // since it saw an active sidecar or a held lease
}

func (a *Absence) add(elapsed time.Duration) {
	a.Leaderless += elapsed
	a.Lost += elapsed
}

// History is what a sidecar has seen over time. The durations exclude any time in which it did not run.
type History struct {
	Absence
	// Confirmed also excludes the time in which it could not read the lease, because others may have been active then.
	Confirmed Absence

	Free      time.Duration // for which every read has shown a free lease
	SawHolder bool          // it has ever seen the lease held
	InSync    bool          // its replica had every commit when the cluster was lost
}

// View is the input of Decide.
type View struct {
	Config
	State
	History
	Lease     Lease
	Survey    replicate.Survey
	JoinLeads bool // the sidecar's own --join leads to another cluster, which Lease names
	Offsets   Offsets
}

// Action is what a sidecar does next.
type Action uint8

// The actions. All but the first two need to win an election.
const (
	Wait           Action = iota
	Rejoin                // set the data aside, and join the cluster that Kafka names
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
	switch hasRival := v.Cluster != "" && v.Lease.isHeld() && v.Lease.named() != v.Cluster; {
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
	case v.Survey.Own.LastIndex == 0 && len(v.Survey.Replicas) == 0:
		return wait("no sidecar with a replica responds; restart one with its data directory, " +
			"or see 'offset-sidecar recover' if all are permanently lost")
	}
	return carryOn
}

// decideRival is rule 1: another cluster holds the lease.
func decideRival(v View) Plan {
	rival, lost := v.Lease.named(), v.Leaderless >= lossTimeout
	// Where __consumer_offsets is hidden, there is no marker until a group has committed.
	unused := v.Offsets == NoOffsets && v.Lease.Marker != v.Cluster
	switch {
	case replicate.Supersedes(v.Cluster, rival) && !lost: // this cluster is about to take the lease
		return carryOn
	case !v.JoinLeads && v.Active: // package mirror reports the conflict
		return carryOn
	case !v.JoinLeads:
		return wait("%s", v.Lease.HeldBy)
	case v.Offsets == Private:
		return wait("this sidecar stays apart from the cluster that Kafka names (%s) to keep its private offsets; "+
			"to give them up, stop it and empty its data directory", rival)
	case v.Lease.Marker != rival && !unused:
		return wait("cluster %s is taking over", rival)
	}
	return Plan{Action: Rejoin}
}

// decideBootstrap is for a sidecar that has never seen a cluster.
func decideBootstrap(v View) Plan {
	switch {
	case !v.Bootstrap:
		return carryOn
	case v.Lease.isHeld():
		return wait("%s", v.Lease.HeldBy)
	case !v.PeersListed && v.Leaderless < searchTime:
		return wait("looking for other sidecars")
	case v.Free >= leaseGrace, v.Lease.Stopped && !v.SawHolder:
		return Plan{Action: Bootstrap, Reason: lostElection}
	case v.Lease.Marker != "", v.SawHolder && v.Lost < leaseGrace:
		return wait(confirming)
	case v.Lease.Err != nil: // a first start needs neither a group coordinator nor group ACLs
		return Plan{Action: BootstrapFirst, Reason: "the sidecar that bootstrapped the cluster cannot be found, " +
			"and may still be running: " + v.Lease.Err.Error()}
	}
	return Plan{Action: BootstrapFirst, Reason: lostElection}
}

const (
	confirming   = "making sure that no sidecar is active"
	lostElection = "another sidecar has been elected to create the cluster"
)

// decideRecovery is rule 2.
func decideRecovery(v View) Plan {
	best, voters := bestSurvivor(v.Survey), respondingVoters(v.Survey)
	longWait := v.Wait
	if v.PrivateModes || v.Offsets == Private {
		longWait = max(longWait, privateWait)
	}
	switch {
	case v.Lease.Err != nil:
		return wait("cannot check the upstream cluster for an active sidecar: %v", v.Lease.Err)
	case v.Lease.isHeld() && v.Leaderless >= lossTimeout:
		return wait("another sidecar is active according to the upstream cluster, but is unreachable: %s", v.Lease.HeldBy)
	case v.Confirmed.Leaderless < lossTimeout || v.Free < leaseGrace:
		return wait(confirming)
	case voters > len(v.Survey.Voters)/2:
		return wait("%d of %d voters respond, and can elect a leader", voters, len(v.Survey.Voters))
	case v.JoinLeads:
		return wait("a survivor of cluster %s, which was active later, recovers first", v.Lease.Marker)
	case best != v.Survey.Own:
		return wait("peer %s is the best candidate to recover the cluster", best.Node)
	case !v.InSync && v.Confirmed.Lost < longWait:
		return wait("a lost peer may come back with newer offsets; waiting for another %v",
			(longWait - v.Confirmed.Lost).Round(time.Second))
	}
	plan := Plan{Action: RecoverEmpty, Reason: lostElection, Ancestor: ancestor(v)}
	if best.LastIndex > 0 {
		plan.Action, plan.MayLag = RecoverReplica, !v.InSync
	}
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
	return slices.MaxFunc(append([]replicate.Position{s.Own}, s.Replicas...), func(a, b replicate.Position) int {
		return cmp.Or(cmp.Compare(a.LastTerm, b.LastTerm), cmp.Compare(a.LastIndex, b.LastIndex),
			cmp.Compare(b.Node, a.Node))
	})
}

func respondingVoters(s replicate.Survey) (n int) {
	for _, p := range append([]replicate.Position{s.Own}, s.Replicas...) {
		if slices.Contains(s.Voters, p.Node) {
			n++
		}
	}
	return n
}

// ancestor returns the cluster from which a recovery derives its id. The members of that cluster then give up their
// data, so it must not be an unrelated cluster with the same name.
func ancestor(v View) string {
	marked := func(id string) bool { return id == v.Lease.Marker || replicate.Supersedes(v.Lease.Marker, id) }
	if v.Cluster == "" && slices.ContainsFunc(v.Met, marked) {
		return v.Lease.Marker
	}
	return v.Cluster
}
