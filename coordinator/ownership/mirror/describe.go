package mirror

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// leaseCheckWait is how long Describe waits for the first check of the lease, which shows who owns a placeholder.
const leaseCheckWait = 500 * time.Millisecond

// Describe returns the type and members of an upstream group. This cluster's placeholder is not a member.
func (m *Mirror) Describe(ctx context.Context, id string) (ownership.UpstreamGroup, error) {
	return m.describe(ctx, &ownership.Action{Group: id})
}

// describe is Describe with the options of an action.
func (m *Mirror) describe(ctx context.Context, a *ownership.Action) (ownership.UpstreamGroup, error) {
	d, err := lookup.Describe(ctx, m.upstream, a.Group)
	g := ownership.UpstreamGroup{
		Type: d.Type, Members: d.Others, Stable: d.Stable, Protocol: d.Protocol,
		HadMembers: d.HadMembers, HasClassicMembers: d.HasClassicMembers, ReadDenied: d.ReadDenied,
	}
	var weOwn, othersOwn bool
	var direct []string
	for _, member := range d.Members {
		name := memberName(member, m.Config.Self)
		if ours, inherited := m.owns(ctx, a, member); ours {
			g.Holder, g.HolderID, g.Inherited = cmp.Or(name, "1 member"), member.ID, inherited
			weOwn = member.HasPartitions
			continue
		}
		if lookup.IsPlaceholder(member.Instance) {
			g.OtherClaims, g.OtherCluster = g.OtherClaims+1, clusterOf(member)
		} else {
			direct = append(direct, name)
		}
		g.Members, g.MemberIDs = append(g.Members, name), append(g.MemberIDs, member.ID)
		othersOwn = othersOwn || member.HasPartitions
	}
	if g.Holder != "" && (weOwn || !othersOwn) { // otherwise they were there first
		g.Waiting, g.Members, g.MemberIDs = direct, nil, nil
	}
	return g, err
}

// owns reports whether a member is this cluster's placeholder, and whether a lost cluster has left it.
func (m *Mirror) owns(ctx context.Context, a *ownership.Action, member lookup.Member) (ours, inherited bool) {
	if !lookup.IsPlaceholder(member.Instance) || clusterOf(member) != m.Config.Cluster {
		return false, false
	}
	if member.ID == a.Claim.MemberID {
		return true, false
	}
	// During a rebalance only the client id has the cluster id. A member that fences us inherits our client id.
	clusterID, holder := clusterIDOf(member.Subscription), ParseIdentity(member.ClientID, member.Host)
	if !a.Fenced {
		clusterID = cmp.Or(clusterID, holder.ClusterID)
	}
	ours = (clusterID != "" || !a.Fenced) && m.isOurs(ctx, clusterID, holder)
	return ours, clusterID != "" && clusterID != m.Config.ClusterID()
}

// isOurs reports whether this cluster owns a placeholder with its name and the given cluster id. The id is "" if
// neither the subscription nor the client id shows it.
func (m *Mirror) isOurs(ctx context.Context, clusterID string, holder Identity) bool {
	if own := m.Config.ClusterID(); clusterID == own || replicate.Supersedes(own, clusterID) {
		return true
	}
	for start := time.Now(); ; {
		m.mu.Lock()
		checked, rival, scoped, activeAt := m.checked, m.rival, m.scoped, m.activeAt
		// The claims of a lost cluster expire within a session, so a later one means that it has come back.
		lost := clusterID == m.predecessor && time.Since(m.predecessorAt) < ownership.ClaimSession
		m.mu.Unlock()
		switch {
		case !checked && time.Since(start) < leaseCheckWait && sleep(ctx, progressInterval):
		case lost && clusterID != "":
			return true
		case m.isOtherScope(holder), clusterID == "" && holder.Scope() != "" && m.scope()+m.Config.Self.Scope() == "":
			return false
		case clusterID == "" && (rival || !scoped || holder.Scope() != ""):
			return !rival
		case clusterID != "" && (!scoped || time.Since(activeAt) >= ownership.ClaimSession):
			return false
		default: // its cluster may have its lease in the unscoped group
			last, err := confirmed(ctx, m.UnscopedLease)
			if api.IsDenied(err) {
				return clusterID == ""
			}
			return err == nil && !last.Active && (clusterID == "" || clusterID == last.ClusterID)
		}
	}
}

// MemberNames describes all members of a group to an operator, including placeholders.
func MemberNames(g lookup.Group) []string {
	names := slices.Clone(g.Others)
	for _, member := range g.Members {
		names = append(names, memberName(member, Identity{}))
	}
	return names
}

// memberName describes a member to the operator of self.
func memberName(m lookup.Member, self Identity) string {
	holder := ParseIdentity(m.ClientID, m.Host)
	if lookup.IsPlaceholder(m.Instance) && holder.Pod+holder.Namespace != "" {
		return self.describe(holder)
	}
	return m.ClientID + m.Host
}

// clusterOf returns the name of a placeholder's sidecar cluster.
func clusterOf(m lookup.Member) string {
	return strings.TrimSuffix(strings.TrimPrefix(*m.Instance, lookup.PlaceholderPrefix), bridgeSuffix)
}

// CheckConsumerProtocol returns kerr.UnsupportedVersion if the upstream cluster does not support KIP-848. It sends a
// request, because Kafka 3.7 to 3.9 advertise the APIs but reject them.
func (m *Mirror) CheckConsumerProtocol(ctx context.Context, id string) error {
	_, err := lookup.DescribeAs(ctx, m.upstream, id, api.ConsumerGroup)
	return err
}

func (m *Mirror) lacksConsumerProtocol(ctx context.Context, id string) bool {
	return errors.Is(m.CheckConsumerProtocol(ctx, id), kerr.UnsupportedVersion)
}

// lacksOffsetsTopic reports whether the upstream cluster has no __consumer_offsets, or hides it as managed services do.
func (m *Mirror) lacksOffsetsTopic(ctx context.Context) bool {
	_, missing := m.lookUpOffsetsTopic(ctx)
	return missing
}

// cannotCreateOffsetsTopic reports whether the upstream cluster certainly has no offsets: it lacks __consumer_offsets,
// and has fewer brokers than that topic needs.
func (m *Mirror) cannotCreateOffsetsTopic(ctx context.Context) bool {
	brokers, missing := m.lookUpOffsetsTopic(ctx)
	return missing && len(brokers) > 0 && len(brokers) < m.offsetsReplicas(ctx, brokers[0].NodeID)
}

func (m *Mirror) lookUpOffsetsTopic(ctx context.Context) (brokers []kmsg.MetadataResponseBroker, missing bool) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: new(group.OffsetsTopic)}}
	response, err := m.upstream.Request(ctx, req)
	if err != nil {
		return nil, false
	}
	resp := response.(*kmsg.MetadataResponse)
	return resp.Brokers, len(resp.Topics) == 1 && resp.Topics[0].ErrorCode == kerr.UnknownTopicOrPartition.Code
}

// offsetsReplicas returns a broker's offsets.topic.replication.factor, or 0 if it cannot be read.
func (m *Mirror) offsetsReplicas(ctx context.Context, broker int32) (replicas int) {
	const name = "offsets.topic.replication.factor"
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: strconv.Itoa(int(broker)), ConfigNames: []string{name}},
	}
	response, err := m.upstream.Request(ctx, req)
	if err != nil {
		return 0
	}
	for _, resource := range response.(*kmsg.DescribeConfigsResponse).Resources {
		for _, c := range resource.Configs {
			if c.Name == name && c.Value != nil {
				replicas, _ = strconv.Atoi(*c.Value)
			}
		}
	}
	return replicas
}
