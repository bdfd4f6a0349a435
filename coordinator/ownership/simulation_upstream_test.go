package ownership_test

import (
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const simTransactionTimeout = time.Minute

type simTopics struct{}

func (simTopics) Topic(name string) ([16]byte, int32, bool) {
	return [16]byte{1}, simPartitions, name == simTopic
}
func (simTopics) TopicName(id [16]byte) (string, bool) { return simTopic, id == [16]byte{1} }
func (simTopics) Fresh(string, time.Duration) bool     { return true }
func (simTopics) IsHidden(string, [16]byte) bool       { return false }

// simCoordinator is a group.State with the callers that wait for its responses.
type simCoordinator struct {
	state *group.State
	calls map[uint64]func(kmsg.Response)
}

func simNewCoordinator(initialDelay time.Duration) simCoordinator {
	cfg := group.DefaultConfig()
	cfg.MinSessionTimeout, cfg.InitialRebalanceDelay, cfg.LocalOffsetsTopic = simSession, initialDelay, false
	cfg.Catalog, cfg.Consumer.SessionTimeout = simTopics{}, simSession
	return simCoordinator{group.NewState(cfg), map[uint64]func(kmsg.Response){}}
}

func (c *simCoordinator) step(s *simulation, client string, req kmsg.Request, done func(kmsg.Response)) group.Effects {
	s.ids++
	c.calls[s.ids] = done
	return c.state.Step(s.now, group.Input{
		Call: s.ids, Request: req, Client: group.Client{ID: client}, NewID: fmt.Sprint(s.ids), Topics: simTopics{},
	})
}

func (c *simCoordinator) respond(replies []group.Reply) {
	for _, r := range replies {
		done := c.calls[r.Call]
		delete(c.calls, r.Call)
		done(r.Response)
	}
}

// simUpstream models the upstream group coordinator and transaction coordinator.
type simUpstream struct {
	*simulation
	simCoordinator
	producers []*simProducer
	open      []*simProducer       // in a transaction
	floor     [simPartitions]int64 // the last offset that someone other than the sidecar has committed
	logStart  int64                // of every partition

	leaderless [simPartitions]bool
}

type simProducer struct {
	id int64
	// epoch changes with each transaction (KIP-890). Before that it changed only after a timeout, as fenced does.
	epoch, fenced int16
	// pending has the offsets of its transaction. One is -1 if a later commit takes precedence.
	pending map[int32]int64
}

func simNewUpstream(s *simulation) *simUpstream {
	u := &simUpstream{simulation: s, simCoordinator: simNewCoordinator(3 * time.Second)}
	u.state.Activate(s.now, 1)
	return u
}

func (u *simUpstream) tick() { u.respond(u.state.Tick(u.now).Replies) }

func (u *simUpstream) outage() {
	if !u.during(u.downUntil) {
		u.downUntil = u.disturb(u.upTo(time.Minute))
		u.logf("FAULT upstream down until %v", u.downUntil)
		u.at(u.downUntil, func() { u.state.Rearm(u.now) })
	}
}

func (u *simUpstream) handle(client string, req kmsg.Request, respond func(kmsg.Response)) {
	done := func(resp kmsg.Response) {
		u.logf("    upstream: %v from %s: %v", req, client, resp)
		respond(resp)
	}
	switch {
	case req == kmsg.Request(simDescribe):
		req = u.describe()
	case req.Key() == int16(kmsg.ConsumerGroupHeartbeat) && u.oldUpstream:
		done(api.ErrorResponse(req, kerr.UnsupportedVersion.Code))
		return
	}
	if txn, ok := req.(*kmsg.TxnOffsetCommitRequest); ok {
		done(api.ErrorResponse(req, u.addOffsets(txn)))
		return
	}
	u.respond(u.step(u.simulation, client, req, func(resp kmsg.Response) {
		if commit, ok := req.(*kmsg.OffsetCommitRequest); ok && api.FirstError(resp) == 0 {
			for _, p := range commit.Topics[0].Partitions {
				u.supersede(p.Partition)
				if !slices.ContainsFunc(u.clusters, func(c *simSidecar) bool { return c.name == client }) {
					u.floor[p.Partition] = p.Offset
					if u.assigns && u.hasDelayedCopy(int(p.Partition)) {
						u.floor[p.Partition] = 0
					}
				} else if p.Offset < u.floor[p.Partition] && !u.rewound && p.Offset >= 0 {
					u.fatalf("the sidecar rewinds partition %d from %d to %d",
						p.Partition, u.floor[p.Partition], p.Offset)
				}
			}
			u.checkOffsets()
		}
		if fetch, ok := req.(*kmsg.OffsetFetchRequest); ok && fetch.RequireStable {
			simWithhold(resp, func(p int32, _ int64) bool {
				return slices.ContainsFunc(u.open, func(o *simProducer) bool { _, ok := o.pending[p]; return ok })
			})
		}
		done(resp)
	}).Replies)
}

// logStarts returns the start of each partition that has a leader. Now and then, the whole lookup fails.
func (u *simUpstream) logStarts() map[group.Partition]int64 {
	if u.chance(10) {
		return nil
	}

	starts := map[group.Partition]int64{}
	for p := range simPartitions {
		if !u.leaderless[p] {
			starts[u.partition(p)] = u.logStart
		}
	}
	return starts
}

func (u *simUpstream) supersede(p int32) {
	for _, producer := range u.open {
		if _, ok := producer.pending[p]; ok {
			producer.pending[p] = -1
		}
	}
}

func (u *simUpstream) newProducer() *simProducer {
	u.producers = append(u.producers, &simProducer{id: int64(len(u.producers))})
	return u.producers[len(u.producers)-1]
}

func (u *simUpstream) begin(p *simProducer) (epoch int16) {
	epoch, p.pending, u.open = p.epoch, map[int32]int64{}, append(u.open, p)
	u.after(simTransactionTimeout, func() {
		if p.epoch == epoch {
			u.end(p, epoch, false)
			p.fenced = p.epoch
		}
	})
	return epoch
}

// addOffsets does without KIP-890 for the placeholder, which must keep a late request out of the next transaction by
// itself. Other late requests would do the same harm without the sidecars.
func (u *simUpstream) addOffsets(req *kmsg.TxnOffsetCommitRequest) int16 {
	p := u.producers[req.ProducerID]
	if p.pending == nil || req.ProducerEpoch < p.fenced || req.ProducerEpoch != p.epoch && req.InstanceID == nil {
		return kerr.InvalidProducerEpoch.Code
	}
	code := u.state.CheckMember(req, simTopics{})
	for _, o := range req.Topics[0].Partitions {
		if code == 0 {
			p.pending[o.Partition] = o.Offset
		}
	}
	return code
}

// end reports whether the transaction has committed.
func (u *simUpstream) end(p *simProducer, epoch int16, commit bool) bool {
	if p.epoch != epoch {
		return false
	}
	u.state.Edit(u.now, func(ed group.Editor) {
		for index, offset := range p.pending {
			if commit && offset >= 0 {
				u.floor[index] = offset
				o := group.Offset{Partition: u.partition(int(index)), Offset: offset, TopicID: [16]byte{1}}
				ed.Import(simGroup, o)
			}
		}
	})
	p.epoch, p.pending = epoch+1, nil
	u.open = slices.DeleteFunc(u.open, func(other *simProducer) bool { return other == p })
	return commit
}

// The rest of this file builds requests.

var simUnknownMember = kerr.UnknownMemberID.Code

func simMustRejoin(code int16) bool {
	return code == simUnknownMember || code == kerr.IllegalGeneration.Code || code == kerr.RebalanceInProgress.Code
}

func simJoin(member string, instance *string, protocol string, topics []string, session time.Duration) *kmsg.JoinGroupRequest {
	millis, metadata := int32(session.Milliseconds()), (&kmsg.ConsumerMemberMetadata{Topics: topics}).AppendTo(nil)
	return &kmsg.JoinGroupRequest{Version: 5, Group: simGroup, MemberID: member, InstanceID: instance,
		SessionTimeoutMillis: millis, RebalanceTimeoutMillis: millis, ProtocolType: "consumer",
		Protocols: []kmsg.JoinGroupRequestProtocol{{Name: protocol, Metadata: metadata}}}
}

// simSync assigns the partitions round robin, starting with the given member. A placeholder keeps them all.
func simSync(joined *kmsg.JoinGroupResponse, instance *string, first int) kmsg.Request {
	req := &kmsg.SyncGroupRequest{
		Version: 3, Group: simGroup, MemberID: joined.MemberID, Generation: joined.Generation, InstanceID: instance,
	}
	for i, member := range joined.Members {
		a := kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: simTopic}}}
		for p := range simPartitions {
			if (first+p)%len(joined.Members) == i && instance == nil || instance != nil && member.MemberID == joined.MemberID {
				a.Topics[0].Partitions = append(a.Topics[0].Partitions, int32(p))
			}
		}
		req.GroupAssignment = append(req.GroupAssignment,
			kmsg.SyncGroupRequestGroupAssignment{MemberID: member.MemberID, MemberAssignment: a.AppendTo(nil)})
	}
	return req
}

func simBeat(as ownership.Claim, instance *string) kmsg.Request {
	return &kmsg.HeartbeatRequest{
		Version: 3, Group: simGroup, MemberID: as.MemberID, Generation: as.Generation, InstanceID: instance,
	}
}

func simLeave(member string, instance *string) kmsg.Request {
	return &kmsg.LeaveGroupRequest{
		Version: 3, Group: simGroup, Members: []kmsg.LeaveGroupRequestMember{{MemberID: member, InstanceID: instance}},
	}
}

func simCommit(as ownership.Claim, instance *string, offsets []group.Offset) kmsg.Request {
	t := kmsg.OffsetCommitRequestTopic{Topic: simTopic}
	for _, o := range offsets {
		p := kmsg.OffsetCommitRequestTopicPartition{Partition: o.Index, Offset: o.Offset}
		t.Partitions = append(t.Partitions, p)
	}
	return &kmsg.OffsetCommitRequest{Version: 7, Group: simGroup, MemberID: as.MemberID, Generation: as.Generation,
		InstanceID: instance, RetentionTimeMillis: -1, Topics: []kmsg.OffsetCommitRequestTopic{t}}
}

func simDelete(partitions []group.Partition) kmsg.Request {
	t := kmsg.OffsetDeleteRequestTopic{Topic: simTopic}
	for _, p := range partitions {
		t.Partitions = append(t.Partitions, kmsg.OffsetDeleteRequestTopicPartition{Partition: p.Index})
	}
	return &kmsg.OffsetDeleteRequest{Group: simGroup, Topics: []kmsg.OffsetDeleteRequestTopic{t}}
}

func simFetch(partitions []int32, stable bool) *kmsg.OffsetFetchRequest {
	return &kmsg.OffsetFetchRequest{Version: 7, Group: simGroup, RequireStable: stable,
		Topics: []kmsg.OffsetFetchRequestTopic{{Topic: simTopic, Partitions: partitions}}}
}

// simWithhold marks the offsets in a fetch response that are pending.
func simWithhold(resp kmsg.Response, isPending func(partition int32, offset int64) bool) {
	for _, t := range resp.(*kmsg.OffsetFetchResponse).Topics {
		for i := range t.Partitions {
			if p := &t.Partitions[i]; isPending(p.Partition, p.Offset) {
				p.Offset, p.ErrorCode = -1, kerr.UnstableOffsetCommit.Code
			}
		}
	}
}
