package replicate

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
)

// simNode is a sidecar's actual state, from which the leader's view is derived.
type simNode struct {
	id, zone, machine, version string
	revision, upstream         string
	anchor, spot               bool
	started                    time.Time
	role                       nodeRole
	state                      gossip.State
	since, contactSince        time.Time
	joined                     time.Time // when it became a standby
	unreachable                bool      // by raft, not by gossip
	barred                     time.Time // excluded until then
	slow                       time.Duration
	ready                      bool
	readySince                 time.Time
	contact                    bool
}

// roleSim applies plans to a simulated cluster.
type roleSim struct {
	start, now time.Time
	self       string
	max        int
	nodes      map[string]*simNode
	log        strings.Builder
	check      func(before, after roleView, c roleChange)
}

const simStep = 100 * time.Millisecond

func newRoleSim(max int) *roleSim {
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	return &roleSim{start: start, now: start, max: max, nodes: map[string]*simNode{}}
}

func (s *roleSim) join(id string) *simNode {
	n := &simNode{id: id, state: gossip.Alive, since: s.now, started: s.now, slow: 300 * time.Millisecond}
	s.nodes[id] = n
	if s.self == "" {
		s.self, n.role = id, voter
	}
	return n
}

func (s *roleSim) set(n *simNode, state gossip.State) {
	if n.state != state {
		n.state, n.since = state, s.now
	}
}

func (s *roleSim) runs(n *simNode) bool { return n.state == gossip.Alive || n.state == gossip.Leaving }

// observe updates raft's knowledge of each node.
func (s *roleSim) observe() {
	for _, n := range s.nodes {
		contact := n.role != forwarder && s.runs(n) && !n.unreachable
		if contact != n.contact {
			n.contact, n.contactSince = contact, s.now
		}
		ready := contact && (n.role == voter || s.now.Sub(n.joined) >= n.slow)
		if ready != n.ready {
			n.ready, n.readySince = ready, s.now
		}
	}
}

func (s *roleSim) view() roleView {
	v := roleView{self: s.self, maxVoters: s.max, now: s.now, timing: defaultRoleTiming}
	for _, id := range slices.Sorted(maps.Keys(s.nodes)) {
		n := s.nodes[id]
		v.nodes = append(v.nodes, &roleNode{
			id: id, role: n.role, state: n.state, stateSince: n.since, inContact: n.contact, contactSince: n.contactSince,
			ready: n.ready, readySince: n.readySince, steadyFor: time.Hour, excluded: s.now.Before(n.barred), zone: n.zone, machine: n.machine, version: n.version,
			revision: n.revision, upstream: n.upstream, anchor: n.anchor, spot: n.spot, startedAt: n.started.UnixMicro(),
		})
	}
	v.prepare()
	return v
}

// elect picks a new leader among the running voters if the current one is down.
func (s *roleSim) elect() {
	if n := s.nodes[s.self]; n != nil && s.runs(n) && n.role == voter && !n.unreachable {
		return
	}
	voters, alive := 0, []string{}
	for _, n := range s.nodes {
		if n.role == voter {
			voters++
			if s.runs(n) && !n.unreachable {
				alive = append(alive, n.id)
			}
		}
	}
	if len(alive) > voters/2 {
		slices.Sort(alive)
		s.lead(alive[0])
	}
}

func (s *roleSim) lead(id string) {
	s.self = id
	for _, n := range s.nodes { // a new leader has had no contact yet
		n.contact, n.contactSince, n.ready, n.readySince = false, s.now, false, s.now
	}
	fmt.Fprintf(&s.log, "%7s  %s leads\n", s.now.Sub(s.start), id)
	s.observe()
}

// step applies the next planned change. It returns false if there is none.
func (s *roleSim) step() bool {
	s.elect()
	s.observe()
	before := s.view()
	c := before.plan()
	if c.kind == noChange {
		return false
	}
	fmt.Fprintf(&s.log, "%7s  %s %s: %s\n", s.now.Sub(s.start), c.kind, c.id, c.why)
	n := s.nodes[c.id]
	switch c.kind {
	case addStandby:
		n.role, n.joined, n.contactSince = standby, s.now, s.now
	case promote:
		n.role = voter
	case demote:
		n.role = standby
	case removeServer:
		n.role = forwarder
		if n.unreachable {
			n.barred = s.now.Add(defaultRoleTiming.maxExclusion)
		}
	case transferLeadership:
		s.lead(c.id)
	}
	s.observe()
	if s.check != nil {
		s.check(before, s.view(), c)
	}
	return true
}

func (s *roleSim) run(d time.Duration) {
	for end := s.now.Add(d); ; s.now = s.now.Add(simStep) {
		for n := 0; s.step(); n++ {
			if n > 50 {
				panic("no end of changes:\n" + s.log.String())
			}
		}
		if !s.now.Before(end) {
			return
		}
	}
}

func (s *roleSim) roles() string {
	byRole := map[nodeRole][]string{}
	for _, n := range s.nodes {
		id := n.id
		if !s.runs(n) {
			id += "(" + n.state.String() + ")"
			if n.role == forwarder {
				continue
			}
		}
		byRole[n.role] = append(byRole[n.role], id)
	}
	for _, ids := range byRole {
		slices.Sort(ids)
	}
	text := "leader " + s.self + ", voters " + strings.Join(byRole[voter], " ") + ", standbys " + strings.Join(byRole[standby], " ")
	if n := len(byRole[forwarder]); n > 0 {
		text += fmt.Sprint(", forwarders ", n)
	}
	return text
}

// Each script follows one cluster as sidecars join, crash and leave, and shows what the leader does. The commands are:
//   - cluster [max=5]: start a new cluster.
//   - join IDs [zone=] [machine=] [version=] [revision=] [anchor=] [spot=] [slow=] [upstream=]: add sidecars. The
//     first one bootstraps.
//   - crash, back, leave, gone, forget, cut or heal IDs: change the state of sidecars.
//   - run 10s: advance time, then print the changes made and the resulting roles.
func TestRolesFollowTheCluster(t *testing.T) {
	datadriven.Walk(t, "testdata/roles", func(t *testing.T, path string) {
		var s *roleSim
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			args := map[string]string{}
			var ids []string
			for _, a := range d.CmdArgs {
				if len(a.Vals) == 0 {
					ids = append(ids, a.Key)
				} else {
					args[a.Key] = a.Vals[0]
				}
			}
			if d.Cmd == "cluster" {
				s = newRoleSim(3)
				if most := args["max"]; most != "" {
					s.max, _ = strconv.Atoi(most)
				}
				return ""
			}
			if d.Cmd == "run" {
				for _, in := range ids {
					length, err := time.ParseDuration(in)
					if err != nil {
						t.Fatal(err)
					}
					s.run(length)
				}
				defer s.log.Reset()
				return s.log.String() + s.roles() + "\n"
			}
			for _, id := range expandIDs(ids) {
				simCommand(t, s, d.Cmd, id, args)
			}
			return ""
		})
	})
}

// expandIDs expands "f01-03" to f01, f02 and f03.
func expandIDs(ids []string) (all []string) {
	for _, id := range ids {
		first, last, found := strings.Cut(id, "-")
		if !found {
			all = append(all, id)
			continue
		}
		from, _ := strconv.Atoi(first[1:])
		to, _ := strconv.Atoi(last)
		for i := from; i <= to; i++ {
			all = append(all, fmt.Sprintf("%s%0*d", first[:1], len(last), i))
		}
	}
	return all
}

func simCommand(t *testing.T, s *roleSim, command, id string, args map[string]string) {
	t.Helper()
	n := s.nodes[id]
	if n == nil && command != "join" {
		t.Fatalf("no node is named %s", id)
	}
	switch command {
	case "join":
		n = s.join(id)
		n.zone, n.machine, n.version = args["zone"], args["machine"], args["version"]
		n.revision, n.upstream, n.anchor, n.spot = args["revision"], args["upstream"], args["anchor"] != "", args["spot"] != ""
		if slow := args["slow"]; slow != "" {
			n.slow, _ = time.ParseDuration(slow)
		}
	case "crash":
		s.set(n, gossip.Failed)
	case "forget":
		s.set(n, 0)
	case "back":
		s.set(n, gossip.Alive)
		n.joined, n.started = s.now, s.now
	case "leave":
		s.set(n, gossip.Leaving)
	case "gone":
		s.set(n, gossip.Left)
	case "cut":
		n.unreachable = true
	case "heal":
		n.unreachable = false
	default:
		t.Fatalf("unknown command %s", command)
	}
}

// Under random events, no change loses an existing quorum, and the roles settle to the expected counts.
func TestPlanNeverLosesQuorum(t *testing.T) {
	rounds := tier.Size(2, 15, 60)
	if os.Getenv("ROLES_SOAK") != "" {
		rounds *= 50
	}
	for seed := range testseed.Each(t, 0, rounds) {
		random := rand.New(rand.NewPCG(seed, 5))
		s := newRoleSim(3 + 2*random.IntN(2))
		failed := ""
		s.check = func(before, after roleView, c roleChange) {
			voters, answer, standbys := 0, 0, 0
			for _, n := range after.nodes {
				switch {
				case n.role == voter:
					voters++
					if s.runs(s.nodes[n.id]) && !s.nodes[n.id].unreachable {
						answer++
					}
				case n.role == standby && after.staying(n) && n.inContact:
					standbys++
				}
			}
			left, _ := before.find(c.id)
			switch {
			case answer <= voters/2:
				failed = fmt.Sprintf("%s %s leaves %d of %d voters", c.kind, c.id, answer, voters)
			case c.id == before.self:
				failed = "the leader did something to itself"
			case voters > s.max+1 || c.kind == addStandby && standbys > maxStandbys:
				failed = fmt.Sprintf("%d voters, %d standbys", voters, standbys)
			case (c.kind == promote || c.kind == addStandby) && left.state != gossip.Alive:
				failed = c.kind.String() + " of a node that is not alive"
			}
		}
		var story []string
		id := 0
		for range 5 + random.IntN(40) {
			event := randomEvent(random, s, &id)
			story = append(story, event)
			s.run(time.Duration(random.IntN(60)) * simStep)
			if failed != "" {
				t.Fatalf("seed %d: %s\nafter %s\n%s", seed, failed, strings.Join(story, ", "), s.log.String())
			}
		}
		calm(t, seed, s, story)
	}
}

func randomEvent(random *rand.Rand, s *roleSim, id *int) string {
	if len(s.nodes) == 0 || random.IntN(3) == 0 {
		*id++
		n := s.join(fmt.Sprintf("n%02d", *id))
		n.slow = time.Duration(random.IntN(30)) * simStep
		n.zone, n.machine = string(rune('x'+random.IntN(3))), strconv.Itoa(random.IntN(4))
		n.revision, n.anchor, n.spot = strconv.Itoa(*id/10), random.IntN(4) == 0, random.IntN(2) == 0
		return "join " + n.id
	}
	all := slices.Sorted(maps.Keys(s.nodes))
	n := s.nodes[all[random.IntN(len(all))]]
	alive := s.runs(n)
	switch what := random.IntN(5); {
	case what == 0 && alive && !lastMajority(s, n):
		s.set(n, gossip.Failed)
		return "crash " + n.id
	case what <= 2 && n.state == gossip.Failed:
		s.set(n, gossip.Alive)
		n.joined, n.started = s.now, s.now
		return "back " + n.id
	case what == 3 && n.state == gossip.Alive:
		s.set(n, gossip.Leaving)
		return "leave " + n.id
	case what == 4 && n.state == gossip.Leaving && n.role == forwarder:
		s.set(n, gossip.Left)
		return "gone " + n.id
	}
	return "-"
}

// lastMajority reports whether losing n would lose the quorum, which this test avoids.
func lastMajority(s *roleSim, n *simNode) bool {
	voters, alive := 0, 0
	for _, o := range s.nodes {
		if o.role == voter {
			voters++
			if s.runs(o) && o != n {
				alive++
			}
		}
	}
	return alive <= voters/2
}

// clearFaults restarts or removes the dead nodes and checks the final role counts.
func calm(t *testing.T, seed uint64, s *roleSim, story []string) {
	t.Helper()
	s.run(2 * time.Minute)
	staying, voters, standbys, crashed := 0, 0, 0, 0
	for _, n := range s.nodes {
		switch {
		case n.state == gossip.Alive:
			staying++
			if n.role == voter {
				voters++
			}
			if n.role == standby {
				standbys++
			}
		case n.role == voter && n.state == gossip.Failed:
			crashed++
		case n.role != forwarder && n.id != s.self && staying > 0:
			t.Fatalf("seed %d: %s, which is %v, is still a %v\nafter %s\n%s", seed, n.id, n.state, n.role, strings.Join(story, ", "), s.log.String())
		}
	}
	want := votersFor(staying, s.max)
	if staying == 0 || crashed > 0 && voters+crashed >= want {
		return
	}
	if view := s.view(); view.scoreOf(view.filter(voter, nil)).excess > 0 {
		t.Fatalf("seed %d: a minority revision has the quorum\n%s\nafter %s\n%s",
			seed, s.roles(), strings.Join(story, ", "), s.log.String())
	}
	if voters != want || standbys != min(maxStandbys, staying-want) {
		t.Fatalf("seed %d: of %d there are %d voters and %d standbys\n%s\nafter %s\n%s",
			seed, staying, voters, standbys, s.roles(), strings.Join(story, ", "), s.log.String())
	}
}

// The leader plans five times a second.
func BenchmarkPlan(b *testing.B) {
	s := newRoleSim(3)
	for i := range 300 {
		s.join(fmt.Sprintf("n%03d", i)).machine = strconv.Itoa(i)
	}
	s.run(time.Minute)
	v := s.view()
	for b.Loop() {
		v.plan()
	}
}

func TestNumberedVersionIsNewerThanCommit(t *testing.T) {
	for _, older := range []string{"devel", "f00dcafe", "1234567-dirty", "v0.3.9"} {
		if compareVersions(older, "0.4.0") >= 0 || compareVersions("0.4.0", older) <= 0 {
			t.Errorf("%s does not count as older than 0.4.0", older)
		}
	}
}

// Whatever the revisions, a cluster in which nothing happens soon needs no more changes.
func TestPlansComeToRestWithMixedRevisions(t *testing.T) {
	for seed := range testseed.Each(t, 0, tier.Size(5, 60, 200)) {
		random := rand.New(rand.NewPCG(seed, 6))
		s := newRoleSim(3 + 2*random.IntN(2))
		places := 1 + random.IntN(3)
		for _, revision := range []string{"a", "b", "c"}[:2+random.IntN(2)] {
			for i := range 1 + random.IntN(8) {
				n := s.join(fmt.Sprint(revision, i))
				n.revision = revision
				n.zone, n.machine = strconv.Itoa(random.IntN(places)), strconv.Itoa(random.IntN(places))
				n.anchor, n.spot = random.IntN(20) == 0, places > 1 && random.IntN(4) == 0
			}
			s.run(time.Duration(random.IntN(40)) * time.Second)
		}
		s.run(3 * time.Minute)

		settled := s.log.Len()
		s.run(30 * time.Second)
		if view := s.view(); s.log.Len() > settled || view.scoreOf(view.filter(voter, nil)).excess > 0 {
			t.Fatalf("seed %d: the roles keep changing, or a minority has the quorum: %s\n%s", seed, s.roles(), s.log.String())
		}
	}
}
