package mirror

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// claim adds the placeholder to a group, takes it over, or rejoins. That can take two joins: one that the group
// accepts as it is, and one with the offer alone.
func (m *Mirror) claim(ctx context.Context, a *ownership.Action, r *ownership.Result) error {
	preferred := m.preferredProtocol(a.Offer)
	isFirstJoin := a.Claim.MemberID == "" && a.Predecessor == ""

	var req *kmsg.JoinGroupRequest
	if isFirstJoin {
		req = m.firstJoinRequest(a.Group, a.Offer)
	} else {
		req = m.joinRequest(a.Group, a.Claim.MemberID, a.Offer, cmp.Or(a.Protocol, preferred))
	}
	joined, err := m.join(ctx, req)
	if err != nil {
		return err
	}

	// With the clients' protocols, the placeholder also gets into a group in which others were first. The claim then
	// fails as an exclusive one would.
	offersClientProtocols := len(req.Protocols) > 1
	if offersClientProtocols && isLedByOthers(joined, a.Predecessor) {
		if err := m.leave(ctx, a.Group, ownership.Claim{MemberID: joined.MemberID}); err != nil {
			return err
		}
		return kerr.InconsistentGroupProtocol
	}

	cameSecond := a.Claim.CameSecond || (isFirstJoin && isConverted(joined))
	rebalanced, err := m.hasRebalanced(ctx, a, joined)
	if err != nil {
		return err
	}
	othersStillWait := a.Shared && !rebalanced
	r.Shared = othersStillWait || isConverted(joined) || len(joined.Members) > 1

	// Replacing a static member needs no rebalance. If there was one that other members do not explain, the predecessor
	// may have expired first.
	mayHaveExpired := rebalanced && !r.Shared
	r.TookOver = a.Predecessor != "" && !mayHaveExpired

	// Without a rebalance, Kafka has kept the old subscription and assignment. A second join updates them and the
	// protocol, unless others are in the group. It also lifts the restrictions of firstJoinRequest.
	isOutdated := !rebalanced || *joined.Protocol != preferred
	needsUpdate := isOutdated && !r.Shared
	needsOpening := isFirstJoin && a.Offer.IsOpen()
	if needsUpdate || needsOpening {
		joined, err = m.join(ctx, m.joinRequest(a.Group, joined.MemberID, a.Offer, preferred))
		if err != nil {
			return err
		}
		r.Shared = len(joined.Members) != 1
	}

	r.Protocol = *joined.Protocol
	r.Claim, err = m.sync(ctx, a.Group, joined, a.Offer)
	if err != nil {
		return err
	}
	r.Claim.CameSecond = cameSecond
	return nil
}

// preferredProtocol returns the protocol that the upstream group should select. A broker that loads a group knows only
// that one, so an open claim stays open across its restart only with a protocol that clients use.
func (m *Mirror) preferredProtocol(offer ownership.Offer) string {
	if offer.IsOpen() {
		return offer.Protocols[0]
	}
	return m.Instance()
}

// isConverted reports whether Kafka has converted the joined group to KIP-848, where there is no leader.
func isConverted(joined *kmsg.JoinGroupResponse) bool { return joined.LeaderID == "" }

// isLedByOthers reports whether the joined group has a leader other than the placeholder and the one that it replaces.
func isLedByOthers(joined *kmsg.JoinGroupResponse, predecessor string) bool {
	return !isConverted(joined) && joined.LeaderID != joined.MemberID && joined.LeaderID != predecessor
}

// hasRebalanced reports whether the placeholder's join was part of a rebalance that it leads.
func (m *Mirror) hasRebalanced(ctx context.Context, a *ownership.Action, joined *kmsg.JoinGroupResponse) (bool, error) {
	// Kafka lists the members only then.
	if len(joined.Members) == 0 {
		return false, nil
	}
	replacesPredecessor := a.Claim.MemberID == "" && a.Predecessor != ""
	if !replacesPredecessor {
		return true, nil
	}

	// Redpanda always lists the members to a leader. After a rebalance, the group would not be stable before our sync.
	const withOperations = false
	described, err := lookup.DescribeClassic(ctx, m.upstream, a.Group, withOperations)
	if err != nil {
		return false, err
	}
	return described.State != "Stable", nil
}

// firstJoinRequest is joinRequest for an empty group. Until the placeholder has the partitions, it keeps KIP-848
// members out. Classic ones may join, but do not extend Kafka's initial delay.
func (m *Mirror) firstJoinRequest(id string, offer ownership.Offer) *kmsg.JoinGroupRequest {
	req := m.joinRequest(id, "", offer, m.Instance())
	if offer.IsOpen() {
		req.Protocols[0].Metadata = Subscription(offer.Topics, m.Config.ClusterID())
		req.RebalanceTimeoutMillis = int32(initialRebalanceDelay.Milliseconds())
	}
	return req
}

// joinRequest returns the placeholder's JoinGroup request. Without other members, Kafka selects first as the protocol.
func (m *Mirror) joinRequest(id, member string, offer ownership.Offer, first string) *kmsg.JoinGroupRequest {
	req := kmsg.NewPtrJoinGroupRequest()
	req.Group = id
	req.MemberID = member
	req.InstanceID = new(m.Instance())
	req.ProtocolType = protocolType
	req.SessionTimeoutMillis = int32(ownership.ClaimSession.Milliseconds())

	var subscription []byte
	if offer.IsOpen() {
		subscription = openSubscription(offer, m.Config.ClusterID())
		req.RebalanceTimeoutMillis = int32(parkTimeout.Milliseconds())
	} else {
		subscription = Subscription(offer.Topics, m.Config.ClusterID())
		req.RebalanceTimeoutMillis = req.SessionTimeoutMillis
	}
	req.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: first, Metadata: subscription}}

	topicsOnly := (&kmsg.ConsumerMemberMetadata{Topics: offer.Topics}).AppendTo(nil)
	for _, name := range append([]string{m.Instance()}, offer.Protocols...) {
		// A protocol that is listed twice hangs the group.
		isListed := slices.ContainsFunc(req.Protocols, func(p kmsg.JoinGroupRequestProtocol) bool { return p.Name == name })
		if !isListed {
			req.Protocols = append(req.Protocols, kmsg.JoinGroupRequestProtocol{Name: name, Metadata: topicsOnly})
		}
	}
	return req
}

// openSubscription is Subscription for an open placeholder. It lists all partitions as owned, because a KIP-848 group
// takes away any others.
func openSubscription(offer ownership.Offer, clusterID string) []byte {
	metadata := kmsg.ConsumerMemberMetadata{Version: 1, Topics: offer.Topics, UserData: []byte(clusterID)}
	for _, topic := range assignment(offer).Topics {
		metadata.OwnedPartitions = append(metadata.OwnedPartitions, kmsg.ConsumerMemberMetadataOwnedPartition(topic))
	}
	return metadata.AppendTo(nil)
}

// assignment returns the placeholder's own assignment: every partition in the offer.
func assignment(offer ownership.Offer) *kmsg.ConsumerMemberAssignment {
	var all kmsg.ConsumerMemberAssignment
	for i, n := range offer.Partitions {
		t := kmsg.ConsumerMemberAssignmentTopic{Topic: offer.Topics[i]}
		for p := range n {
			t.Partitions = append(t.Partitions, p)
		}
		all.Topics = append(all.Topics, t)
	}
	return &all
}

// join sends the placeholder's JoinGroup request. After a success, the response's Protocol is never nil.
//
// Kafka hides the subscription until the join ends, so the cluster id is also added to the client id: in the sidecars'
// own group, and in all groups while another cluster has our name.
func (m *Mirror) join(ctx context.Context, req *kmsg.JoinGroupRequest) (*kmsg.JoinGroupResponse, error) {
	isLease := strings.HasPrefix(req.Group, m.OwnGroup())
	if isLease || m.findings.load().hasRival {
		self := m.Config.Self
		self.ClusterID = m.Config.ClusterID()

		// Others must know how long the lease can outlive this sidecar, and Kafka does not show session timeouts.
		session := time.Duration(req.SessionTimeoutMillis) * time.Millisecond
		if isLease && session != MinLeaseSession {
			self.SessionTimeout = session.String()
		}
		ctx = api.WithClientID(ctx, self.ClientID())
	}

	// Many new claims must not all open a connection at once. A rejoin is exempt, as Kafka would not wait long for it.
	if !isLease && req.MemberID == "" {
		ctx = api.WithPacing(ctx)
	}

	joined, err := request[*kmsg.JoinGroupResponse](ctx, m.upstream, req)
	if err == nil && joined.Protocol == nil {
		joined.Protocol = req.InstanceID
	}
	return joined, err
}

// sync completes the placeholder's join. If another rebalance has begun meanwhile, its next heartbeat shows that.
func (m *Mirror) sync(ctx context.Context, id string, joined *kmsg.JoinGroupResponse,
	offer ownership.Offer) (ownership.Claim, error) {
	req := kmsg.NewPtrSyncGroupRequest()
	req.Group = id
	req.MemberID = joined.MemberID
	req.Generation = joined.Generation
	req.InstanceID = new(m.Instance())
	req.ProtocolType = new(protocolType)
	req.Protocol = joined.Protocol

	// The placeholder keeps all partitions, so that direct consumers read nothing.
	for _, member := range joined.Members {
		assigned := kmsg.SyncGroupRequestGroupAssignment{MemberID: member.MemberID}
		if member.MemberID == joined.MemberID {
			assigned.MemberAssignment = assignment(offer).AppendTo(nil)
		} else {
			assigned.MemberAssignment = quirks.EmptyAssignment(*req.Protocol)
		}
		req.GroupAssignment = append(req.GroupAssignment, assigned)
	}

	_, err := request[*kmsg.SyncGroupResponse](ctx, m.upstream, req)
	if err != nil && !errors.Is(err, kerr.RebalanceInProgress) {
		return ownership.Claim{}, err
	}
	return ownership.Claim{MemberID: joined.MemberID, Generation: joined.Generation}, nil
}
