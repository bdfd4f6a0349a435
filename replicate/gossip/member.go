package gossip

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Gossip tags. Keys and values together must fit in 512 bytes (memberlist.MetaMaxSize).
const (
	TagPeer          = "peer"     // host:port of the peer port
	TagZone          = "zone"     // --zone
	TagMachine       = "machine"  // --machine
	TagRevision      = "revision" // --revision
	TagSpot          = "spot"     // "1" if --spot is set
	TagClientACLs    = "acls"     // "1" with --client-acls upstream
	TagVersion       = "version"  // program version
	TagLevel         = "level"    // feature level
	TagExpect        = "expect"   // --bootstrap-expect
	TagClusterID     = "cluster"  // the cluster's UUID, once known
	TagRole          = "role"     // voter, standby or forwarder
	TagRequestedRole = "wish"     // --role: client or anchor
	TagUpstream      = "upstream" // prefix of the upstream cluster ID
	TagUpstreamHash  = "uphash"   // hash of the whole upstream cluster ID; TagUpstream has only a prefix
	TagLeaving       = "leaving"  // "1" if the node asks to be removed from the raft configuration
	TagScope         = "scope"    // the scope of the cluster's upstream names; omitted if it does not fit
	TagPod           = "pod"      // $POD_NAME; omitted if it does not fit
	TagSeeds         = "seeds"    // hash of --upstream; omitted if it does not fit
)

// State is a member's status in gossip.
type State uint8

// States of a member. Leaving means that it is still running, but has announced its exit. Unknown describes a node that
// is not in the member list.
const (
	Unknown State = iota
	Alive
	Leaving
	Left
	Failed
)

func (s State) String() string {
	return [...]string{"unknown", "alive", "leaving", "left", "failed"}[s]
}

// Member is a sidecar as seen by gossip.
type Member struct {
	ID         string // node id
	Name       string // serf node name: the node ID and the process start time
	GossipAddr string
	PeerAddr   string
	State      State
	Since      time.Time // when we learned of State
	Tags       map[string]string
}

// Alive reports whether the process is running, even if it is about to leave.
func (m Member) Alive() bool { return m.State == Alive || m.State == Leaving }

// Started returns the process start time by the member's own clock, in Unix microseconds, or 0 if unknown.
func (m Member) Started() int64 {
	_, boot, _ := splitName(m.Name)
	return boot
}

// memberView is an immutable snapshot of the member list.
type memberView struct {
	members []Member      // ordered by ID
	changed chan struct{} // closed when a newer view is published
}

func (v *memberView) find(id string) (Member, bool) {
	i, found := slices.BinarySearchFunc(v.members, id, func(m Member, id string) int { return cmp.Compare(m.ID, id) })
	if !found {
		return Member{}, false
	}
	return v.members[i], true
}

// splitName splits a serf node name into the node ID and the process start time.
func splitName(name string) (node string, boot int64, ok bool) {
	node, at, found := strings.Cut(name, ".")
	boot, err := strconv.ParseInt(at, 36, 64)
	return node, boot, found && node != "" && err == nil && boot > 0
}
