package mirror

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A consumer that joined a group at the upstream, past the sidecars, would get the same partitions as the members here. So the
// group there has one member, a placeholder: its type is consumer, no other client offers its protocol, and its subscription
// cannot be taken over (subscriptionTo). Kafka itself then refuses other members (INCONSISTENT_GROUP_PROTOCOL, and
// GROUP_ID_NOT_FOUND to those of KIP-848) and their commits. The placeholder is a static member (KIP-345): the next active
// sidecar takes it over at once.
const (
	ClaimSession = 30 * time.Second      // a claim outlives the last sidecar by this time
	claimAgain   = time.Minute           // before a group that others hold is claimed again
	claimsAfter  = 10 * time.Millisecond // a group's first request
	claimUnused  = 5 * time.Second       // at most, between two checks whether a group is in use here
	looksUnused  = 20                    // then the group is forgotten
	toldAfter    = 4                     // failures in a row
)

// placeholder is the prefix of each placeholder's group.instance.id.
const placeholder = "offset-sidecar."

// Instance is the placeholder's group.instance.id, and the name of its protocol.
func (m *Mirror) Instance() string { return placeholder + m.Config.Cluster }

// claim is the placeholder in one group.
type claim struct {
	session    time.Duration // ClaimSession or shorter
	member     string        // its id; "" while there is none
	generation int32
	beatAt     time.Time // when its next heartbeat is due
	joinAt     time.Time // when it may join, without a member id
	fenced     bool      // a sidecar outside this cluster has taken it over
	unjoined   error     // the error of its last attempt to join
	unused     int       // how often it found the group unused when it was to join
}

func (c *claim) held() bool { return c.member != "" }

func (c *claim) vacant(now time.Time) bool { return !c.held() && !c.joinAt.After(now) }

// foreign says that another sidecar holds the group: leave it alone.
func (c *claim) foreign() bool { return c.fenced && !c.held() }

func (c *claim) due() time.Time {
	if c.held() {
		return c.beatAt
	}
	return c.joinAt
}

// SubscriptionTo is the placeholder's subscription to topics, whose offsets then do not expire. Its header promises a field
// of version 1 that is missing. Kafka looks only at the topics while the group is a classic one, and accepts that
// (ClassicGroup.computeSubscribedTopics). But it cannot convert the group to KIP-848, which would let others in
// (ConsumerGroup.fromClassicGroup).
func SubscriptionTo(topics []string) []byte {
	b := (&kmsg.ConsumerMemberMetadata{Topics: topics}).AppendTo(nil)
	binary.BigEndian.PutUint16(b, 1)
	return b
}

// join makes the claim. The placeholder of an earlier activation leaves first: taken over, it would keep the client id that
// names its old sidecar.
func (t *activation) join(ctx context.Context, g *remoteGroup) {
	g.joinAt, g.unjoined = time.Now().Add(claimAgain), nil
	if g.group == t.OwnGroup() { // without its claim others could think that these sidecars are gone
		g.joinAt = time.Now()
	}
	if g.fenced && !t.isFree(ctx, g) {
		g.joinAt = time.Now().Add(claimAgain)
		return
	}
	if g.marker { // the cluster may have gone on without this sidecar while it was cut off
		if err := t.greet(ctx, g); err != nil {
			t.failed(g, err)
			return
		}
	}
	topics, exists, deleted, unguarded, leaves := []string{group.OffsetsTopic}, true, int64(0), false, false
	if g.group != t.OwnGroup() {
		t.look(func(s *group.State) {
			topics, deleted, unguarded = s.CommittedTopics(g.group), s.Deleted(g.group), s.Unguarded(g.group)
			exists, _ = s.Exists(g.group)
			leaves = s.Home(g.group) == group.Writing || s.Home(g.group) == group.Returning
		})
	}
	if unguarded && !g.moves { // a comparison first takes over the offsets that others have left there
		g.unguarded, g.compare = true, true
		return
	}
	if unguarded {
		if _, err := t.own(ctx, g.group); err != nil { // that takes over offsets left there
			t.failed(g, err)
			return
		}
	}
	if !exists && !g.moves { // somebody has asked for it, and may still use it
		g.joinAt = time.Now().Add(min(claimUnused, time.Second<<min(g.unused, 3)))
		if g.mode == MirrorOffsets {
			g.deleted = deleted // the upstream has yet to learn of that
		}
		if g.unused++; g.unused > looksUnused && deleted == 0 && t.Config.Modes.Of(g.group) != Passthrough { // those would go back to the upstream
			_ = t.forget(g) // it is tried again
		}
		return
	}
	if who, err := t.occupantsOf(ctx, g.group, t.Instance()); err != nil {
		t.failed(g, err)
		return
	} else if who.Bars() { // joining would end its members, or change its kind
		t.conflict(g, OtherTypeError{who}.Error()+"; mirroring is paused until that changes")
		return
	}
	if !leaves { // else it leaves soon anyway, and Kafka lets the first member of an empty group wait
		if err := t.vacate(ctx, g); err != nil {
			t.failed(g, err)
			return
		}
	}
	if code, err := t.enter(ctx, g, topics); err != nil {
		g.joinAt = time.Now() // others can join until then; the pause after a failure is the only one
		t.failed(g, err)
		return
	} else if code != 0 {
		t.refused(g, code)
		return
	}
	g.failures = 0
	if g.group != t.OwnGroup() { // its claim needs a right to a topic, too
		t.allow(g.group)
	}
	if g.untaken == nil && len(g.pending) == 0 && !g.compare { // else that is logged when they are written
		t.well(g)
	}
}

// enter lets the placeholder join a group, and gives the error code if it is refused.
func (t *activation) enter(ctx context.Context, g *remoteGroup, topics []string) (code int16, err error) {
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group, join.ProtocolType = g.group, "consumer"
	session := int32(g.session / time.Millisecond)
	join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = session, session
	instance := t.Instance()
	join.InstanceID = &instance
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: instance, Metadata: SubscriptionTo(topics)}}
	response, err := t.upstream.Request(ctx, join)
	if err != nil {
		return 0, err
	}
	joined := response.(*kmsg.JoinGroupResponse)
	if joined.ErrorCode != 0 {
		return joined.ErrorCode, nil
	}
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Group, sync.MemberID, sync.Generation, sync.InstanceID = g.group, joined.MemberID, joined.Generation, &instance
	sync.ProtocolType, sync.Protocol = &join.ProtocolType, &instance
	if joined.LeaderID == joined.MemberID {
		sync.GroupAssignment = []kmsg.SyncGroupRequestGroupAssignment{{
			MemberID: joined.MemberID, MemberAssignment: (&kmsg.ConsumerMemberAssignment{}).AppendTo(nil),
		}}
	}
	if response, err = t.upstream.Request(ctx, sync); err != nil {
		return 0, err
	}
	if code := response.(*kmsg.SyncGroupResponse).ErrorCode; code != 0 {
		return code, nil
	}
	g.member, g.generation, g.beatAt = joined.MemberID, joined.Generation, time.Now().Add(g.session/3)
	if g.group != t.OwnGroup() {
		t.countClaim(1)
	}
	return 0, nil
}

// isFree says whether a group that another sidecar had taken over has no members any more. Then it is ours again, and the offsets
// which that sidecar left there do not count. The other may also have been a late request of our own, whose member expires.
func (t *activation) isFree(ctx context.Context, g *remoteGroup) bool {
	if who, err := t.occupantsOf(ctx, g.group, ""); err != nil || len(who.Members) > 0 {
		return false
	}
	g.fenced, g.compare = false, true
	return true
}

// beat keeps the claim.
func (t *activation) beat(ctx context.Context, g *remoteGroup) error {
	instance := t.Instance()
	beat := kmsg.NewPtrHeartbeatRequest()
	beat.Group, beat.MemberID, beat.Generation, beat.InstanceID = g.group, g.member, g.generation, &instance
	response, err := t.upstream.Request(ctx, beat)
	if err != nil {
		return err
	}
	if code := response.(*kmsg.HeartbeatResponse).ErrorCode; code != 0 {
		t.refused(g, code)
		return nil
	}
	g.beatAt = time.Now().Add(g.session / 3)
	if g.mode != MirrorOffsets { // nothing else could fail
		g.failures = 0
	}
	return nil
}

// countClaim notes that one more group is held, or one fewer.
func (m *Mirror) countClaim(more int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.held += more
	m.metrics.Set(tracing.Claims, int64(m.held))
}

// lose notes that the placeholder is no longer ours.
func (t *activation) lose(g *remoteGroup) {
	if g.held() {
		g.member = ""
		g.marker = g.group == t.OwnGroup()
		if g.group != t.OwnGroup() {
			t.countClaim(-1)
		}
	}
}

// refused handles an error of the upstream's coordinator that concerns the whole group.
func (t *activation) refused(g *remoteGroup, code int16) {
	g.unjoined = codeError(code)
	held := g.held()
	t.lose(g)
	if code == kerr.InvalidSessionTimeout.Code && g.session < ClaimSession { // group.min.session.timeout.ms was raised
		g.session, g.joinAt = ClaimSession, time.Now()
		g.failures++
		return
	}
	switch code {
	case kerr.RebalanceInProgress.Code, kerr.IllegalGeneration.Code, kerr.NotCoordinator.Code, kerr.CoordinatorNotAvailable.Code,
		kerr.CoordinatorLoadInProgress.Code:
		g.joinAt = time.Now() // joining again is enough
		g.failures++
	case kerr.GroupAuthorizationFailed.Code, kerr.TopicAuthorizationFailed.Code:
		t.deny(g.group, kerr.ErrorForCode(code))
	case kerr.FencedInstanceID.Code:
		t.conflict(g, "another sidecar cluster with the same name has claimed the group, so mirroring has stopped; "+
			"merge the clusters with --join, give them different --cluster names, or set --upstream-offsets off")
		g.fenced = true
	case kerr.UnknownMemberID.Code:
		if held { // it was silent for longer than its session: a paused process, or an unreachable upstream
			g.failures = 0
			t.metrics.Add(tracing.ClaimsLost, 1)
		} else { // the group has a member, perhaps the placeholder of the activation before: joining will show
			g.failures++
		}
		if g.trouble == "" {
			g.joinAt = time.Now()
		}
	case kerr.InconsistentGroupProtocol.Code, kerr.GroupIDNotFound.Code, kerr.GroupMaxSizeReached.Code:
		t.conflict(g, "the group has upstream members that bypass the sidecars and read the same partitions; "+
			"mirroring is paused until they leave, so connect them to a sidecar")
	default:
		t.conflict(g, "the upstream cluster rejects the group's offsets: "+kerr.ErrorForCode(code).Error())
	}
}

// failed notes a failed request to the upstream for a group. A repeated error is reported.
func (t *activation) failed(g *remoteGroup, err error) {
	g.failures++
	g.unjoined = err
	if g.failures > toldAfter && isAnswer(err) && g.group != t.OwnGroup() {
		t.conflict(g, "mirroring the group's offsets keeps failing: "+err.Error())
	}
}

// conflict reports a group that others hold, once, and tries again later.
func (t *activation) conflict(g *remoteGroup, trouble string) {
	g.joinAt = time.Now().Add(claimAgain)
	g.failures++
	if g.trouble != trouble {
		g.trouble = trouble
		t.tell(g.group, trouble)
		t.logger.Error("cannot mirror the group's offsets", "group", g.group, "why", trouble)
	}
}

// tell sets the reason why a group's offsets do not reach the upstream, for reports; "" if they do.
func (m *Mirror) tell(id, trouble string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if delete(m.troubles, id); trouble != "" {
		m.troubles[id] = trouble
	}
	m.metrics.Set(tracing.MirrorConflicts, int64(len(m.troubles)))
}

// well ends a conflict.
func (t *activation) well(g *remoteGroup) {
	if g.trouble != "" {
		g.trouble = ""
		t.tell(g.group, "")
		t.logger.Info("mirroring resumed", "group", g.group)
	}
}

// leave writes a group's last offsets and gives the group back. Its placeholder may belong to an earlier activation, or
// be about to join: then nobody else may commit until it has left and the group has noticed that it is empty.
func (t *activation) leave(ctx context.Context, g *remoteGroup) error {
	if g.foreign() && !t.isFree(ctx, g) {
		return nil
	}
	if err := t.update(ctx, g); err != nil {
		return err
	}
	if err := t.vacate(ctx, g); err != nil {
		return err
	}
	for g.trouble == "" && !t.isDenied(g.group) && (len(g.pending) > 0 || g.compare) {
		if err := t.update(ctx, g); err != nil {
			return err
		}
		if len(g.pending) > 0 && !pause(ctx, readAgain) {
			return ctx.Err()
		}
	}
	return nil
}

// vacate removes the placeholder from the group, by its instance id alone if need be.
func (t *activation) vacate(ctx context.Context, g *remoteGroup) error {
	instance := t.Instance()
	leave := kmsg.NewPtrLeaveGroupRequest()
	leave.Group, leave.MemberID = g.group, g.member
	leave.Members = []kmsg.LeaveGroupRequestMember{{MemberID: g.member, InstanceID: &instance}}
	_, err := t.upstream.Request(ctx, leave)
	if err == nil {
		t.lose(g)
	}
	return err
}
