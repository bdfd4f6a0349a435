package mirror

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/panics"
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
	d, err := describeAnyType(ctx, m.upstream, a.Group)
	g, weOwn, othersOwn := d.UpstreamGroup, false, false
	var direct []string
	for _, member := range d.members {
		name := member.name(m.Config.Self)
		if ours, inherited := m.owns(ctx, a, member); ours {
			g.Holder, g.HolderID, g.Inherited = cmp.Or(name, "1 member"), member.id, inherited
			weOwn = member.hasPartitions
			continue
		}
		if IsPlaceholder(member.instance) {
			g.OtherClaims, g.OtherCluster = g.OtherClaims+1, member.cluster()
		} else {
			direct = append(direct, name)
		}
		g.Members, g.MemberIDs = append(g.Members, name), append(g.MemberIDs, member.id)
		othersOwn = othersOwn || member.hasPartitions
	}
	if g.Holder != "" && (weOwn || !othersOwn) { // otherwise they were there first
		g.Waiting, g.Members, g.MemberIDs = direct, nil, nil
	}
	return g, err
}

// owns reports whether a member is this cluster's placeholder, and whether a lost cluster has left it.
func (m *Mirror) owns(ctx context.Context, a *ownership.Action, member member) (ours, inherited bool) {
	if !IsPlaceholder(member.instance) || member.cluster() != m.Config.Cluster {
		return false, false
	}
	if member.id == a.Claim.MemberID {
		return true, false
	}
	// During a rebalance only the client id has the cluster id. A member that fences us inherits our client id.
	clusterID, holder := member.clusterID, ParseIdentity(member.clientID, member.host)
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
			if ownership.IsDenied(err) {
				return clusterID == ""
			}
			return err == nil && !last.Active && (clusterID == "" || clusterID == last.ClusterID)
		}
	}
}

// DescribeGroup returns the type and members of an upstream group. All placeholders count as members.
func DescribeGroup(ctx context.Context, upstream Upstream, id string) (ownership.UpstreamGroup, error) {
	d, err := describeAnyType(ctx, upstream, id)
	for _, member := range d.members {
		d.Members = append(d.Members, member.name(Identity{}))
		if IsPlaceholder(member.instance) {
			d.OtherClaims++
		}
	}
	return d.UpstreamGroup, err
}

// description is an upstream group whose members have yet to be told apart.
type description struct {
	ownership.UpstreamGroup
	members []member
}

type member struct {
	id, clientID, host string
	instance           *string
	clusterID          string // in a placeholder's subscription, if Kafka shows that
	hasPartitions      bool   // set only in a KIP-848 group
}

// name describes a member to the operator of self.
func (m member) name(self Identity) string {
	if holder := ParseIdentity(m.clientID, m.host); IsPlaceholder(m.instance) && holder.Pod+holder.Namespace != "" {
		return self.describe(holder)
	}
	return m.clientID + m.host
}

// cluster returns the name of a placeholder's sidecar cluster.
func (m member) cluster() string {
	return strings.TrimSuffix(strings.TrimPrefix(*m.instance, placeholderPrefix), bridgeSuffix)
}

func describeAnyType(ctx context.Context, upstream Upstream, id string) (g description, err error) {
	described, err := describeClassic(ctx, upstream, id, true)
	if err != nil {
		return g, err
	}
	if described.State == "Dead" {
		g, err = describeOtherTypes(ctx, upstream, id)
		g.ReadDenied = g.ReadDenied || g.Type == ownership.NoGroup && lacksRead(described.AuthorizedOperations)
		return g, err
	}
	g.Type, g.Stable = ownership.ClassicGroup, described.State == "Stable" && described.ProtocolType == protocolType
	g.Protocol, g.ReadDenied = described.Protocol, lacksRead(described.AuthorizedOperations)
	g.HadMembers = described.ProtocolType != ""
	for _, m := range described.Members {
		g.members = append(g.members, member{
			id: m.MemberID, clientID: m.ClientID, host: m.ClientHost, instance: m.InstanceID,
			clusterID: clusterIDOf(m.ProtocolMetadata),
		})
	}
	return g, nil
}

// DescribeClassic describes a classic group. The state of any other group is "Dead".
func DescribeClassic(ctx context.Context, upstream Upstream, id string) (kmsg.DescribeGroupsResponseGroup, error) {
	return describeClassic(ctx, upstream, id, false)
}

func describeClassic(ctx context.Context, upstream Upstream, id string,
	withOperations bool) (g kmsg.DescribeGroupsResponseGroup, err error) {
	req := kmsg.NewPtrDescribeGroupsRequest()
	req.Groups, req.IncludeAuthorizedOperations = []string{id}, withOperations
	response, err := upstream.Request(ctx, req)
	if err != nil {
		return g, err
	}
	groups := response.(*kmsg.DescribeGroupsResponse).Groups
	if len(groups) != 1 {
		return g, errors.New("the upstream DescribeGroups response does not match the request")
	}
	if g = groups[0]; g.ErrorCode == kerr.GroupIDNotFound.Code { // since version 6
		g.ErrorCode, g.State = 0, "Dead"
	}
	return g, kerr.ErrorForCode(g.ErrorCode)
}

// lacksRead reports whether a broker has listed the authorized operations on a group, and Read is not among them.
func lacksRead(operations int32) bool {
	return operations > 0 && operations&(1<<kmsg.ACLOperationRead) == 0
}

// describeOtherTypes looks for a group that is not classic. A cluster that does not know a type has no such groups.
func describeOtherTypes(ctx context.Context, upstream Upstream, id string) (description, error) {
	var found [3]description
	var errs [3]error
	var requests panics.WaitGroup
	for i, t := range []ownership.GroupType{ownership.ConsumerGroup, ownership.ShareGroup, ownership.StreamsGroup} {
		requests.Go(func() {
			if found[i], errs[i] = describeAs(ctx, upstream, id, t); errors.Is(errs[i], kerr.UnsupportedVersion) {
				errs[i] = nil
			}
		})
	}
	requests.Wait()
	for _, g := range found {
		if g.Type != ownership.NoGroup {
			return g, nil
		}
	}
	return description{}, cmp.Or(errs[:]...)
}

// CheckConsumerProtocol returns kerr.UnsupportedVersion if the upstream cluster does not support KIP-848. It sends a
// request, because Kafka 3.7 to 3.9 advertise the APIs but reject them.
func (m *Mirror) CheckConsumerProtocol(ctx context.Context, id string) error {
	_, err := describeAs(ctx, m.upstream, id, ownership.ConsumerGroup)
	return err
}

func (m *Mirror) lacksConsumerProtocol(ctx context.Context, id string) bool {
	return errors.Is(m.CheckConsumerProtocol(ctx, id), kerr.UnsupportedVersion)
}

func describeAs(ctx context.Context, upstream Upstream, id string,
	t ownership.GroupType) (g description, err error) {
	var req kmsg.Request
	switch t {
	case ownership.ShareGroup:
		req = &kmsg.ShareGroupDescribeRequest{Version: 1, GroupIDs: []string{id}} // version 0 was a preview
	case ownership.StreamsGroup:
		req = &kmsg.StreamsGroupDescribeRequest{Groups: []string{id}}
	default:
		req = &kmsg.ConsumerGroupDescribeRequest{Version: 1, Groups: []string{id}, IncludeAuthorizedOperations: true}
	}
	response, err := upstream.Request(ctx, req)
	if err != nil {
		return g, err
	}
	code := kerr.GroupIDNotFound.Code
	switch r := response.(type) {
	case *kmsg.ConsumerGroupDescribeResponse:
		for _, described := range r.Groups {
			code, g.ReadDenied = described.ErrorCode, lacksRead(described.AuthorizedOperations)
			g.Stable = described.State == "Stable"
			for _, m := range described.Members {
				g.members = append(g.members, member{
					id: m.MemberID, clientID: m.ClientID, host: m.ClientHost, instance: m.InstanceID,
					hasPartitions: len(m.Assignment.TopicPartitions) > 0,
				})
				g.HasClassicMembers = g.HasClassicMembers || m.MemberType == group.ClassicMemberType
			}
		}
	case *kmsg.ShareGroupDescribeResponse:
		for _, described := range r.Groups {
			code = described.ErrorCode
			for _, member := range described.Members {
				g.Members = append(g.Members, member.ClientID+member.ClientHost)
			}
		}
	case *kmsg.StreamsGroupDescribeResponse:
		for _, described := range r.Groups {
			code = described.ErrorCode
			for _, member := range described.Members {
				g.Members = append(g.Members, member.ClientID+member.ClientHost)
			}
		}
	}
	switch code {
	case 0:
	case kerr.TopicAuthorizationFailed.Code:
		g.Members = append(g.Members, "members whose topics the sidecars may not describe")
	case kerr.GroupIDNotFound.Code:
		return description{}, nil
	default:
		return description{}, kerr.ErrorForCode(code)
	}
	g.Type = t
	return g, nil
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
