package ownership_test

import (
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// TestSimulationWithAssign is TestSimulation with consumers that each pick a free partition, and join no group.
func TestSimulationWithAssign(t *testing.T) {
	simulate(t, 100, func(s *simulation) []func() {
		s.assigns, s.transactional = true, 0
		return s.someOf(s.resetBeforeOutage)
	})
}

// resetBeforeOutage stops the consumers, runs a tool, and starts a consumer just as the upstream cluster goes down.
func (s *simulation) resetBeforeOutage() {
	for _, c := range slices.Clone(s.consumers) {
		c.stop()
	}
	s.after(s.upTo(5*time.Second), func() {
		s.runTool()
		s.upstream.outage()
		s.startConsumer(s.sidecar)
	})
}

// hasDelayedCopy reports whether a commit of an assign() consumer has reached the sidecar, and may yet reach the
// upstream cluster. Nothing fences it, so it can replace an offset that is committed upstream now.
func (s *simulation) hasDelayedCopy(partition int) bool {
	isPartition := func(p kmsg.OffsetCommitRequestTopicPartition) bool { return int(p.Partition) == partition }
	commits := func(req kmsg.Request) bool {
		commit, ok := req.(*kmsg.OffsetCommitRequest)
		return ok && slices.ContainsFunc(commit.Topics[0].Partitions, isPartition)
	}
	isWaiting := slices.ContainsFunc(s.sidecar.requests, func(r *simRequest) bool { return commits(r.Body) })
	return isWaiting || s.sidecar.unmirrored[partition] || slices.ContainsFunc(s.sidecar.inFlight, commits)
}

func (s *simulation) hasConsumer(p int) bool {
	return slices.ContainsFunc(s.consumers, func(c *simConsumer) bool { return slices.Contains(c.owned, int32(p)) })
}

// TestSimulationWithKIP848 is TestSimulation with KIP-848 members, which may hang. In a third of the runs, the upstream
// cluster lacks that protocol.
func TestSimulationWithKIP848(t *testing.T) {
	simulate(t, 150, func(s *simulation) []func() {
		s.kip848, s.oldUpstream = true, s.chance(33)
		return []func(){func() {
			if len(s.consumers) > 0 {
				s.consumers[s.IntN(len(s.consumers))].hungUntil = s.now.Add(s.upTo(50 * time.Second))
			}
		}}
	})
}

// checkEveryoneIsServed fails if a consumer is still locked out some minutes after the last fault.
func (s *simulation) checkEveryoneIsServed() {
	owner := ownership.StoredOwner(s.sidecar.state, simGroup)
	operatorAdopts := owner.Phase >= ownership.Adopting && owner.Reason != ownership.DirectMembers
	mayShare := !s.rejectDirect && !s.oldUpstream && !operatorAdopts // otherwise direct consumers have to be stopped
	for _, c := range slices.Clone(s.consumers) {
		if c.via != s.sidecar && (c.via != nil || !mayShare) || len(s.consumers) > simPartitions {
			c.stop()
		}
	}
	s.run(4 * time.Minute)
	for _, c := range slices.Clone(s.consumers) {
		if s.now.Sub(c.committedAt) > simTimeout {
			s.fatalf("%s is not served: it owns %v", c.name, c.owned)
		}
		c.stop()
	}
}

// assign is join for a consumer without a group.
func (c *simConsumer) assign() {
	c.member.Generation = -1
	for _, p := range c.Perm(simPartitions) {
		if !c.hasConsumer(p) {
			c.owned, c.beatAt = []int32{int32(p)}, c.now
			c.fetch()
			return
		}
	}
	c.then(simHeartbeat, c.assign)
}

func (c *simConsumer) usesKIP848() bool { return c.kip848 && (c.via != nil || !c.oldUpstream) }

func (c *simConsumer) consumerHeartbeatRequest(epoch int32) kmsg.Request {
	req := coordinatortest.ConsumerHeartbeat(c.name, epoch, c.owned...)
	req.SubscribedTopicNames, req.RebalanceTimeoutMillis = []string{simTopic}, 300_000
	for i := range req.Topics {
		req.Topics[i].TopicID = [16]byte{1}
	}
	return req
}

// consumerHeartbeat is heartbeat with KIP-848. While the consumer hangs, it ignores new assignments.
func (c *simConsumer) consumerHeartbeat(next func()) {
	sentAt := c.now
	c.send(c.consumerHeartbeatRequest(c.member.Generation), func(code int16, r kmsg.Response) {
		beat := r.(*kmsg.ConsumerGroupHeartbeatResponse)
		switch {
		case code == kerr.UnsupportedVersion.Code:
			c.fatalf("%s gets an error that ends a consumer", c.name)
		case code == kerr.FencedMemberEpoch.Code, code != 0 && c.now.Sub(c.beatAt) >= simSession:
			c.retry(simUnknownMember, c.join)
			return
		case code != 0:
			c.retry(code, next)
			return
		}
		c.member, c.beatAt = ownership.Claim{MemberID: c.name, Generation: beat.MemberEpoch}, simLater(c.beatAt, sentAt)
		if target := coordinatortest.PartitionsIn(beat.Assignment); !slices.Equal(target, c.owned) && !c.during(c.hungUntil) {
			c.logf("%s owns %v", c.name, target)
			c.owned, next = target, c.fetch
		}
		next()
	})
}

// evictConsumer evicts a KIP-848 member as package router does.
func (c *simSidecar) evictConsumer(r *simRequest, req *kmsg.ConsumerGroupHeartbeatRequest, local bool) {
	stays := !c.evicting[req.MemberID] || len(req.Topics) > 0 && len(req.Topics[0].Partitions) > 0
	for reader := range c.state.Readers(simGroup) {
		stays = stays || reader.ID != req.MemberID && c.machine.Owner(simGroup).IsAutomaticHandover()
	}
	if c.evicting[req.MemberID] = req.MemberEpoch > 0 && stays; c.evicting[req.MemberID] {
		done := r.done
		r.done = func(resp kmsg.Response) {
			if beat, ok := resp.(*kmsg.ConsumerGroupHeartbeatResponse); ok {
				beat.Assignment = &kmsg.ConsumerGroupHeartbeatResponseAssignment{}
			}
			done(resp)
		}
		c.carryOut(r, ownership.Decision{Verdict: map[bool]ownership.Verdict{false: ownership.Relay}[local]})
		return
	}
	c.removeMember(r, req.MemberID, local)
	if req.MemberEpoch == 0 {
		c.carryOut(r, c.machine.WaitForMigration(c.now, &r.Request))
	} else {
		c.carryOut(r, ownership.Decision{Verdict: ownership.Reject, Code: kerr.FencedMemberEpoch.Code})
	}
}

// describe returns the request that describes the upstream group in its present type. Package mirror tries each.
func (u *simUpstream) describe() kmsg.Request {
	req, found := &kmsg.ConsumerGroupDescribeRequest{Version: 1, Groups: []string{simGroup}}, false
	u.respond(u.step(u.simulation, "", req, func(resp kmsg.Response) { found = api.FirstError(resp) == 0 }).Replies)
	if found {
		return req
	}
	return simDescribe
}

func (c *simSidecar) describedConsumers(described kmsg.ConsumerGroupDescribeResponseGroup) ownership.UpstreamGroup {
	g, othersOwn := ownership.UpstreamGroup{Type: api.ConsumerGroup, Stable: described.State == "Stable"}, false
	for _, m := range described.Members {
		if m.ClientID == c.name {
			g.Holder, g.HolderID = m.ClientID, m.MemberID
			continue
		}
		g.Members, g.MemberIDs = append(g.Members, m.ClientID), append(g.MemberIDs, m.MemberID)
		othersOwn = othersOwn || len(m.Assignment.TopicPartitions) > 0
	}
	if g.Holder != "" && !othersOwn {
		g.Waiting, g.Members, g.MemberIDs = g.Members, nil, nil
	}
	return g
}

func (t simTopics) Watch(name string) ([16]byte, int32, bool) { return t.Topic(name) }
func (simTopics) Matching(string) ([]string, bool)            { return nil, true }
func (simTopics) Racks(string) [][]string                     { return nil }
