package replicate

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// nodeRole is a node's role in raft's configuration.
type nodeRole uint8

const (
	forwarder nodeRole = iota // not in the configuration: it runs no raft
	standby                   // a non-voter
	voter
)

func (r nodeRole) String() string { return [...]string{RoleForwarder, RoleStandby, RoleVoter}[r] }

// roleNode is everything known of one node: raft's configuration, gossip and health combined.
type roleNode struct {
	id      string
	process string // gossip's name for this run of it
	role    nodeRole
	state   gossipState // 0: gossip does not know it
	since   time.Time   // of state, as far as this leader knows

	contact      bool          // it has answered raft within the last second
	contactSince time.Time     // since when contact has its value
	ready        bool          // autopilot calls it healthy: in contact, in our term, not far behind
	readySince   time.Time     // since when ready has its value
	match        uint64        // what it has of our log
	steady       time.Duration // for how long it has answered within raft's lease

	anchor, spot                     bool   // --role anchor, --spot
	revision, zone, machine, version string //
	upstream                         string // the Kafka cluster that it serves; empty: not yet known
	started                          int64  // when this run began, by its own clock
	// Set by arrange: whether its revision is the newest, and what the voters would be worth with it; see worthWith.
	currentRevision   bool
	score, scoreAdded placementScore

	excluded bool          // it was unreachable as a standby, or did not answer when it was to become one
	backoff  time.Duration // how long it was barred when it last did not answer; 0: it did, or was not asked
}

// roleView is what plan looks at: every node of the configuration and of gossip, once, except those of --role client, which
// are always forwarders.
type roleView struct {
	self            string
	maxVoters       int
	now             time.Time
	nodes           []*roleNode // ordered by id
	failedTransfers int         // how often leadership could not be handed over
	nextTransfer    time.Time   // when that may be retried
	timing          roleTiming
}

// roleTiming holds plan's times.
type roleTiming struct {
	stable          time.Duration // how long a standby must have been ready to grow beyond three voters, or to replace one
	steady          time.Duration // how long a standby must have answered as a voter must, for one voter to become three at once
	replacement     time.Duration // how long a standby must have been ready to take a dead voter's place
	dead            time.Duration // how long a voter must be dead before a ready standby replaces it, or a standby to be dropped
	deadUnreplaced  time.Duration // the same for a voter without a replacement; and how long a ready standby may be too slow to vote
	absent          time.Duration // how long a standby must be unknown to gossip to be dropped
	leaveGrace      time.Duration // how long a leaver is kept for its replacement
	unreachable     time.Duration // how long a server that gossip calls alive may be out of contact
	exclusion       time.Duration // how long an unreachable standby is not tried again
	minExclusion    time.Duration // the same for a forwarder that did not answer when needed, doubling up to barred
	transferBackoff time.Duration // for so long raft takes entries after a failed hand-over, doubling
}

// In a fresh cluster only the standbys' catching up is waited for.
var defaultRoleTiming = roleTiming{
	stable: 10 * time.Second, steady: time.Second, replacement: 2 * time.Second, dead: 5 * time.Second, deadUnreplaced: 30 * time.Second,
	absent: 2 * time.Second, leaveGrace: 2 * time.Second, unreachable: 15 * time.Second, exclusion: time.Minute, minExclusion: 5 * time.Second, transferBackoff: 500 * time.Millisecond,
}

// Limits of a configuration.
const (
	maxStandbys         = 2
	maxTransferAttempts = 2           // attempts, if it is optional; raft takes no entries meanwhile
	maxTrailingLogs     = 250         // a standby this far behind may still become a voter
	maxContact          = time.Second // 200 ms, autopilot's default, is too tight under a CPU quota
)

// changeKind is what is done to one server.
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

// roleChange is one step. Why is for the log.
type roleChange struct {
	kind changeKind
	id   string
	why  string
	// newcomer is the forwarder that benefits from the change, if any. Being named by gossip proves little: it has to answer
	// first.
	newcomer *roleNode
}

// unreachable says that gossip finds a server well, but raft has not heard it for too long.
func (v *roleView) unreachable(n *roleNode) bool {
	return n.id != v.self && n.role != forwarder && !n.contact && v.age(n.contactSince) >= v.timing.unreachable
}

// live says that a node runs. If it answers raft it does, whatever gossip says.
func (v *roleView) live(n *roleNode) bool {
	switch {
	case n.id == v.self:
		return true
	case n.state == gossipAlive || n.state == gossipLeaving:
		return !v.unreachable(n)
	}
	return n.contact && n.state != gossipLeft
}

// staying says that a node runs and will not leave.
func (v *roleView) staying(n *roleNode) bool { return v.live(n) && !v.leaving(n) }

// leaving says that a node has said it leaves.
func (v *roleView) leaving(n *roleNode) bool {
	return n.state == gossipLeaving || n.state == gossipLeft
}

// crashed says that a server is dead without notice.
func (v *roleView) crashed(n *roleNode) bool { return !v.live(n) && !v.leaving(n) }

// deadFor is how long ago a server crashed.
func (v *roleView) deadFor(n *roleNode) time.Duration {
	if v.unreachable(n) {
		return v.age(n.contactSince)
	}
	return v.age(n.since)
}

func (v *roleView) age(since time.Time) time.Duration { return v.now.Sub(since) }

func (v *roleView) filter(role nodeRole, is func(*roleNode) bool) (found []*roleNode) {
	for _, n := range v.nodes {
		if n.role == role && (is == nil || is(n)) {
			found = append(found, n)
		}
	}
	return found
}

// votersFor is how many voters a cluster of n has. Two have no failover anyway; one voter at least does not need the other.
func votersFor(n, most int) int {
	switch {
	case n <= 0:
		return 0
	case n <= 2:
		return 1
	case n <= 4:
		return 3
	}
	return most
}

// plan gives the next change, one at a time: it reads the configuration again after each. Only the leader calls it.
//
//   - A leaver is taken out at once, after a replacement has become a voter if there is one; the voters then shrink with the
//     cluster, down to one.
//   - A voter that crashed is demoted when a ready standby can take its place, which is then promoted: the other order would
//     raise the quorum while a voter is missing (as raft-autopilot does it). Without a replacement it stays, unless three
//     voters remain; its death alone never makes the cluster smaller.
//   - Growth goes by two, when both candidates have caught up and would have kept the lease. A lone voter leads however slow
//     everything is; one of three has to hear from another in time, and elections cost a slow cluster the time it lacks.
//   - The leader must serve the same Kafka as most voters: the offsets belong to one, and the others are refused.
//   - Once all is calm, votes move to nodes that make the voters worth more, even the leader's.
//
// No change is planned that would leave the answering voters without a majority.
func (v *roleView) plan() roleChange {
	self, there := v.find(v.self)
	if !there || self.role != voter || !v.hasQuorumAfter(noChange, "") {
		return roleChange{}
	}
	if v.countStaying() == 0 {
		return roleChange{} // all leave: the configuration is kept as it is
	}
	rules := []func() roleChange{v.planLeaderExit, v.planUpstream, v.planLostStandby, v.planLeavingVoter, v.planDeadVoter, v.planGrowth, v.planShrink, v.planStandbys, v.planRebalance}
	for i, rule := range rules {
		if i > 0 && v.leaving(self) {
			break // the next leader continues
		}
		if c := rule(); c.kind != noChange && v.hasQuorumAfter(c.kind, c.id) {
			return c
		}
	}
	return roleChange{}
}

// prepare orders the nodes, and determines what decides preference.
//
// The newest revision (--revision) is that of the sidecar started last. Pods of the others are about to be replaced. Names
// have no order, and a roll-back makes an old one the newest again, some of whose pods may never have gone; so neither the
// name nor the first start decides. Anchors have their own revisions. A wrong clock, or a restarted old pod, costs some
// votes that move twice, no more: no change is made because of a revision alone.
func (v *roleView) prepare() {
	slices.SortFunc(v.nodes, func(a, b *roleNode) int { return cmp.Compare(a.id, b.id) })
	newest := map[bool]*roleNode{false: {}, true: {}}
	for _, n := range v.nodes {
		if n.state == gossipAlive && n.started > newest[n.anchor].started {
			newest[n.anchor] = n
		}
	}
	voters, wanted := v.filter(voter, v.staying), v.targetVoters()
	for _, n := range v.nodes {
		n.currentRevision = n.revision == newest[n.anchor].revision
		n.score, n.scoreAdded = scoreWith(voters, n, wanted)
	}
}

func (v *roleView) find(id string) (*roleNode, bool) {
	i, found := slices.BinarySearchFunc(v.nodes, id, func(n *roleNode, id string) int { return cmp.Compare(n.id, id) })
	if !found {
		return &roleNode{}, false
	}
	return v.nodes[i], true
}

// countStaying counts. A node that cannot be a standby cannot become a voter either.
func (v *roleView) countStaying() (count int) {
	for _, n := range v.nodes {
		if v.staying(n) && (n.role != forwarder || !n.excluded) {
			count++
		}
	}
	return count
}

// hasQuorumAfter says whether the answering voters are a majority after a change.
func (v *roleView) hasQuorumAfter(kind changeKind, id string) bool {
	voters, answer := 0, 0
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
			if n.contact || n.id == v.self {
				answer++
			}
		}
	}
	return answer > voters/2
}

// targetVoters is how many voters there should be; the cluster does not shrink below keep, which counts the dead.
func (v *roleView) targetVoters() int { return votersFor(v.countStaying(), v.maxVoters) }
func (v *roleView) retainedVoters() int {
	return votersFor(v.countStaying()+len(v.filter(voter, v.crashed)), v.maxVoters)
}

// planLeaderExit: we ourselves want to leave. First another voter must lead, and before that there must be one. If none takes
// over, we give up our vote, and so leadership: the others then elect a leader themselves, a time-out later.
func (v *roleView) planLeaderExit() roleChange {
	if self, _ := v.find(v.self); !v.leaving(self) {
		return roleChange{}
	}
	if transferees := v.filter(voter, v.staying); len(transferees) > 0 {
		if v.failedTransfers >= maxTransferAttempts && v.hasQuorumAfter(demote, v.self) {
			return roleChange{kind: demote, id: v.self, why: "the leader leaves, and no other voter takes over"}
		}
		if v.now.Before(v.nextTransfer) {
			return roleChange{}
		}
		return roleChange{kind: transferLeadership, id: v.pickTransferee(transferees), why: "the leader leaves"}
	}
	if ready := v.candidates(0); len(ready) > 0 {
		return roleChange{kind: promote, id: ready[0].id, why: "the only voter leaves"}
	}
	return v.planStandbys()
}

// pickTransferee is the voter that can lead soonest, preferably one that serves the leader's Kafka.
func (v *roleView) pickTransferee(transferees []*roleNode) string {
	self, _ := v.find(v.self)
	return slices.MaxFunc(transferees, func(a, b *roleNode) int {
		return cmp.Or(boolCompare(a.upstream == self.upstream, b.upstream == self.upstream), boolCompare(a.ready, b.ready), cmp.Compare(a.match, b.match), cmp.Compare(b.id, a.id))
	}).id
}

// planUpstream: a stray sidecar of staging in this cluster, or the last sidecar of a replaced Kafka, must not lead the
// others.
func (v *roleView) planUpstream() roleChange {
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
			transferees := v.filter(voter, func(n *roleNode) bool { return v.staying(n) && n.upstream == transferee.upstream })
			return roleChange{kind: transferLeadership, id: v.pickTransferee(transferees), why: "the leader serves another Kafka than most voters"}
		}
	}
	return roleChange{}
}

// planLostStandby drops standbys that left or died.
func (v *roleView) planLostStandby() roleChange {
	idle := v.eligibleForwarders()
	for _, n := range v.filter(standby, nil) {
		switch {
		case v.leaving(n):
			return roleChange{kind: removeServer, id: n.id, why: "a standby leaves"}
		case v.unreachable(n) && len(idle) > 0:
			return roleChange{kind: removeServer, id: n.id, why: "a standby cannot be reached", newcomer: slices.MinFunc(idle, v.standbyPreference)}
		case v.live(n):
		case n.state == 0 && v.age(n.since) >= v.timing.absent:
			return roleChange{kind: removeServer, id: n.id, why: "a standby is unknown"}
		case n.state == gossipFailed && v.age(n.since) >= v.timing.dead:
			return roleChange{kind: removeServer, id: n.id, why: "a standby is dead"}
		}
	}
	return roleChange{}
}

// planLeavingVoter removes voters that want to leave or are gone, by order of notice.
func (v *roleView) planLeavingVoter() roleChange {
	leavers := v.filter(voter, v.leaving)
	if len(leavers) == 0 {
		return roleChange{}
	}
	leaver := slices.MinFunc(leavers, func(a, b *roleNode) int {
		return cmp.Or(boolCompare(b.state == gossipLeft, a.state == gossipLeft), a.since.Compare(b.since), cmp.Compare(a.id, b.id))
	})
	if len(v.filter(voter, v.staying)) < v.targetVoters() && len(v.filter(voter, nil)) <= v.targetVoters() {
		if ready := v.candidates(0); len(ready) > 0 {
			return roleChange{kind: promote, id: ready[0].id, why: "a voter leaves"}
		}
		if leaver.state == gossipLeaving && v.age(leaver.since) < v.timing.leaveGrace {
			if c := v.planStandbys(); c.kind == addStandby {
				return c
			}
			if len(v.filter(standby, v.staying)) > 0 {
				return roleChange{} // it will have caught up soon
			}
		}
	}
	if v.hasQuorumAfter(removeServer, leaver.id) {
		return roleChange{kind: removeServer, id: leaver.id, why: "a voter leaves"}
	}
	// A dead voter is in the way. If the leaver went anyway the quorum would be lost.
	for _, n := range v.filter(voter, v.crashed) {
		return roleChange{kind: demote, id: n.id, why: "a dead voter keeps others from leaving"}
	}
	return roleChange{}
}

// planDeadVoter replaces voters that crashed.
func (v *roleView) planDeadVoter() roleChange {
	dead := v.filter(voter, v.crashed)
	if len(dead) == 0 {
		return roleChange{}
	}
	first := slices.MinFunc(dead, func(a, b *roleNode) int {
		return cmp.Or(cmp.Compare(v.deadFor(b), v.deadFor(a)), cmp.Compare(a.id, b.id))
	})
	age, left := v.deadFor(first), len(v.filter(voter, nil))-1
	odd := left%2 == 1
	if age >= v.timing.dead && (odd && left >= v.minVoters() || len(v.candidates(v.timing.replacement)) > 0) {
		return roleChange{kind: demote, id: first.id, why: "a dead voter is replaced"}
	}
	if age >= v.timing.deadUnreplaced && left >= v.minVoters() && (left >= v.targetVoters() || len(dead) > 1) {
		return roleChange{kind: demote, id: first.id, why: "a voter is dead"}
	}
	return roleChange{}
}

// minVoters: crashes leave no fewer.
func (v *roleView) minVoters() int { return min(3, v.maxVoters) }

// planGrowth promotes standbys.
func (v *roleView) planGrowth() roleChange {
	voters := len(v.filter(voter, nil))
	if voters >= v.targetVoters() || len(v.filter(voter, v.crashed)) > 0 {
		return roleChange{}
	}
	stable, steady, needed := time.Duration(0), time.Duration(0), 1
	if voters%2 == 1 { // to the next odd number, or not at all
		steady, needed = v.timing.steady, 2
		if voters >= 3 {
			stable = v.timing.stable
		}
	}
	ready := slices.DeleteFunc(v.candidates(stable), func(n *roleNode) bool {
		return n.steady < steady && v.age(n.readySince) < v.timing.deadUnreplaced // a slow voter is better than none
	})
	if len(ready) >= needed {
		return roleChange{kind: promote, id: ready[0].id, why: "more voters are wanted"}
	}
	return roleChange{}
}

// planShrink demotes surplus voters: the one without which the others are worth most.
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
		return cmp.Or(scoreOf(without(voters, a.id)).compare(scoreOf(without(voters, b.id))), boolCompare(!a.ready, !b.ready),
			boolCompare(!a.currentRevision, !b.currentRevision), compareVersions(b.version, a.version), cmp.Compare(b.match, a.match), cmp.Compare(a.id, b.id))
	})
	return roleChange{kind: demote, id: worst.id, why: "fewer voters are wanted"}
}

// planStandbys keeps two standbys, if there are any.
func (v *roleView) planStandbys() roleChange {
	standbys := v.filter(standby, v.staying)
	if len(standbys) > maxStandbys {
		worst := slices.MaxFunc(standbys, v.preference)
		return roleChange{kind: removeServer, id: worst.id, why: "too many standbys"}
	}
	if len(standbys) == maxStandbys {
		return roleChange{}
	}
	if idle := v.eligibleForwarders(); len(idle) > 0 {
		best := slices.MinFunc(idle, v.standbyPreference)
		return roleChange{kind: addStandby, id: best.id, why: "a standby is wanted", newcomer: best}
	}
	return roleChange{}
}

// eligibleForwarders are those who could become standbys.
func (v *roleView) eligibleForwarders() []*roleNode {
	return v.filter(forwarder, func(n *roleNode) bool { return n.state == gossipAlive && !n.excluded })
}

// planRebalance moves a vote to an anchor, to a zone or machine without one, or away from a spot machine, once all is calm.
func (v *roleView) planRebalance() roleChange {
	voters := v.filter(voter, nil)
	if len(voters) != v.targetVoters() || len(v.filter(voter, v.staying)) != len(voters) {
		return roleChange{}
	}
	now := scoreOf(voters)
	better := func(n *roleNode) bool { return n.score.compare(now) > 0 }
	for _, n := range v.candidates(v.timing.stable) {
		if !better(n) {
			continue
		}
		others := without(voters, v.self)
		if !slices.ContainsFunc(others, func(out *roleNode) bool { return scoreOf(append(without(voters, out.id), n)).compare(now) > 0 }) {
			if len(others) == 0 || v.failedTransfers >= maxTransferAttempts || v.now.Before(v.nextTransfer) {
				continue
			}
			return roleChange{kind: transferLeadership, id: v.pickTransferee(others), why: "a better voter can only replace the leader"}
		}
		return roleChange{kind: promote, id: n.id, why: "there is a better voter: an anchor, elsewhere, or not a spot machine"}
	}
	standbys := v.filter(standby, v.staying)
	if len(standbys) < maxStandbys || slices.ContainsFunc(standbys, better) {
		return roleChange{}
	}
	idle := v.eligibleForwarders()
	if len(idle) == 0 {
		return roleChange{}
	}
	// The preferred one gets the place: gains for others do not count, or both would take turns.
	best, worst := slices.MinFunc(idle, v.standbyPreference), slices.MaxFunc(standbys, v.preference)
	if better(best) && v.preference(best, worst) < 0 && v.age(best.since) >= v.timing.stable {
		return roleChange{kind: removeServer, id: worst.id, why: "another would be a better voter", newcomer: best}
	}
	return roleChange{}
}

// candidates are the standbys that may become voters, best first: ready for at least stable, and not leaving.
func (v *roleView) candidates(stable time.Duration) []*roleNode {
	found := v.filter(standby, func(n *roleNode) bool {
		return n.state == gossipAlive && n.ready && v.age(n.readySince) >= stable
	})
	slices.SortFunc(found, v.preference)
	return found
}

// preference orders nodes, the best voter first: anchors, then the newest revision, then what the voters would be worth with
// it, then the newest version, as older ones are about to be replaced, then the longest present.
func (v *roleView) preference(a, b *roleNode) int {
	return cmp.Or(boolCompare(b.anchor, a.anchor), boolCompare(b.currentRevision, a.currentRevision), b.score.compare(a.score), b.scoreAdded.compare(a.scoreAdded),
		compareVersions(b.version, a.version), a.since.Compare(b.since), cmp.Compare(a.id, b.id))
}

// standbyPreference orders forwarders that may become standbys: those that were never silent are asked first, or an unreachable zone
// would keep all others waiting.
func (v *roleView) standbyPreference(a, b *roleNode) int {
	return cmp.Or(cmp.Compare(a.backoff, b.backoff), v.preference(a, b))
}

// placementScore says how good some voters are, most important first.
type placementScore struct {
	anchors         int // of them
	zones, machines int // they are spread over
	nonSpot         int // of them not on a spot machine
}

func (w placementScore) compare(o placementScore) int {
	return cmp.Or(cmp.Compare(w.anchors, o.anchors), cmp.Compare(w.zones, o.zones), cmp.Compare(w.machines, o.machines), cmp.Compare(w.nonSpot, o.nonSpot))
}

func scoreOf(voters []*roleNode) (w placementScore) {
	for i, n := range voters { // there are at most six
		before := voters[:i]
		if n.anchor {
			w.anchors++
		}
		if !n.spot {
			w.nonSpot++
		}
		if !slices.ContainsFunc(before, func(o *roleNode) bool { return o.zone == n.zone }) {
			w.zones++
		}
		if !slices.ContainsFunc(before, func(o *roleNode) bool { return o.zone == n.zone && o.machine == n.machine }) {
			w.machines++
		}
	}
	return w
}

// scoreWith is what the voters would be worth with n: at best in place of another, if there are enough, and in addition to
// all.
func scoreWith(voters []*roleNode, n *roleNode, wanted int) (best, onTop placementScore) {
	voters = append(without(voters, n.id), n)
	onTop = scoreOf(voters)
	if len(voters) <= wanted {
		return onTop, onTop
	}
	last := len(voters) - 1
	for i := range last {
		voters[i], voters[last] = voters[last], voters[i]
		if w := scoreOf(voters[:last]); w.compare(best) > 0 {
			best = w
		}
		voters[i], voters[last] = voters[last], voters[i]
	}
	return best, onTop
}

// without copies.
func without(nodes []*roleNode, id string) []*roleNode {
	return slices.DeleteFunc(slices.Clone(nodes), func(n *roleNode) bool { return n.id == id })
}

func boolCompare(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// compareVersions compares dotted numbers, and others as text.
func compareVersions(a, b string) int {
	return slices.CompareFunc(strings.FieldsFunc(a, isDot), strings.FieldsFunc(b, isDot), func(a, b string) int {
		x, errX := strconv.Atoi(strings.TrimPrefix(a, "v"))
		y, errY := strconv.Atoi(strings.TrimPrefix(b, "v"))
		if errX != nil || errY != nil {
			return cmp.Compare(a, b)
		}
		return cmp.Compare(x, y)
	})
}

func isDot(r rune) bool { return r == '.' || r == '-' || r == '+' }
