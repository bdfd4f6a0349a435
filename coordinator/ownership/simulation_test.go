package ownership_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sort"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var simTraceLines = flag.Int("sim.trace", 200, "how many events a failed simulation prints")

const (
	simGroup, simTopic = "g", "t"
	simPartitions      = 3

	simHeartbeat = time.Second
	simSession   = 4 * time.Second // shorter than simTimeout, so that a member can expire while its request is relayed
	simTimeout   = 5 * time.Second
	simOverlap   = ownership.MaxRetryInUse + simHeartbeat
)

// TestSimulation runs one group through a Machine and a model of the upstream cluster, on a virtual clock. Requests
// and responses are lost or late, the sidecar is paused, cut off, replaced and restarted, consumers and tools bypass
// it, and an operator migrates the group. Throughout:
//
//   - No partition has two owners for longer than simOverlap, counted from the end of the last fault.
//     After a pause, a consumer learns of a new owner from its first heartbeat. A stalled one reads nothing, so it
//     does not count.
//   - No committed offset, local or upstream, is ahead of what was processed, and no consumer skips a record.
//   - If all consumers use transactions, each record is in the output exactly once.
//   - The sidecar does not write an offset over a higher one that others have committed, unless it is paused between
//     a Read and a Write without a claim.
//   - An offset that has changed only upstream is never overwritten.
//   - A first or lower commit is acknowledged only once the upstream cluster has it.
//   - The Machine does not spin.
//
// After the faults, every waiting consumer is served, every migration ends and every partition is read to its end.
// Once the group is deleted, nothing is left of it.
//
// A failure prints a trace of events. The subtest's name is the seed; E2E_LONG adds more.
func TestSimulation(t *testing.T) { simulate(t, 300, func(*simulation) []func() { return nil }) }

// TestSimulationWithMissingACLs is TestSimulation with gaps in the sidecar's ACLs on the group. See noteWarning for the
// exceptions to the invariants.
func TestSimulationWithMissingACLs(t *testing.T) {
	simulate(t, 100, func(s *simulation) []func() { return []func(){s.sidecar.revokeACLs} })
}

// TestSimulationWithTwoClusters is TestSimulation with a second sidecar cluster, whose consumers use the same group.
func TestSimulationWithTwoClusters(t *testing.T) {
	simulate(t, 100, func(s *simulation) []func() {
		rival := s.startCluster("rival")
		start := func() { s.startConsumer(rival) }
		s.after(s.upTo(time.Millisecond<<s.IntN(16)), start) // often before the first claim
		return append(s.someOf(rival.cutOff, rival.failOver, rival.crash), rival.restart, start, start)
	})
}

func simulate(t *testing.T, seeds int, moreFaults func(*simulation) []func()) {
	runSeeds(t, seeds, func(s *simulation) {
		s.injectFaults(5*time.Minute, moreFaults(s))
		s.settle()
		s.deleteGroup()
	})
}

func runSeeds(t *testing.T, seeds int, story func(*simulation)) {
	seeds /= tier.Size(50, 5, 1)
	if os.Getenv("E2E_LONG") != "" {
		seeds = 10000
	}
	for seed := range testseed.Each(t, 0, seeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			s := &simulation{t: t, Rand: rand.New(rand.NewPCG(seed, 1)), now: time.Unix(1e9, 0), end: 1 << 40}
			s.start, s.transactional = s.now, []int{0, 100, 100, 50}[s.IntN(4)]
			s.upstream, s.rejectDirect = simNewUpstream(s), s.chance(30)
			s.requireImport = seed%4 != 0
			s.sidecar = s.startCluster("main")
			story(s)
		})
	}
}

type simulation struct {
	*rand.Rand
	t          *testing.T
	start, now time.Time
	events     []simEvent // the next one is last
	trace      []func() string
	ids        uint64
	faults     []func() // nil once they have stopped

	upstream        *simUpstream
	clusters        []*simSidecar
	sidecar         *simSidecar // the first cluster, which alone remains after the faults
	consumers       []*simConsumer
	rejectDirect    bool
	requireImport   bool
	assigns, kip848 bool // the kind of consumers, if they are not classic members
	oldUpstream     bool // it lacks KIP-848
	transactional   int  // the percentage of consumers that use transactions

	// When each kind of fault ends, and when the last effect of any does.
	lossyUntil, downUntil, disturbedUntil time.Time

	end            int64                // of every partition
	highest        [simPartitions]int64 // the offset after the last record that was ever processed
	next           [simPartitions]int64 // like highest, but a tool can rewind it
	rewound        bool                 // one has, and a rewind may win against a higher offset
	overwritten    bool                 // a missing ACL has made local offsets take precedence over newer upstream ones
	adoptionFailed bool                 // an automatic adoption is then retried only after DeniedFor
	sharedSince    [simPartitions]time.Time
}

type simEvent struct {
	at time.Time
	do func()
}

func (s *simulation) at(at time.Time, do func()) {
	i := sort.Search(len(s.events), func(i int) bool { return !s.events[i].at.After(at) })
	s.events = slices.Insert(s.events, i, simEvent{at, do})
}

func (s *simulation) after(d time.Duration, do func())   { s.at(s.now.Add(max(d, 0)), do) }
func (s *simulation) upTo(d time.Duration) time.Duration { return time.Duration(s.Int64N(int64(d))) }
func (s *simulation) latency() time.Duration             { return time.Millisecond + s.upTo(4*time.Millisecond) }
func (s *simulation) chance(percent int) bool            { return s.IntN(100) < percent }
func (s *simulation) during(until time.Time) bool        { return s.now.Before(until) }
func (s *simulation) partition(index int) group.Partition {
	return group.Partition{Topic: simTopic, Index: int32(index)}
}

// disturb records that a fault has effects for the given time, and returns when that ends.
func (s *simulation) disturb(d time.Duration) time.Time {
	s.disturbedUntil = simLater(s.disturbedUntil, s.now.Add(d))
	return s.now.Add(d)
}

func simLater(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// run advances the clock by d.
func (s *simulation) run(d time.Duration) {
	for until, instant := s.now.Add(d), 0; ; instant++ {
		next := simEvent{at: until}
		consider := func(at, notBefore time.Time, do func()) {
			if !at.IsZero() && simLater(at, notBefore).Before(next.at) {
				next = simEvent{simLater(at, notBefore), do}
			}
		}
		if len(s.events) > 0 {
			consider(s.events[len(s.events)-1].at, s.now, func() {
				do := s.events[len(s.events)-1].do
				s.events = s.events[:len(s.events)-1]
				do()
			})
		}
		consider(s.upstream.state.Deadline(), simLater(s.now, s.downUntil), s.upstream.tick)
		for _, c := range s.clusters {
			if c.machine != nil {
				consider(c.state.Deadline(), simLater(s.now, c.pausedUntil), c.tickState)
				consider(c.machine.Deadline(), simLater(s.now, c.pausedUntil), c.tickMachine)
			}
		}
		if next.at.After(s.now) {
			s.now, instant = next.at, 0
		}
		if next.do == nil {
			return
		}
		next.do()
		if instant > 1000 {
			s.fatalf("events repeat without time passing")
		}
		s.checkOwners()
	}
}

func (s *simulation) checkOwners() {
	for p := range simPartitions {
		owners := 0
		for _, c := range s.consumers {
			if slices.Contains(c.owned, int32(p)) && c.mayRead() && !s.during(c.stalledUntil) {
				owners++
			}
		}
		if owners < 2 || s.during(s.disturbedUntil) {
			s.sharedSince[p] = time.Time{}
		} else if s.sharedSince[p].IsZero() {
			s.sharedSince[p] = s.now
		} else if s.now.Sub(s.sharedSince[p]) > simOverlap {
			s.fatalf("partition %d has had two owners for %v", p, simOverlap)
		}
	}
}

// checkOffsets is called whenever offsets may have changed.
func (s *simulation) checkOffsets() {
	for _, c := range s.clusters {
		for p := range simPartitions {
			local, upstream := s.offset(c.state, p), s.offset(s.upstream.state, p)
			if max(local, upstream) > s.highest[p] {
				s.fatalf("partition %d was processed up to %d, but is at %d in %s and %d upstream",
					p, s.highest[p], local, c.name, upstream)
			}
		}
	}
}

func (s *simulation) offset(state *group.State, p int) int64 {
	if o, ok := state.Offset(simGroup, s.partition(p), simTopics{}); ok {
		return o.Offset
	}
	return -1
}

// someOf returns a random subset of the faults, so that rare faults also occur together.
func (s *simulation) someOf(faults ...func()) []func() {
	return slices.DeleteFunc(faults, func(func()) bool { return s.chance(45) })
}

func (s *simulation) injectFaults(d time.Duration, more []func()) {
	c := s.sidecar
	s.faults = s.someOf(
		func() { s.lossyUntil = s.now.Add(s.upTo(30 * time.Second)); s.logf("FAULT lossy network") },
		c.cutOff,
		func() { s.startConsumer(nil) },
		func() { s.startConsumer(nil) },
		s.upstream.outage, c.pause, c.failOver, c.crash, c.restart, c.migrate, s.runTool,
	)
	s.faults = append(append(s.faults, more...), func() { s.startConsumer(c) })
	if s.chance(20) {
		s.startConsumer(nil)
	} else {
		s.startConsumer(c)
	}
	for s.now.Sub(s.start) < d {
		s.run(s.upTo([]time.Duration{100 * time.Millisecond, 5 * time.Second, 25 * time.Second}[s.IntN(3)]))
		s.injectFault()
		if s.chance(30) {
			s.injectFault()
		}
		if !slices.ContainsFunc(s.consumers, func(c *simConsumer) bool { return c.via == s.sidecar }) && s.chance(50) {
			s.startConsumer(c)
		}
	}
	s.faults = nil
}

func (s *simulation) injectFault() {
	if len(s.faults) == 0 {
		return
	}
	before := s.disturbedUntil
	s.faults[s.IntN(len(s.faults))]()
	if s.disturbedUntil.Sub(simLater(before, s.now)) > 20*time.Second { // the claim may lapse
		for _, bypass := range s.someOf(func() { s.startConsumer(nil) }, s.runTool) {
			s.at(s.disturbedUntil.Add(-s.upTo(20*time.Second)), bypass)
		}
	}
}

// runTool rewinds or deletes the upstream offsets. That is binding if the sidecars have released the group. With
// assign(), it is binding in each partition that has neither a consumer nor a delayed copy.
func (s *simulation) runTool() {
	binding := len(s.upstream.open) == 0 &&
		!slices.ContainsFunc(s.clusters, func(c *simSidecar) bool { return !c.released || len(c.inFlight) > 0 }) &&
		!slices.ContainsFunc(s.consumers, func(c *simConsumer) bool { return len(c.owned) > 0 })
	if !binding && s.transactional == 100 || s.during(s.downUntil) {
		return
	}
	var req kmsg.Request = &kmsg.DeleteGroupsRequest{Groups: []string{simGroup}}
	p, next := s.IntN(simPartitions), s.next
	switch s.IntN(3) {
	case 0:
		next[p] = s.Int64N(next[p] + 1)
		offsets := []group.Offset{{Partition: s.partition(p), Offset: next[p]}}
		req = simCommit(ownership.Claim{Generation: -1}, nil, offsets)
	case 1:
		next[p] = 0
		req = simDelete([]group.Partition{s.partition(p)})
	default:
		clear(next[:])
	}
	s.upstream.handle("tool", req, func(resp kmsg.Response) {
		if api.FirstError(resp) != 0 || s.offset(s.upstream.state, p) > next[p] { // the group or the topic is in use
			return
		}
		s.rewound = true
		for p := range simPartitions {
			isIdle := s.assigns && !s.hasConsumer(p) && !s.hasDelayedCopy(p)
			if binding || isIdle {
				s.next[p] = next[p]
			}
		}
	})
}

// settle checks that the group recovers once the faults stop and all consumers use the sidecar.
func (s *simulation) settle() {
	s.logf("the faults stop")
	s.checkEveryoneIsServed()
	s.assigns = false
	s.run(s.upTo(2 * time.Minute))
	for _, c := range s.clusters[1:] {
		c.shutDown(c.deactivate)
	}
	s.newConsumer(s.sidecar).join()
	s.run(time.Minute)
	if s.adoptionFailed {
		s.run(ownership.DeniedFor)
	}
	s.end = slices.Max(s.highest[:]) + 10
	s.consumers[0].batch = s.end
	s.run(5 * time.Second)
	owner := s.sidecar.machine.Owner(simGroup)
	if owner.Phase != ownership.Local && owner.Phase != ownership.Upstream || owner.Reason == ownership.DirectMembers {
		s.fatalf("the migration has not ended: %+v", owner)
	}
	if claimed := s.sidecar.machine.Status().Claimed == 1; claimed != (owner.Phase == ownership.Local) {
		s.fatalf("the owner is %+v, and claimed is %v", owner, claimed)
	}
	for p := range simPartitions {
		local, upstream := s.offset(s.sidecar.state, p), s.offset(s.upstream.state, p)
		if s.next[p] != s.end || upstream != s.end || owner.Phase == ownership.Local && local != s.end {
			s.fatalf("partition %d ends at %d, but was read to %d, and is at %d locally and %d upstream",
				p, s.end, s.next[p], local, upstream)
		}
	}
}

func (s *simulation) deleteGroup() {
	s.consumers[0].stop()
	s.run(time.Minute)
	s.sidecar.handle("tool", &kmsg.DeleteGroupsRequest{Groups: []string{simGroup}}, func(resp kmsg.Response) {
		if resp == nil || api.FirstError(resp) != 0 {
			s.fatalf("cannot delete the group")
		}
	})
	s.run(5 * time.Minute)
	if s.sidecar.machine.Status().Tracked > 0 {
		s.run(ownership.PendingWindow)
	}
	status := s.sidecar.machine.Status()
	local, upstream := s.sidecar.state.Info(simGroup), s.upstream.state.Info(simGroup)
	pinned := s.sidecar.machine.Owner(simGroup) == ownership.Owner{Phase: ownership.Upstream} // it keeps its records
	if status.Tracked > 0 || status.Claimed > 0 || local.Exists && !pinned || upstream.Exists {
		s.fatalf("the deleted group remains: %+v, locally %+v, upstream %+v", status, local, upstream)
	}
}

// logf adds a line to the trace. It is formatted only after a failure.
func (s *simulation) logf(format string, args ...any) {
	at := s.now.Sub(s.start)
	s.trace = append(s.trace, func() string {
		for i, arg := range args {
			switch arg := arg.(type) {
			case time.Time:
				args[i] = arg.Sub(s.start).Seconds()
			case kmsg.Request:
				args[i] = kmsg.NameForKey(arg.Key())
			case kmsg.Response:
				args[i] = api.FirstError(arg)
			}
		}
		return fmt.Sprintf("%8.3f ", at.Seconds()) + fmt.Sprintf(format, args...)
	})
}

func (s *simulation) fatalf(format string, args ...any) {
	var trace strings.Builder
	for _, line := range s.trace[max(0, len(s.trace)-*simTraceLines):] {
		fmt.Fprintln(&trace, line())
	}
	s.t.Fatalf("%s (at %v, %d%% transactional)\n%s",
		fmt.Sprintf(format, args...), s.now.Sub(s.start), s.transactional, &trace)
}

// simConsumer is an eager member of a classic group, unless the simulation has another kind. It
// has one request in flight at a time.
type simConsumer struct {
	*simulation
	name     string
	via      *simSidecar // nil if it connects directly
	stopped  bool
	producer *simProducer // nil unless it uses transactions
	batch    int64

	member    ownership.Claim
	owned     []int32
	positions [simPartitions]int64
	beatAt    time.Time // when it sent the last request that confirmed its membership

	committedAt  time.Time
	hungUntil    time.Time // until then it sends heartbeats, but ignores new assignments
	stalledUntil time.Time // until then it does nothing
}

func (s *simulation) newConsumer(via *simSidecar) *simConsumer {
	s.ids++
	c := &simConsumer{simulation: s, name: fmt.Sprint("direct", s.ids), via: via, batch: 3}
	if via != nil {
		c.name = fmt.Sprint(via.name, s.ids)
	}
	if s.chance(s.transactional) {
		c.producer = s.upstream.newProducer()
	}
	s.consumers = append(s.consumers, c)
	return c
}

func (s *simulation) startConsumer(via *simSidecar) {
	if len(s.consumers) < 4 && s.faults != nil {
		c := s.newConsumer(via)
		c.then(0, c.join)
		s.after(s.upTo(map[bool]time.Duration{false: 2 * time.Minute, true: 40 * time.Second}[via == nil]), func() {
			if s.faults != nil {
				c.stop()
			}
		})
	}
}

// stop ends the consumer, which leaves the group unless it crashes.
func (c *simConsumer) stop() {
	if !c.stopped && c.member.MemberID != "" && c.chance(70) && c.isConnected() {
		c.send(simLeave(c.member.MemberID, nil), nil)
	}
	c.logf("%s stops", c.name)
	c.stopped = true
	c.consumers = slices.DeleteFunc(c.consumers, func(other *simConsumer) bool { return other == c })
}

// isConnected reports whether the consumer can reach the brokers.
func (c *simConsumer) isConnected() bool {
	return !c.during(c.downUntil) && (c.via == nil || c.via.isRunning() && !c.during(c.via.cutUntil))
}

func (c *simConsumer) mayRead() bool { return c.isConnected() && c.now.Sub(c.beatAt) < simSession }

// then continues after d. A consumer is paused together with its sidecar.
func (c *simConsumer) then(d time.Duration, do func()) {
	c.after(d, func() {
		if c.via != nil && c.during(c.via.pausedUntil) {
			c.then(c.via.pausedUntil.Sub(c.now), do)
		} else if !c.stopped {
			do()
		}
	})
}

// send passes the response to done. It turns a closed connection into an error that clients retry.
func (c *simConsumer) send(req kmsg.Request, done func(code int16, resp kmsg.Response)) {
	respond := func(resp kmsg.Response) {
		if resp == nil {
			resp = api.ErrorResponse(req, api.TimeoutCode(req))
		}
		c.then(c.latency(), func() { done(api.FirstError(resp), resp) })
	}
	if req.Key() == int16(kmsg.OffsetCommit) && c.usesKIP848() {
		req.SetVersion(9)
	}
	if c.via != nil {
		c.via.handle(c.name, req, respond)
	} else if c.isConnected() {
		c.upstream.handle(c.name, req, respond)
	} else {
		respond(nil)
	}
}

// retry continues after an error: with again, unless the consumer must rejoin.
func (c *simConsumer) retry(code int16, again func()) {
	if code == simUnknownMember {
		c.member.MemberID = ""
	}
	if simMustRejoin(code) {
		c.owned, again = nil, c.join
	}
	c.then(100*time.Millisecond+c.upTo(400*time.Millisecond), again)
}

func (c *simConsumer) join() {
	switch c.owned = nil; {
	case c.assigns:
		c.assign()
		return
	case c.usesKIP848():
		c.member.Generation = 0
		c.consumerHeartbeat(c.poll)
		return
	}
	c.send(simJoin(c.member.MemberID, nil, "range", []string{simTopic}, simSession), func(code int16, r kmsg.Response) {
		joined := r.(*kmsg.JoinGroupResponse)
		if joined.MemberID != "" {
			c.member = ownership.Claim{MemberID: joined.MemberID, Generation: joined.Generation}
		}
		if code != 0 {
			c.retry(code, c.join)
			return
		}
		c.beatAt = c.now
		c.send(simSync(joined, nil, c.IntN(simPartitions)), func(code int16, r kmsg.Response) {
			if code != 0 {
				c.retry(code, c.join)
				return
			}
			for _, t := range group.Assignment(r.(*kmsg.SyncGroupResponse).MemberAssignment) {
				c.owned = t.Partitions
			}
			c.logf("%s owns %v", c.name, c.owned)
			c.fetch()
		})
	})
}

func (c *simConsumer) fetch() {
	upstream := c.upstreamOffsets()
	c.send(simFetch(c.owned, true), func(code int16, r kmsg.Response) {
		var result ownership.Result
		simNoteOffsets(r, &result)
		if code != 0 || len(result.Pending) > 0 {
			c.retry(code, func() { c.heartbeat(c.fetch) })
			return
		}
		var missing []group.Offset
		for _, t := range r.(*kmsg.OffsetFetchResponse).Topics {
			for _, p := range t.Partitions {
				c.positions[p.Partition] = max(p.Offset, 0)
				if p.Offset < 0 && c.assigns && min(upstream[p.Partition], c.upstreamOffsets()[p.Partition]) >= 0 {
					c.fatalf("%s gets no offset for partition %d, although upstream has one", c.name, p.Partition)
				} else if p.Offset < 0 {
					missing = append(missing, group.Offset{Partition: c.partition(int(p.Partition))})
				}
				if next := c.next[p.Partition]; p.Offset > next {
					c.fatalf("%s skips from %d to %d in partition %d", c.name, next, p.Offset, p.Partition)
				}
			}
		}
		c.logf("%s starts at %v", c.name, c.positions)
		if c.producer == nil || len(missing) == 0 || c.chance(50) {
			c.poll()
			return
		}
		c.send(simCommit(c.member, nil, missing), func(code int16, _ kmsg.Response) { // as Spring Kafka does
			if code != 0 {
				c.retry(code, func() { c.heartbeat(c.fetch) })
			} else {
				c.poll()
			}
		})
	})
}

func (c *simConsumer) heartbeat(next func()) {
	switch {
	case c.assigns:
		c.beatAt = c.now
		next()
		return
	case c.usesKIP848():
		c.consumerHeartbeat(next)
		return
	}
	sentAt := c.now
	c.send(simBeat(c.member, nil), func(code int16, _ kmsg.Response) {
		if code == 0 {
			c.checkFirstHeartbeat(sentAt)
			c.beatAt = simLater(c.beatAt, sentAt)
			next()
		} else if c.now.Sub(c.beatAt) >= simSession {
			c.join()
		} else {
			c.retry(code, next)
		}
	})
}

// checkFirstHeartbeat fails if a consumer is told to continue after a long pause in which others took its partitions.
// That is allowed only if requests to the upstream cluster have been failing.
func (c *simConsumer) checkFirstHeartbeat(sentAt time.Time) {
	via := c.via
	if via == nil {
		return
	}
	failingUntil := slices.MaxFunc([]time.Time{c.lossyUntil, c.downUntil, via.cutUntil, via.recheckedBy}, time.Time.Compare)
	if via.pausedUntil.Sub(failingUntil) < via.pausedFor+2*simTimeout || via.pausedFor < ownership.ClaimSession ||
		sentAt.Before(via.pausedUntil) || sentAt.Sub(via.pausedUntil) > simHeartbeat/2 {
		return
	}
	for _, other := range c.consumers {
		shares := slices.ContainsFunc(other.owned, func(p int32) bool { return slices.Contains(c.owned, p) })
		if other.via != via && other.mayRead() && shares && c.upstream.state.Info(simGroup).Members > 0 {
			c.fatalf("%s continues after the pause, although %s owns %v", c.name, other.name, other.owned)
		}
	}
}

// think returns how long the application takes for a step. Now and then it stalls.
func (c *simConsumer) think() time.Duration {
	if c.during(c.lossyUntil) && c.chance(10) {
		c.stalledUntil = c.now.Add(c.upTo(2 * simSession))
		return c.stalledUntil.Sub(c.now)
	}
	return c.latency()
}

func (c *simConsumer) poll() {
	again := func() { c.then(c.beatAt.Add(simHeartbeat*9/10).Sub(c.now)+c.latency(), func() { c.heartbeat(c.poll) }) }
	if !c.mayRead() || len(c.owned) == 0 {
		c.then(simHeartbeat/2, func() { c.heartbeat(c.poll) })
		return
	}
	var offsets []group.Offset
	for _, p := range c.owned {
		next := min(c.positions[p]+c.batch, c.end)
		offsets = append(offsets, group.Offset{Partition: c.partition(int(p)), Offset: next})
	}
	if c.producer != nil {
		epoch := c.upstream.begin(c.producer)
		c.then(c.think(), func() { c.transact(epoch, offsets, again) })
		return
	}
	c.process(offsets)
	c.then(c.think(), func() {
		c.send(simCommit(c.member, nil, offsets), func(code int16, _ kmsg.Response) {
			if code != 0 {
				c.retry(code, func() { c.heartbeat(c.poll) })
			} else {
				c.committedAt = c.now
				again()
			}
		})
	})
}

// process makes the records up to the given offsets part of the output.
func (c *simConsumer) process(offsets []group.Offset) {
	for _, o := range offsets {
		p := o.Index
		if c.transactional == 100 && !c.overwritten && c.positions[p] != c.next[p] {
			c.fatalf("%s outputs partition %d from %d, but the output ends at %d", c.name, p, c.positions[p], c.next[p])
		}
		c.positions[p], c.next[p], c.highest[p] = o.Offset, max(c.next[p], o.Offset), max(c.highest[p], o.Offset)
	}
	c.logf("%s has processed %v", c.name, c.positions)
}

// transact sends the offsets of a transaction until the outcome is certain, and then ends it.
func (c *simConsumer) transact(epoch int16, offsets []group.Offset, next func()) {
	req := &kmsg.TxnOffsetCommitRequest{Version: 3, Group: simGroup, MemberID: c.member.MemberID,
		Generation: c.member.Generation, ProducerID: c.producer.id, ProducerEpoch: epoch,
		Topics: []kmsg.TxnOffsetCommitRequestTopic{{Topic: simTopic}}}
	for _, o := range offsets {
		req.Topics[0].Partitions = append(req.Topics[0].Partitions,
			kmsg.TxnOffsetCommitRequestTopicPartition{Partition: o.Index, Offset: o.Offset})
	}
	c.send(req, func(code int16, _ kmsg.Response) {
		if code == api.TimeoutCode(req) {
			c.retry(code, func() { c.transact(epoch, offsets, next) })
			return
		}
		var end func()
		end = func() {
			if !c.isConnected() {
				c.then(simHeartbeat, end)
			} else if c.upstream.end(c.producer, epoch, code == 0) {
				c.committedAt = c.now
				c.process(offsets)
				c.checkOffsets()
				next()
			} else {
				c.retry(code, c.join)
			}
		}
		c.then(c.think(), end)
	})
}
