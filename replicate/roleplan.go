package replicate

import (
	"cmp"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
)

// nodeRole is a node's role in the raft configuration.
type nodeRole uint8

const (
	forwarder nodeRole = iota // not in the configuration; runs no raft
	standby                   // a non-voter
	voter
)

func (r nodeRole) String() string { return [...]string{RoleForwarder, RoleStandby, RoleVoter}[r] }

// roleNode combines what the raft configuration, gossip and replication show about one node.
type roleNode struct {
	id         string
	serfName   string // serf name of the node's current process
	role       nodeRole
	state      gossip.State
	stateSince time.Time // when state last changed, as seen by this leader

	inContact    bool          // it responded to raft within contactTimeout
	contactSince time.Time     // when inContact last changed
	ready        bool          // running, in contact and not far behind
	readySince   time.Time     // when ready last changed
	match        uint64        // match index
	steadyFor    time.Duration // how long it has kept responding within the leader timeout

	anchor, spot                     bool   // --role anchor, --spot
	revision, zone, machine, version string // from its gossip tags
	upstream                         string // its upstream cluster; empty if not yet known
	startedAt                        int64  // process start time, by its own clock
	// Set by prepare: whether the node has the newest revision, and the voters' scores with it (see scoreWith).
	currentRevision   bool
	score, scoreAdded placementScore
	// Also set by prepare: most sidecars run one revision, and this node another.
	inMinority bool

	excluded      bool          // it was an unreachable standby, or failed verification as a new one
	lastExclusion time.Duration // length of its last exclusion for failing verification, or 0
}

// roleView is the input to plan. It has one entry for each node in the configuration or in gossip, except nodes with
// --role client, which are always forwarders.
type roleView struct {
	self            string
	maxVoters       int
	now             time.Time
	nodes           []*roleNode // ordered by id
	failedTransfers int         // number of failed leadership transfers
	nextTransfer    time.Time   // earliest time for the next transfer
	timing          roleTiming
	minorityVotes   int // set by prepare: the most votes that can be lost at once without the quorum
}

// roleTiming holds the delays used by plan.
type roleTiming struct {
	// how long a standby must be ready before it replaces a live voter or grows the voters past three
	minReady          time.Duration
	minSteady         time.Duration // how long standbys must respond within the leader timeout before the voters grow by two
	minReadyToReplace time.Duration // how long a standby must be ready before it replaces a dead voter
	deadTimeout       time.Duration // how long a voter must be dead to be replaced, or a standby to be removed
	// the same for a voter with no replacement; also how long a slow standby waits for promotion
	deadUnreplacedTimeout time.Duration
	absentTimeout         time.Duration // how long a standby must be unknown to gossip to be removed
	leaveGrace            time.Duration // how long a leaving voter is kept while its replacement catches up
	leaveTogether         time.Duration // how long a leaving leader waits for further departures, or twice that in all
	unreachableTimeout    time.Duration // how long a server that is alive in gossip may be out of raft contact
	maxExclusion          time.Duration // how long an unreachable standby is excluded
	minExclusion          time.Duration // first exclusion after a failed verification; doubles up to maxExclusion
	transferBackoff       time.Duration // delay after a failed leadership transfer, to let commits through; doubles
}

// With these defaults, a new cluster waits only for its standbys to catch up.
var defaultRoleTiming = roleTiming{
	minReady:              10 * time.Second,
	minSteady:             time.Second,
	minReadyToReplace:     2 * time.Second,
	deadTimeout:           5 * time.Second,
	deadUnreplacedTimeout: 30 * time.Second,
	absentTimeout:         2 * time.Second,
	leaveGrace:            2 * time.Second,
	leaveTogether:         500 * time.Millisecond,
	unreachableTimeout:    15 * time.Second,
	maxExclusion:          time.Minute,
	minExclusion:          5 * time.Second,
	transferBackoff:       500 * time.Millisecond,
}

// Limits of a configuration.
const (
	maxStandbys         = 2
	maxTransferAttempts = 2           // for an optional leadership transfer; each attempt blocks commits
	maxBackoffDoublings = 3           // of transferBackoff, so that a leaving leader keeps trying until it exits
	maxTrailingLogs     = 250         // a standby this far behind may still become a voter
	contactTimeout      = time.Second // without a response, until a server is out of contact
)

// changeKind is a kind of change to one server.
type changeKind uint8

const (
	noChange           changeKind = iota
	addStandby                    // AddNonvoter
	promote                       // AddVoter
	demote                        // DemoteVoter
	removeServer                  // RemoveServer
	transferLeadership            // LeadershipTransferToServer
)

func (k changeKind) String() string {
	return [...]string{"none", "add", "promote", "demote", "remove", "transfer"}[k]
}

// roleChange is one planned change. why is the reason that is logged.
type roleChange struct {
	kind changeKind
	id   string
	why  string
	// newcomer is the forwarder that this change adds or makes way for, if any. It must be verified first, because
	// appearing in gossip proves little.
	newcomer *roleNode
}

// unreachable reports whether a server has been out of raft contact for too long, even if gossip considers it alive.
func (v *roleView) unreachable(n *roleNode) bool {
	return n.id != v.self && n.role != forwarder && !n.inContact && v.age(n.contactSince) >= v.timing.unreachableTimeout
}

// live reports whether a node is running. A node that responds to raft is live even if gossip considers it failed.
func (v *roleView) live(n *roleNode) bool {
	switch {
	case n.id == v.self:
		return true
	case n.state == gossip.Alive || n.state == gossip.Leaving:
		return !v.unreachable(n)
	}
	return n.inContact && n.state != gossip.Left
}

// staying reports whether a node is running and not leaving.
func (v *roleView) staying(n *roleNode) bool { return v.live(n) && !v.leaving(n) }

// leaving reports whether a node has announced that it is leaving, or has left.
func (v *roleView) leaving(n *roleNode) bool {
	return n.state == gossip.Leaving || n.state == gossip.Left
}

// crashed reports whether a server stopped without announcing it.
func (v *roleView) crashed(n *roleNode) bool { return !v.live(n) && !v.leaving(n) }

// deadFor returns how long ago a server crashed.
func (v *roleView) deadFor(n *roleNode) time.Duration {
	if v.unreachable(n) {
		return v.age(n.contactSince)
	}
	return v.age(n.stateSince)
}

func (v *roleView) age(since time.Time) time.Duration { return v.now.Sub(since) }

func (v *roleView) filter(role nodeRole, matches func(*roleNode) bool) (found []*roleNode) {
	for _, n := range v.nodes {
		if n.role == role && (matches == nil || matches(n)) {
			found = append(found, n)
		}
	}
	return found
}

// votersFor returns the number of voters for a cluster of n nodes. Two nodes get one voter: neither layout survives
// every failure, but a single voter does not depend on the other node.
func votersFor(n, maxVoters int) int {
	switch {
	case n <= 0:
		return 0
	case n <= 2:
		return 1
	case n <= 4:
		return 3
	}
	return maxVoters
}

// plan returns the next change to make. The leader calls it again with the new configuration after each change.
//
// The rules are:
//   - A leaving node is removed right away, after its replacement, if there is one, has been promoted. The voters
//     shrink with the cluster, down to one.
//   - A crashed voter is demoted when a standby is ready, and then the standby is promoted. The opposite order
//     would raise the quorum while a voter is down. Without a replacement the crashed voter
//     stays, unless three voters would remain: a crash alone never shrinks the cluster.
//   - Voters are added in pairs, once both candidates have caught up and respond within the leader timeout. A single voter
//     keeps leading however slow the cluster is, but with three the leader needs timely responses, and elections slow
//     the cluster further.
//   - The leader must use the same upstream cluster as most voters. The offsets belong to one upstream cluster, and
//     sidecars of any other are rejected.
//   - If most sidecars run one revision, that revision has most of the votes. The others, such as canaries, tend to be
//     deleted or to fail together.
//   - When the cluster is stable, votes move to nodes that improve the placementScore, even the leader's vote.
//
// plan never returns a change that would leave the responsive voters without a majority.
func (v *roleView) plan() roleChange {
	self, ok := v.find(v.self)
	if !ok || self.role != voter || !v.hasQuorumAfter(noChange, "") {
		return roleChange{}
	}
	if v.countStaying() == 0 {
		return roleChange{} // everyone is leaving, so keep the configuration
	}
	rules := []func() roleChange{
		v.planLeaderExit,
		v.planUpstreamMismatch,
		v.planLostStandby,
		v.planLeavingVoter,
		v.planDeadVoter,
		v.planGrowth,
		v.planShrink,
		v.planStandbys,
		v.planRebalance,
	}
	for i, rule := range rules {
		if i > 0 && v.leaving(self) {
			break // leave the rest to the next leader
		}
		if c := rule(); c.kind != noChange && v.hasQuorumAfter(c.kind, c.id) {
			return c
		}
	}
	return roleChange{}
}

// prepare sorts the nodes and computes the fields that compareAsVoter uses.
//
// The newest revision (--revision) is that of the most recently started sidecar, and pods of other revisions are about
// to be replaced. Neither the name of a revision nor its first start can decide this: names are unordered, and a
// rollback makes an old revision the newest again, possibly with some of its pods still running. Anchors are compared
// separately. A wrong clock or a restarted old pod at worst makes a few votes move twice, because being newest
// never triggers a change.
func (v *roleView) prepare() {
	slices.SortFunc(v.nodes, func(a, b *roleNode) int { return cmp.Compare(a.id, b.id) })
	newest := map[bool]*roleNode{false: {}, true: {}}
	for _, n := range v.nodes {
		if n.state == gossip.Alive && n.startedAt > newest[n.anchor].startedAt {
			newest[n.anchor] = n
		}
	}
	v.markMinority()

	voters, wanted := v.filter(voter, v.staying), v.targetVoters()
	v.minorityVotes = wanted / 2
	for _, n := range v.nodes {
		n.currentRevision = n.revision == newest[n.anchor].revision
		n.score, n.scoreAdded = v.scoreWith(voters, n, wanted)
	}
}

// markMinority sets inMinority. Anchors are deployed separately, and do not count.
func (v *roleView) markMinority() {
	total, sidecars := 0, map[string]int{}
	for _, n := range v.nodes {
		if v.staying(n) && !n.anchor {
			total++
			sidecars[n.revision]++
		}
	}

	for revision, count := range sidecars {
		if count > total/2 {
			for _, n := range v.nodes {
				n.inMinority = !n.anchor && n.revision != revision
			}
		}
	}
}

func (v *roleView) find(id string) (*roleNode, bool) {
	i, found := slices.BinarySearchFunc(v.nodes, id, func(n *roleNode, id string) int { return cmp.Compare(n.id, id) })
	if !found {
		return &roleNode{}, false
	}
	return v.nodes[i], true
}

// countStaying returns the number of staying nodes. It skips excluded forwarders, which cannot become voters.
func (v *roleView) countStaying() (count int) {
	for _, n := range v.nodes {
		if v.staying(n) && (n.role != forwarder || !n.excluded) {
			count++
		}
	}
	return count
}

// hasQuorumAfter reports whether the responsive voters would be a majority after the change.
func (v *roleView) hasQuorumAfter(kind changeKind, id string) bool {
	voters, responsive := 0, 0
	for _, n := range v.nodes {
		votes := n.role == voter
		if n.id == id {
			switch kind {
			case promote:
				votes = true
			case demote, removeServer:
				votes = false
			}
		}
		if votes {
			voters++
			if n.inContact || n.id == v.self {
				responsive++
			}
		}
	}
	return responsive > voters/2
}

// targetVoters returns the number of voters to grow to. retainedVoters, which also counts crashed voters, is the number
// to shrink to.
func (v *roleView) targetVoters() int { return votersFor(v.countStaying(), v.maxVoters) }
func (v *roleView) retainedVoters() int {
	return votersFor(v.countStaying()+len(v.filter(voter, v.crashed)), v.maxVoters)
}

// planLeaderExit handles a leader that is leaving. It transfers leadership, first promoting another voter if there is
// none. If the transfers fail, the leader demotes itself, and the others hold an election after their timeout.
//
// The leader demotes itself only if the other responsive voters are a majority of all current voters. Otherwise a voter
// that receives TimeoutNow late could start a new term while the demotion is only in the leader's log. The leader could
// then not campaign, and would refuse to vote for shorter logs.
func (v *roleView) planLeaderExit() roleChange {
	if self, _ := v.find(v.self); !v.leaving(self) {
		return roleChange{}
	}
	if transferees := v.filter(voter, v.staying); len(transferees) > 0 {
		others := v.filter(voter, func(n *roleNode) bool { return n.id != v.self && n.inContact })
		if v.failedTransfers >= maxTransferAttempts && len(others) > len(v.filter(voter, nil))/2 {
			return roleChange{kind: demote, id: v.self, why: "leader is leaving and leadership transfers failed"}
		}
		if v.now.Before(v.nextTransfer) || v.expectsDepartures() {
			return roleChange{}
		}
		return roleChange{kind: transferLeadership, id: v.pickTransferee(transferees), why: "leader is leaving"}
	}
	if ready := v.candidates(0); len(ready) > 0 {
		return roleChange{kind: promote, id: ready[0].id, why: "only voter is leaving"}
	}
	return v.planStandbys()
}

// expectsDepartures reports whether a leaving leader should keep serving for a moment. Pods that stop together announce
// that at slightly different times, and the leadership should go to one that stays.
func (v *roleView) expectsDepartures() bool {
	self, _ := v.find(v.self)
	return v.age(self.stateSince) < 2*v.timing.leaveTogether && slices.ContainsFunc(v.nodes, func(n *roleNode) bool {
		return n.state == gossip.Leaving && v.age(n.stateSince) < v.timing.leaveTogether
	})
}

// pickTransferee returns the voter that can become leader soonest, preferring those with the leader's upstream cluster,
// and those that a rollout is not about to replace.
func (v *roleView) pickTransferee(transferees []*roleNode) string {
	self, _ := v.find(v.self)
	return slices.MaxFunc(transferees, func(a, b *roleNode) int {
		return cmp.Or(
			boolCompare(a.upstream == self.upstream, b.upstream == self.upstream),
			boolCompare(a.ready, b.ready),
			boolCompare(a.currentRevision, b.currentRevision),
			cmp.Compare(a.match, b.match),
			cmp.Compare(b.id, a.id),
		)
	}).id
}

// planUpstreamMismatch transfers leadership if most voters use a different upstream cluster than the leader. That
// happens when a staging sidecar joins by mistake, or when the upstream cluster is being replaced.
func (v *roleView) planUpstreamMismatch() roleChange {
	self, _ := v.find(v.self)
	if self.upstream == "" || v.failedTransfers >= maxTransferAttempts || v.now.Before(v.nextTransfer) {
		return roleChange{}
	}
	voters := v.filter(voter, nil)
	for _, transferee := range v.filter(voter, v.staying) {
		same := 0
		for _, n := range voters {
			if n.upstream == transferee.upstream {
				same++
			}
		}
		if transferee.upstream != "" && transferee.upstream != self.upstream && same > len(voters)/2 {
			transferees := v.filter(voter, func(n *roleNode) bool {
				return v.staying(n) && n.upstream == transferee.upstream
			})
			to := v.pickTransferee(transferees)
			return roleChange{kind: transferLeadership, id: to, why: "most voters use a different upstream cluster"}
		}
	}
	return roleChange{}
}

// planLostStandby removes standbys that have left, died or become unreachable.
func (v *roleView) planLostStandby() roleChange {
	forwarders := v.eligibleForwarders()
	for _, n := range v.filter(standby, nil) {
		switch {
		case v.leaving(n):
			return roleChange{kind: removeServer, id: n.id, why: "standby is leaving"}
		case v.unreachable(n) && len(forwarders) > 0:
			newcomer := slices.MinFunc(forwarders, v.compareAsStandby)
			return roleChange{kind: removeServer, id: n.id, why: "standby is unreachable", newcomer: newcomer}
		case v.live(n):
		case n.state == gossip.Unknown && v.age(n.stateSince) >= v.timing.absentTimeout:
			return roleChange{kind: removeServer, id: n.id, why: "standby is unknown to gossip"}
		case n.state == gossip.Failed && v.age(n.stateSince) >= v.timing.deadTimeout:
			return roleChange{kind: removeServer, id: n.id, why: "standby is down"}
		}
	}
	return roleChange{}
}

// planLeavingVoter removes voters that are leaving or have left, in the order in which they announced it.
func (v *roleView) planLeavingVoter() roleChange {
	leavers := v.filter(voter, v.leaving)
	if len(leavers) == 0 {
		return roleChange{}
	}
	leaver := slices.MinFunc(leavers, func(a, b *roleNode) int {
		return cmp.Or(
			boolCompare(b.state == gossip.Left, a.state == gossip.Left),
			a.stateSince.Compare(b.stateSince),
			cmp.Compare(a.id, b.id),
		)
	})
	if len(v.filter(voter, v.staying)) < v.targetVoters() && len(v.filter(voter, nil)) <= v.targetVoters() {
		if ready := v.candidates(0); len(ready) > 0 {
			return roleChange{kind: promote, id: ready[0].id, why: "voter is leaving"}
		}
		if leaver.state == gossip.Leaving && v.age(leaver.stateSince) < v.timing.leaveGrace {
			if c := v.planStandbys(); c.kind == addStandby {
				return c
			}
			if len(v.filter(standby, v.staying)) > 0 {
				return roleChange{} // wait for the standby to catch up
			}
		}
	}
	if v.hasQuorumAfter(removeServer, leaver.id) {
		return roleChange{kind: removeServer, id: leaver.id, why: "voter is leaving"}
	}
	// Removing the leaving voter would lose the quorum, so demote a dead voter first.
	for _, n := range v.filter(voter, v.crashed) {
		return roleChange{kind: demote, id: n.id, why: "failed voter prevents another from leaving"}
	}
	return roleChange{}
}

// planDeadVoter replaces crashed voters.
func (v *roleView) planDeadVoter() roleChange {
	dead := v.filter(voter, v.crashed)
	if len(dead) == 0 {
		return roleChange{}
	}

	first := slices.MinFunc(dead, func(a, b *roleNode) int {
		return cmp.Or(cmp.Compare(v.deadFor(b), v.deadFor(a)), cmp.Compare(a.id, b.id))
	})
	deadFor := v.deadFor(first)
	remaining := len(v.filter(voter, nil)) - 1
	leavesEnough := remaining >= v.minVoters()

	if deadFor >= v.timing.deadTimeout {
		needsNoReplacement := leavesEnough && remaining%2 == 1
		hasReplacement := len(v.candidates(v.timing.minReadyToReplace)) > 0
		if needsNoReplacement || hasReplacement {
			return roleChange{kind: demote, id: first.id, why: "replacing a failed voter"}
		}
	}

	mayShrink := leavesEnough && (remaining >= v.targetVoters() || len(dead) > 1)
	if deadFor >= v.timing.deadUnreplacedTimeout && mayShrink {
		return roleChange{kind: demote, id: first.id, why: "voter is down"}
	}
	return roleChange{}
}

// minVoters returns the number of voters below which crashes never shrink the cluster.
func (v *roleView) minVoters() int { return min(3, v.maxVoters) }

// planGrowth promotes standbys.
func (v *roleView) planGrowth() roleChange {
	voters := len(v.filter(voter, nil))
	if voters >= v.targetVoters() || len(v.filter(voter, v.crashed)) > 0 {
		return roleChange{}
	}

	var minReady, minSteady time.Duration
	needed := 1
	if voters%2 == 1 {
		// Grow to the next odd number or not at all: an even number of voters survives no additional failure.
		needed = 2
		minSteady = v.timing.minSteady
		if voters >= 3 {
			minReady = v.timing.minReady
		}
	}

	ready := slices.DeleteFunc(v.candidates(minReady), func(n *roleNode) bool {
		// A slow standby is accepted eventually, because a slow voter is better than none.
		return n.steadyFor < minSteady && v.age(n.readySince) < v.timing.deadUnreplacedTimeout
	})
	if len(ready) >= needed {
		return roleChange{kind: promote, id: ready[0].id, why: "too few voters"}
	}
	return roleChange{}
}

// planShrink demotes a surplus voter, choosing the one whose removal leaves the best placementScore.
func (v *roleView) planShrink() roleChange {
	voters := v.filter(voter, nil)
	if len(voters) <= v.retainedVoters() || len(v.filter(voter, v.crashed)) > 0 {
		return roleChange{}
	}
	others := slices.DeleteFunc(slices.Clone(voters), func(n *roleNode) bool { return n.id == v.self })
	if len(others) == 0 {
		return roleChange{}
	}
	worst := slices.MaxFunc(others, func(a, b *roleNode) int {
		return cmp.Or(
			v.scoreOf(without(voters, a.id)).compare(v.scoreOf(without(voters, b.id))),
			boolCompare(!a.ready, !b.ready),
			boolCompare(!a.currentRevision, !b.currentRevision),
			compareVersions(b.version, a.version),
			cmp.Compare(b.match, a.match),
			cmp.Compare(a.id, b.id),
		)
	})
	return roleChange{kind: demote, id: worst.id, why: "too many voters"}
}

// planStandbys keeps maxStandbys standbys, if there are enough nodes.
func (v *roleView) planStandbys() roleChange {
	standbys := v.filter(standby, v.staying)
	if len(standbys) > maxStandbys {
		worst := slices.MaxFunc(standbys, v.compareAsVoter)
		return roleChange{kind: removeServer, id: worst.id, why: "too many standbys"}
	}
	if len(standbys) == maxStandbys {
		return roleChange{}
	}
	if forwarders := v.eligibleForwarders(); len(forwarders) > 0 {
		best := slices.MinFunc(forwarders, v.compareAsStandby)
		return roleChange{kind: addStandby, id: best.id, why: "too few standbys", newcomer: best}
	}
	return roleChange{}
}

// eligibleForwarders returns the forwarders that could become standbys.
func (v *roleView) eligibleForwarders() []*roleNode {
	return v.filter(forwarder, func(n *roleNode) bool { return n.state == gossip.Alive && !n.excluded })
}

// planRebalance improves voter placement once the cluster is stable. It moves a vote to an anchor, to the majority's
// revision, to a zone or machine that has none, or off a spot machine.
func (v *roleView) planRebalance() roleChange {
	voters := v.filter(voter, nil)
	if len(voters) != v.targetVoters() || len(v.filter(voter, v.staying)) != len(voters) {
		return roleChange{}
	}
	score := v.scoreOf(voters)
	better := func(n *roleNode) bool { return n.score.compare(score) > 0 }
	for _, n := range v.candidates(v.timing.minReady) {
		if !better(n) {
			continue
		}
		others := without(voters, v.self)
		canReplace := func(out *roleNode) bool { return v.scoreOf(append(without(voters, out.id), n)).compare(score) > 0 }
		if !slices.ContainsFunc(others, canReplace) {
			if len(others) == 0 || v.failedTransfers >= maxTransferAttempts || v.now.Before(v.nextTransfer) {
				continue
			}
			to := v.pickTransferee(others)
			return roleChange{kind: transferLeadership, id: to, why: "better voter candidate must replace the leader"}
		}
		if n.score.excess < score.excess {
			return roleChange{kind: promote, id: n.id, why: "most sidecars' revision has too few votes"}
		}
		return roleChange{kind: promote, id: n.id, why: "better placement (anchor, zone, machine or non-spot)"}
	}
	standbys := v.filter(standby, v.staying)
	if len(standbys) < maxStandbys || slices.ContainsFunc(standbys, better) {
		return roleChange{}
	}
	forwarders := v.eligibleForwarders()
	if len(forwarders) == 0 {
		return roleChange{}
	}
	// Consider only the forwarder that would be added next. Otherwise two nodes could keep replacing each other.
	best, worst := slices.MinFunc(forwarders, v.compareAsStandby), slices.MaxFunc(standbys, v.compareAsVoter)
	if better(best) && v.compareAsVoter(best, worst) < 0 && v.age(best.stateSince) >= v.timing.minReady {
		why := "making way for a better voter candidate"
		return roleChange{kind: removeServer, id: worst.id, why: why, newcomer: best}
	}
	return roleChange{}
}
