package recovery

import (
	"cmp"
	"time"

	"github.com/offset-sidecar/offset-sidecar/replicate"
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

	OutageEndedAt time.Time // when it last got through to Kafka again; zero during an outage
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
