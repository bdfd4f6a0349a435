package ownership_test

import (
	"errors"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var errSimNoResponse = errors.New("no response")

// simSidecar is the active sidecar of a cluster. It stands in for the event loop and the packages router and mirror.
type simSidecar struct {
	*simulation
	simCoordinator
	name              string             // the instance id of its placeholder
	machine           *ownership.Machine // nil while none is active
	term              uint64
	serving, released bool
	recovery          ownership.Recovery

	cutUntil, pausedUntil time.Time
	pausedFor             time.Duration // the last time
	deniedUntil           time.Time     // it lacks the Read ACL until then
	describeDenied        bool          // and the Describe ACL too
	recheckedBy           time.Time     // the deadline for noticing that the ACLs are restored
	describedAt           time.Time     // when it last asked for the members of the upstream group
	foundOthersAt         time.Time     // when it last saw others among them

	log        [][]group.Record
	replicated int
	barrierAt  time.Time // when the last barrier passes

	// unmirrored has the partitions with a commit whose write the sidecar has not seen confirmed.
	unmirrored [simPartitions]bool

	requests []*simRequest // that have no response yet
	evicting map[string]bool
	inFlight []kmsg.Request // on their way to the upstream cluster
	actions  int            // started in the last second
}

type simRequest struct {
	ownership.Request
	done  func(kmsg.Response)
	parks int // how often it was parked or resumed; odd while it is parked

	response kmsg.Response // of a request that has been executed, and waits for the upstream cluster
}

func (s *simulation) startCluster(name string) *simSidecar {
	c := &simSidecar{simulation: s, name: name}
	s.clusters = append(s.clusters, c)
	c.activate(true)
	return c
}

func (c *simSidecar) logf(format string, args ...any) {
	c.simulation.logf("%-5s "+format, append([]any{c.name}, args...)...)
}

func (c *simSidecar) activate(lapsed bool) {
	c.logf("activating, lapsed: %v", lapsed)
	c.simCoordinator, c.evicting = simNewCoordinator(0), map[string]bool{}
	for _, r := range slices.Concat(c.log...) {
		c.state.Apply(r)
	}
	never := func() bool { return false }
	c.machine = ownership.New(ownership.Config{
		Modes: ownership.Modes{Other: ownership.MirrorOffsets}, MirrorEvery: time.Second, RequestTimeout: simTimeout,
		Topics: simTopics{}, UpstreamID: func() string { return "upstream" }, DiskFull: never, LogBusy: never,
		RequireImport: c.requireImport,
		RejectDirect:  c.rejectDirect, MirrorPromptly: true, Recovery: func() ownership.Recovery { return c.recovery },
	}, c.state)
	c.serving, c.released = true, false
	c.apply(c.state.Activate(c.now, c.term))
	c.machine.Activate(c.now, lapsed)
	c.applyOutput()
	c.then(c.upTo(200*time.Millisecond), func() { c.machine.Start(c.now) })
}

// disconnect closes the clients' connections.
func (c *simSidecar) disconnect() {
	for c.serving = false; len(c.requests) > 0; {
		c.finish(c.requests[0], nil)
	}
}

// deactivate ends the activation, and loses some of the records that were not replicated.
func (c *simSidecar) deactivate() {
	c.disconnect()
	c.replicated += c.IntN(len(c.log) - c.replicated + 1)
	c.machine, c.term, c.log = nil, c.term+1, c.log[:c.replicated]
}

// stop ends the activation. The next one starts after d.
func (c *simSidecar) stop(d time.Duration, lapsed bool) {
	c.deactivate()
	c.at(c.disturb(d), func() { c.activate(lapsed) })
}

func (c *simSidecar) isRunning() bool { return c.serving && !c.during(c.pausedUntil) }

func (c *simSidecar) cutOff() {
	c.cutUntil = c.disturb(c.upTo(time.Minute))
	c.logf("FAULT cut off until %v", c.cutUntil)
}

// revokeACLs removes the sidecar's ACLs on the group for a while. It checks them again at doubling intervals.
func (c *simSidecar) revokeACLs() {
	if !c.during(c.recheckedBy) {
		d := c.upTo(50 * time.Second)
		c.deniedUntil, c.describeDenied, c.recheckedBy = c.now.Add(d), c.chance(50), c.disturb(2*d+simTimeout)
		c.logf("FAULT no Read ACL until %v, Describe denied: %v", c.deniedUntil, c.describeDenied)
	}
}

// noteWarning allows the documented effects of missing ACLs, but only once the sidecar has logged them.
func (c *simSidecar) noteWarning(message string) {
	switch message {
	case "local offsets will overwrite the group's upstream offsets": // it was used before its first import
		c.rewound, c.overwritten = true, true
		fallthrough
	case "missing upstream ACLs for the group": // it is served from local offsets, which a tool may have rewound upstream
		for p := range simPartitions {
			if local := c.offset(c.state, p); local > c.next[p] {
				c.next[p], c.overwritten = local, true
			}
		}
	case "adoption failed, the group stays upstream":
		c.adoptionFailed = true
	}
}

func (c *simSidecar) isDenied(req kmsg.Request) bool {
	describes := req.Key() == int16(kmsg.DescribeGroups) || req.Key() == int16(kmsg.OffsetFetch)
	return c.during(c.deniedUntil) && (c.describeDenied || !describes)
}

func (c *simSidecar) failOver() {
	if c.isRunning() {
		c.logf("FAULT failover")
		c.stop(c.upTo(2*time.Second), c.during(c.pausedUntil.Add(10*time.Second))) // as Mirror.MayHaveLapsed
	}
}

func (c *simSidecar) crash() {
	if c.isRunning() {
		c.logf("FAULT crash")
		c.stop(c.upTo(time.Minute), true)
		c.mayLoseDisk()
	}
}

func (c *simSidecar) mayLoseDisk() {
	if c.chance(40) {
		c.logf("FAULT empty disk")
		c.log, c.replicated = nil, 0
	}
}

func (c *simSidecar) restart() {
	if !c.isRunning() {
		return
	}
	c.logf("FAULT clean restart")
	c.shutDown(func() {
		d := c.upTo(time.Minute)
		c.after(c.upTo(d+1), c.runTool)
		c.stop(d, true)
		c.mayLoseDisk()
	})
}

// shutDown releases the group as the last sidecar does, and then calls exit.
func (c *simSidecar) shutDown(exit func()) {
	c.disconnect()
	c.machine.ReleaseAll(c.now)
	var wait func()
	began, until := c.now, c.now.Add(simTimeout)
	wait = func() {
		done := c.machine.Releasing().Groups == 0
		if !done && c.during(until) {
			c.then(10*time.Millisecond, wait)
			return
		}
		c.logf("stopping, released: %v", done)
		unhindered := !slices.ContainsFunc([]time.Time{c.cutUntil, c.downUntil, c.deniedUntil, c.foundOthersAt}, began.Before)
		c.released = done && unhindered && !c.upstream.state.Info(simGroup).InUse
		c.replicated = len(c.log)
		exit()
	}
	c.then(0, wait)
}

// pause stops the sidecar and its consumers, which do not notice.
func (c *simSidecar) pause() {
	if !c.isRunning() {
		return
	}
	d := 20*time.Second + c.upTo(time.Minute)
	c.pausedUntil, c.pausedFor = c.disturb(d), d
	c.logf("FAULT paused until %v", c.pausedUntil)
	c.then(d, func() { c.state.Rearm(c.now) })
	for _, consumer := range c.consumers {
		if consumer.via == c {
			consumer.beatAt = consumer.beatAt.Add(d)
		}
	}
}

func (c *simSidecar) migrate() {
	if !c.isRunning() || c.oldUpstream { // package router refuses to hand over a group that upstream cannot serve
		return
	}
	to, err := c.machine.Plan(c.now, simGroup, c.chance(50))
	if err == nil {
		err = c.machine.Migrate(c.now, simGroup, to, "operator")
	}
	c.logf("FAULT migrate to %v: %v", to, err)
	c.applyOutput()
}

// then runs do on the event loop after d, unless the activation has ended.
func (c *simSidecar) then(d time.Duration, do func()) {
	term := c.term
	c.after(d, func() {
		if c.term == term && c.during(c.pausedUntil) {
			c.then(c.pausedUntil.Sub(c.now), do)
		} else if c.term == term {
			do()
			c.applyOutput()
		}
	})
}

// barrier runs do once all records so far are replicated.
func (c *simSidecar) barrier(do func()) {
	n := len(c.log)
	c.barrierAt = simLater(c.barrierAt, c.now.Add(5*c.latency()))
	c.then(c.barrierAt.Sub(c.now), func() {
		c.replicated = max(c.replicated, n)
		do()
	})
}

func (c *simSidecar) tickState() { c.apply(c.state.Tick(c.now)) }

func (c *simSidecar) tickMachine() {
	c.machine.Tick(c.now)
	c.applyOutput()
}

func (c *simSidecar) apply(effects group.Effects) {
	c.machine.Observe(c.now, effects.Records)
	for _, r := range effects.Records {
		if change, ok := group.ChangeOf(r); ok && change.Topic != nil {
			c.unmirrored[change.Partition] = true
		}
	}
	c.append(effects)
}

func (c *simSidecar) append(effects group.Effects) {
	if len(effects.Records) > 0 {
		c.log = append(c.log, slices.Clone(effects.Records))
		c.checkOffsets()
	}
	if len(effects.Records)+len(effects.Replies) > 0 {
		replies := slices.Clone(effects.Replies)
		c.barrier(func() { c.respond(replies) })
	}
}

func (c *simSidecar) applyOutput() {
	if c.machine == nil || !c.machine.HasOutput() {
		return
	}
	out := c.machine.TakeOutput()
	c.append(out.Effects)
	for _, l := range out.Logs {
		c.logf("  log: %s %v", l.Message, l.Fields[2:])
		if !c.deniedUntil.IsZero() {
			c.noteWarning(l.Message)
		}
	}
	for _, r := range c.requests {
		if len(out.Wake) > 0 && r.parks%2 == 1 {
			c.resume(r, 0)
		}
	}
	for _, a := range out.Actions {
		c.logf("  action %v as %v %v", a.Kind, a.Claim, a.Offsets)
		c.actions++
		if c.actions > 50 {
			c.fatalf("the Machine starts actions without pause")
		}
		c.after(time.Second, func() { c.actions-- })
		if (a.Kind == ownership.Join || a.Kind == ownership.Leave || len(out.Records) > 0) && c.chance(5) {
			c.after(c.upTo(50*time.Millisecond), c.injectFault) // in the middle of a change
		}
		if a.Kind == ownership.Join && c.during(c.lossyUntil) && c.chance(50) {
			c.startConsumer(nil) // which may be faster
		}
		if a.Kind.Mutates() {
			c.barrier(func() { c.execute(a) })
		} else {
			c.execute(a)
		}
	}
}

// send passes the upstream cluster's response to done, or nil if there is none. The request may arrive after that.
func (c *simSidecar) send(client string, req kmsg.Request, done func(kmsg.Response)) {
	term, ended, unmirrored := c.term, false, c.unmirrored
	end := func(d time.Duration, resp kmsg.Response) {
		if !ended && c.term == term {
			ended = true
			c.then(d, func() { done(resp) })
		}
	}
	delay := func() (d time.Duration, lost bool) {
		switch lossy := c.during(c.lossyUntil); {
		case c.during(c.cutUntil) || c.during(c.downUntil) || lossy && c.chance(8):
			d, lost = c.upTo(simTimeout), true
			end(d, nil)
		case lossy && c.chance(15):
			if d = c.upTo(2 * simTimeout); d > simTimeout {
				end(simTimeout, nil)
			}
		default:
			return c.latency(), false
		}
		c.logf("    network: %v from %s takes %v, lost: %v", req, client, d, lost)
		c.disturb(d)
		return d, lost
	}
	if d, lost := delay(); !lost {
		c.inFlight = append(c.inFlight, req)
		c.after(d, func() {
			i := slices.Index(c.inFlight, req)
			c.inFlight = slices.Delete(c.inFlight, i, i+1)
			if c.during(c.downUntil) {
				end(0, nil)
				return
			}
			if c.isDenied(req) {
				end(c.latency(), api.ErrorResponse(req, kerr.GroupAuthorizationFailed.Code))
				return
			}
			before := c.upstreamOffsets()
			c.upstream.handle(client, req, func(resp kmsg.Response) {
				if client == c.name && req.Key() == int16(kmsg.OffsetCommit) {
					c.checkOnlyChangesAreWritten(before, unmirrored)
				}
				d, _ := delay()
				end(d, resp)
			})
		})
	}
}

func (s *simulation) upstreamOffsets() (all [simPartitions]int64) {
	for p := range all {
		all[p] = s.offset(s.upstream.state, p)
	}
	return all
}

// checkOnlyChangesAreWritten fails if a write has changed an upstream offset that had not changed in the sidecar.
func (c *simSidecar) checkOnlyChangesAreWritten(before [simPartitions]int64, unmirrored [simPartitions]bool) {
	for p, offset := range c.upstreamOffsets() {
		if offset != before[p] && !unmirrored[p] && offset >= 0 {
			c.fatalf("partition %d had changed only upstream, but the sidecar writes %d over %d", p, offset, before[p])
		}
	}
}

// execute carries out an action as package mirror does.
func (c *simSidecar) execute(a *ownership.Action) {
	r := &ownership.Result{}
	finish := func() {
		c.logf("  result %v: %v %v %+v %v pending %v", a.Kind, r.Err, r.Claim, r.Group, r.Offsets, r.Pending)
		if len(r.Group.Members) > 0 {
			c.foundOthersAt = c.now
		}
		c.then(0, func() { c.machine.Finish(c.now, a, r) })
	}
	send := func(req kmsg.Request, next func(kmsg.Response)) {
		c.send(c.name, req, func(resp kmsg.Response) {
			switch {
			case resp == nil:
				r.Err = errSimNoResponse
				finish()
			case api.HasError(resp, kerr.GroupAuthorizationFailed.Code) && (a.Kind == ownership.Join || a.Kind == ownership.Leave || !a.Kind.Mutates()):
				r.Err = kerr.GroupAuthorizationFailed
				finish()
			default:
				next(resp)
			}
		})
	}
	last := func(resp kmsg.Response) { r.Err = kerr.ErrorForCode(api.FirstError(resp)); finish() }
	ignore := func(kmsg.Response) { finish() }
	join := func(member string, next func(*kmsg.JoinGroupResponse)) {
		req := simJoin(member, &c.name, c.name, a.Offer.Topics, ownership.ClaimSession)
		metadata := (&kmsg.ConsumerMemberMetadata{Version: 1, Topics: a.Offer.Topics,
			OwnedPartitions: []kmsg.ConsumerMemberMetadataOwnedPartition{{Topic: simTopic, Partitions: []int32{0, 1, 2}}},
		}).AppendTo(nil)
		req.Protocols[0].Metadata = mirror.Subscription(a.Offer.Topics, "")
		for _, name := range a.Offer.Protocols {
			req.Protocols = append(req.Protocols, kmsg.JoinGroupRequestProtocol{Name: name, Metadata: metadata})
			req.RebalanceTimeoutMillis = 3000
			if member != "" || a.Predecessor != "" {
				req.RebalanceTimeoutMillis, req.Protocols[0].Metadata = 600_000, metadata
			}
		}
		send(req, func(j kmsg.Response) {
			if joined := j.(*kmsg.JoinGroupResponse); joined.ErrorCode != 0 {
				last(j)
			} else {
				next(joined)
			}
		})
	}
	finishRead := func() {
		if r.Group.Holder == "" || a.Claim != (ownership.Claim{}) {
			finish()
			return
		}
		send(simDescribe, func(resp kmsg.Response) {
			if c.described(resp).Holder == "" {
				c.execute(a)
			} else {
				finish()
			}
		})
	}
	readOffsets := func(withPending bool) {
		send(&kmsg.OffsetFetchRequest{Version: 7, Group: simGroup}, func(resp kmsg.Response) {
			simNoteOffsets(resp, r)
			if !withPending || len(a.Topics)+len(r.Offsets) == 0 {
				finishRead()
				return
			}
			send(simFetch([]int32{0, 1, 2}, true), func(resp kmsg.Response) {
				r.Checked, r.Absent = []string{simTopic}, map[group.Partition]bool{}
				simNoteOffsets(resp, r)
				finishRead()
			})
		})
	}
	switch a.Kind {
	case ownership.Describe, ownership.Read:
		c.describedAt = c.now
		if a.WithLogStarts {
			r.LogStarts = c.upstream.logStarts()
		}
		send(simDescribe, func(resp kmsg.Response) {
			r.NoConsumerProtocol = a.ProbeProtocol && c.oldUpstream
			if r.Group = c.described(resp); a.Kind == ownership.Describe || len(r.Group.Members) > 0 {
				finish()
				return
			}
			readOffsets(!a.OnlyIfUnclaimed || r.Group.Holder == "")
		})
	case ownership.ReadPending:
		readOffsets(true)
	case ownership.Check:
		if a.Claim.MemberID == "" {
			finish()
		} else {
			send(simBeat(a.Claim, &c.name), last)
		}
	case ownership.Join:
		isShared := func(joined *kmsg.JoinGroupResponse) bool {
			return a.Shared && len(joined.Members) == 0 || len(joined.Members) > 1 || joined.LeaderID == ""
		}
		sync := func(joined *kmsg.JoinGroupResponse) {
			r.Claim = ownership.Claim{MemberID: joined.MemberID, Generation: joined.Generation}
			r.Shared = isShared(joined)
			send(simSync(joined, &c.name, 0), func(resp kmsg.Response) {
				if api.HasError(resp, kerr.RebalanceInProgress.Code) {
					finish()
				} else {
					last(resp)
				}
			})
		}
		join(a.Claim.MemberID, func(joined *kmsg.JoinGroupResponse) {
			if a.Offer.IsOpen() && !slices.Contains([]string{"", joined.MemberID, a.Predecessor}, joined.LeaderID) {
				r.Err = kerr.InconsistentGroupProtocol
				send(simLeave(joined.MemberID, &c.name), ignore)
				return
			}
			rebalanced, isFirst := len(joined.Members) > 0, a.Claim.MemberID == "" && a.Predecessor == ""
			r.TookOver = a.Predecessor != "" && (!rebalanced || isShared(joined))
			if !rebalanced && !isShared(joined) || isFirst && a.Offer.IsOpen() {
				join(joined.MemberID, sync)
			} else {
				sync(joined)
			}
		})
	case ownership.Write:
		as, instance := c.sender(a.Claim)
		if instance == nil && c.describedAt.Before(c.pausedUntil) { // nothing fences a write without a claim
			for _, o := range a.Offsets {
				c.upstream.floor[o.Index] = 0
			}
		}
		send(simCommit(as, instance, a.Offsets), func(resp kmsg.Response) {
			r.Codes = map[group.Partition]int16{}
			for _, p := range resp.(*kmsg.OffsetCommitResponse).Topics[0].Partitions {
				if p.ErrorCode != 0 {
					r.Codes[c.partition(int(p.Partition))] = p.ErrorCode
				}
			}
			finish()
			if len(r.Codes) == 0 {
				c.then(0, func() { c.barrier(func() { c.noteMirrored(a.Offsets) }) })
			}
		})
	case ownership.Leave:
		send(simLeave(a.Claim.MemberID, &c.name), ignore)
	case ownership.DeleteOffsets:
		send(simDelete(a.Partitions), ignore)
	case ownership.DeleteGroup:
		send(&kmsg.DeleteGroupsRequest{Groups: []string{simGroup}}, ignore)
	default:
		finish()
	}
}

func (c *simSidecar) noteMirrored(offsets []group.Offset) {
	for _, o := range offsets {
		if c.offset(c.state, int(o.Index)) == o.Offset {
			c.unmirrored[o.Index] = false
		}
	}
}

// sender returns the member that a commit names.
func (c *simSidecar) sender(claim ownership.Claim) (ownership.Claim, *string) {
	if claim.MemberID == "" {
		return ownership.Claim{Generation: -1}, nil
	}
	return claim, &c.name
}

var simDescribe = &kmsg.DescribeGroupsRequest{Version: 5, Groups: []string{simGroup}}

func (c *simSidecar) described(resp kmsg.Response) (g ownership.UpstreamGroup) {
	if consumers, ok := resp.(*kmsg.ConsumerGroupDescribeResponse); ok {
		return c.describedConsumers(consumers.Groups[0])
	}
	described := resp.(*kmsg.DescribeGroupsResponse).Groups[0]
	if described.State != "Dead" {
		g.Type, g.Stable = api.ClassicGroup, described.State == "Stable"
		g.ReadDenied, g.HadMembers = c.during(c.deniedUntil), described.ProtocolType != ""
	}
	for _, m := range described.Members {
		if m.ClientID != c.name {
			g.Members, g.MemberIDs = append(g.Members, m.ClientID), append(g.MemberIDs, m.MemberID)
			if m.InstanceID != nil {
				g.OtherClaims++
			}
			continue
		}
		g.Holder, g.HolderID = m.ClientID, m.MemberID
	}
	if g.Holder != "" {
		g.Waiting = slices.DeleteFunc(g.Members, func(name string) bool {
			return slices.ContainsFunc(c.clusters, func(other *simSidecar) bool { return other.name == name })
		})
		g.Members, g.MemberIDs = nil, nil
	}
	return g
}

func simNoteOffsets(resp kmsg.Response, r *ownership.Result) {
	for _, t := range resp.(*kmsg.OffsetFetchResponse).Topics {
		for _, p := range t.Partitions {
			at := group.Partition{Topic: t.Topic, Index: p.Partition}
			o := group.Offset{Partition: at, Offset: p.Offset, TopicID: [16]byte{1}}
			switch i := slices.IndexFunc(r.Offsets, func(o group.Offset) bool { return o.Partition == at }); {
			case p.ErrorCode != 0:
				r.Pending = append(r.Pending, at)
			case p.Offset < 0 && r.Absent != nil:
				r.Absent[at] = i < 0 || r.Offsets[i].Offset < 0
			case i >= 0:
				r.Offsets[i] = o
			default:
				r.Offsets = append(r.Offsets, o)
			}
		}
	}
}

// handle serves a client's request. done gets nil if the connection closes.
func (c *simSidecar) handle(client string, req kmsg.Request, done func(kmsg.Response)) {
	if !c.serving {
		done(nil)
		return
	}
	r := &simRequest{done: done}
	r.Request = ownership.Request{Group: simGroup, Body: req, ClientID: client, Wait: &ownership.WaitState{}}
	copy(r.Session[:], client)
	c.requests = append(c.requests, r)
	c.resume(r, c.latency())
}

func (c *simSidecar) resume(r *simRequest, d time.Duration) {
	parks := r.parks
	c.then(d, func() {
		if r.parks == parks && slices.Contains(c.requests, r) {
			r.parks += r.parks % 2
			if r.response != nil {
				c.respondIfMirrored(r)
				return
			}
			c.carryOut(r, c.machine.Route(c.now, &r.Request))
		}
	})
}

func (c *simSidecar) respondIfMirrored(r *simRequest) {
	if d := c.machine.AwaitMirror(c.now, &r.Request); d.Verdict != ownership.Serve {
		c.carryOut(r, d)
		return
	}
	c.acknowledge(r, r.response)
}

// acknowledge responds to a request that was executed locally. It fails if losing the sidecar now could skip records,
// unless others have changed the upstream offset, or the group's offsets are private for lack of an ACL.
func (c *simSidecar) acknowledge(r *simRequest, resp kmsg.Response) {
	commit, isCommit := r.Body.(*kmsg.OffsetCommitRequest)
	mayBePrivate := !c.requireImport && !c.deniedUntil.IsZero()
	if isCommit && api.FirstError(resp) == 0 && !mayBePrivate && c.machine.Owner(simGroup).Phase == ownership.Local {
		for _, p := range commit.Topics[0].Partitions {
			index := int(p.Partition)
			local, upstream := c.offset(c.state, index), c.offset(c.upstream.state, index)
			bases := c.state.ReadBases(simGroup)
			base := bases.Base(c.partition(index))
			isOwn := upstream == base.Stored || upstream == base.Sent
			if isOwn && local >= 0 && (upstream < 0 || upstream > max(p.Offset, local)) {
				c.fatalf("the commit of %d in partition %d is acknowledged while Kafka has %d", p.Offset, index, upstream)
			}
		}
	}
	c.finish(r, resp)
}

func (c *simSidecar) finish(r *simRequest, resp kmsg.Response) {
	if i := slices.Index(c.requests, r); i >= 0 {
		if beat, ok := resp.(*kmsg.HeartbeatResponse); ok && beat.ErrorCode == 0 &&
			c.evicting[r.Body.(*kmsg.HeartbeatRequest).MemberID] {
			beat.ErrorCode = kerr.RebalanceInProgress.Code
		}
		c.requests = slices.Delete(c.requests, i, i+1)
		r.done(resp)
	}
}

// carryOut acts on a decision as package router does.
func (c *simSidecar) carryOut(r *simRequest, d ownership.Decision) {
	c.logf("  %v from %s: %v %v", r.Body, r.ClientID, d.Verdict, d.Code)
	c.applyOutput()
	if join, ok := r.Body.(*kmsg.JoinGroupRequest); ok {
		delete(c.evicting, join.MemberID)
	}
	switch d.Verdict {
	case ownership.Serve:
		pending := c.machine.PendingOffsets(c.now, simGroup)
		needsMirror := api.TraitsOf(r.Body).Commits && c.machine.NeedsMirror(&r.Request)
		c.apply(c.step(c.simulation, r.ClientID, r.Body, func(resp kmsg.Response) {
			if api.TraitsOf(r.Body).Fetches {
				simWithhold(resp, func(p int32, offset int64) bool {
					earlier, ok := pending[c.partition(int(p))]
					return ok && earlier == offset
				})
			}
			if needsMirror && api.HasError(resp, 0) {
				r.response = resp
				r.parks++
				c.resume(r, 0)
				return
			}
			c.acknowledge(r, resp)
		}))
	case ownership.Wait:
		r.parks++
		c.resume(r, d.Until.Sub(c.now))
	case ownership.Reject:
		c.barrier(func() { c.finish(r, api.ErrorResponse(r.Body, d.Code)) })
	case ownership.Evict:
		c.evictMember(r, !c.machine.Owner(simGroup).Phase.IsUpstream())
	default:
		c.relay(r, d)
	}
}

func (c *simSidecar) evictMember(r *simRequest, local bool) {
	switch req := r.Body.(type) {
	case *kmsg.ConsumerGroupHeartbeatRequest:
		c.evictConsumer(r, req, local)
	case *kmsg.HeartbeatRequest:
		c.evicting[req.MemberID] = true
		c.carryOut(r, ownership.Decision{Verdict: map[bool]ownership.Verdict{false: ownership.Relay}[local]})
	case *kmsg.SyncGroupRequest:
		c.evicting[req.MemberID] = true
		c.carryOut(r, ownership.Decision{Verdict: ownership.Reject, Code: kerr.RebalanceInProgress.Code})
	case *kmsg.JoinGroupRequest:
		c.removeMember(r, req.MemberID, local)
		fresh := *req
		fresh.MemberID, r.Body = "", &fresh
		c.carryOut(r, c.machine.WaitForMigration(c.now, &r.Request))
	}
}

func (c *simSidecar) removeMember(r *simRequest, member string, local bool) {
	if leave := simLeave(member, nil); member != "" && local {
		c.apply(c.step(c.simulation, r.ClientID, leave, func(kmsg.Response) {}))
	} else if member != "" {
		c.barrier(func() { c.send(r.ClientID, leave, func(kmsg.Response) {}) })
	}
}

func (c *simSidecar) relay(r *simRequest, d ownership.Decision) {
	body := r.Body
	txn, asMember := body.(*kmsg.TxnOffsetCommitRequest)
	if asMember = asMember && d.Verdict == ownership.RelayOffsets; asMember {
		commit := *txn
		as, instance := c.sender(d.Claim)
		commit.MemberID, commit.Generation, commit.InstanceID, body = as.MemberID, as.Generation, instance, &commit
	}
	c.send(r.ClientID, body, func(resp kmsg.Response) {
		then := func(d ownership.Decision) {
			c.applyOutput()
			if d.Verdict == ownership.Serve {
				c.barrier(func() { c.finish(r, resp) })
			} else {
				c.carryOut(r, d)
			}
		}
		switch committed, _ := resp.(*kmsg.TxnOffsetCommitResponse); {
		case asMember:
			then(c.machine.Committed(c.now, &r.Request, d.Claim, committed))
		case resp == nil:
			c.finish(r, nil)
		case api.FirstError(resp) == kerr.InconsistentGroupProtocol.Code:
			c.send(c.name, simDescribe, func(described kmsg.Response) {
				var g *ownership.UpstreamGroup
				if described != nil && api.FirstError(described) == 0 {
					g = new(c.described(described))
				}
				then(c.machine.Relayed(c.now, &r.Request, d.Verdict, resp, g))
			})
		default:
			then(c.machine.Relayed(c.now, &r.Request, d.Verdict, resp, nil))
		}
	})
}
