package lookup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/panics"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// PlaceholderPrefix starts the group.instance.id of every placeholder.
const PlaceholderPrefix = group.PlaceholderPrefix

// IsPlaceholder reports whether a member's instance id, which may be nil, is that of some cluster's placeholder.
func IsPlaceholder(instance *string) bool {
	return instance != nil && strings.HasPrefix(*instance, PlaceholderPrefix)
}

// Group is a group as the upstream cluster describes it.
type Group struct {
	Type    api.GroupType
	Members []Member // of a classic or KIP-848 group, including placeholders
	Others  []string // text for the members of other types of group, and for those that ACLs hide
	Topics  []string // that the members consume, perhaps repeated; a classic group hides them during a rebalance

	Stable            bool   // it has the protocol type "consumer" and is not rebalancing
	Protocol          string // the selected one; "" during a rebalance
	HadMembers        bool   // set only for a classic group
	HasClassicMembers bool   // set only for a KIP-848 group
	IsHidden          bool   // the login may not describe a member's topic, so no member is listed
	ReadDenied        bool   // the login lacks the Read ACL; not set for share and streams groups
}

// Member is a member of a classic or KIP-848 group.
type Member struct {
	ID, ClientID, Host string
	Instance           *string
	Subscription       []byte // set only in a classic group, if Kafka shows it
	HasPartitions      bool   // set only in a KIP-848 group
}

// Describe returns the type and members of a group of any type.
func Describe(ctx context.Context, upstream api.Requester, id string) (Group, error) {
	return describe(ctx, upstream, id, func() (Group, error) { return describeOtherTypes(ctx, upstream, id) })
}

// DescribeAtOnce is like Describe, but asks for all types together. That saves a round trip if the group is not a
// classic one or does not exist, and costs three requests otherwise.
func DescribeAtOnce(ctx context.Context, upstream api.Requester, id string) (Group, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var other Group
	var otherErr error
	var asking panics.WaitGroup
	asking.Go(func() { other, otherErr = describeOtherTypes(ctx, upstream, id) })

	g, err := describe(ctx, upstream, id, func() (Group, error) {
		asking.Wait()
		return other, otherErr
	})

	// Cancelling a request closes its connection, so that is done only after an error.
	if err != nil {
		cancel()
	}
	asking.Wait()
	return g, err
}

// describe describes a classic group, and calls otherTypes if there is none.
func describe(ctx context.Context, upstream api.Requester, id string,
	otherTypes func() (Group, error)) (g Group, err error) {
	described, err := DescribeClassic(ctx, upstream, id, true)
	if err != nil {
		return g, err
	}

	if described.State == "Dead" {
		g, err = otherTypes()
		if g.Type == api.NoGroup && LacksRead(described.AuthorizedOperations) {
			g.ReadDenied = true
		}
		return g, err
	}

	g.Type = api.ClassicGroup
	g.Stable = described.State == "Stable" && described.ProtocolType == "consumer"
	g.Protocol = described.Protocol
	g.ReadDenied = LacksRead(described.AuthorizedOperations)
	g.HadMembers = described.ProtocolType != ""
	for _, m := range described.Members {
		g.Members = append(g.Members, Member{
			ID: m.MemberID, ClientID: m.ClientID, Host: m.ClientHost, Instance: m.InstanceID,
			Subscription: m.ProtocolMetadata,
		})
		if g.Stable {
			var subscription kmsg.ConsumerMemberMetadata
			_ = subscription.ReadFrom(m.ProtocolMetadata) // the topics come first, so a later error does not matter
			g.Topics = append(g.Topics, subscription.Topics...)
		}
	}
	return g, nil
}

// DescribeClassic describes a classic group. The state of any other group is "Dead". withOperations also requests the
// authorized operations.
func DescribeClassic(ctx context.Context, upstream api.Requester, id string,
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

// LacksRead reports whether a broker has listed the authorized operations on a resource, and Read is not among them.
func LacksRead(operations int32) bool {
	return operations > 0 && operations&(1<<kmsg.ACLOperationRead) == 0
}

// describeOtherTypes looks for a group that is not classic. A cluster that does not know a type has no such groups.
func describeOtherTypes(ctx context.Context, upstream api.Requester, id string) (Group, error) {
	var found [3]Group
	var errs [3]error
	var requests panics.WaitGroup
	for i, t := range []api.GroupType{api.ConsumerGroup, api.ShareGroup, api.StreamsGroup} {
		requests.Go(func() {
			if found[i], errs[i] = DescribeAs(ctx, upstream, id, t); errors.Is(errs[i], kerr.UnsupportedVersion) {
				errs[i] = nil
			}
		})
	}
	requests.Wait()
	for _, g := range found {
		if g.Type != api.NoGroup {
			return g, nil
		}
	}
	return Group{}, cmp.Or(errs[:]...)
}

// DescribeAs describes a consumer, share or streams group. It returns the zero Group if id is not of type t.
func DescribeAs(ctx context.Context, upstream api.Requester, id string, t api.GroupType) (g Group, err error) {
	var req kmsg.Request
	switch t {
	case api.ShareGroup:
		req = &kmsg.ShareGroupDescribeRequest{Version: 1, GroupIDs: []string{id}} // version 0 was a preview
	case api.StreamsGroup:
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
			code, g.ReadDenied = described.ErrorCode, LacksRead(described.AuthorizedOperations)
			g.Stable = described.State == "Stable"
			for _, m := range described.Members {
				g.Members = append(g.Members, Member{
					ID: m.MemberID, ClientID: m.ClientID, Host: m.ClientHost, Instance: m.InstanceID,
					HasPartitions: len(m.Assignment.TopicPartitions) > 0,
				})
				// Only the assignment has the topics that match a pattern.
				g.Topics = append(g.Topics, m.SubscribedTopics...)
				for _, t := range m.Assignment.TopicPartitions {
					g.Topics = append(g.Topics, t.Topic)
				}
				g.HasClassicMembers = g.HasClassicMembers || m.MemberType == group.ClassicMemberType
			}
		}
	case *kmsg.ShareGroupDescribeResponse:
		for _, described := range r.Groups {
			code = described.ErrorCode
			for _, member := range described.Members {
				g.Others = append(g.Others, member.ClientID+member.ClientHost)
			}
		}
	case *kmsg.StreamsGroupDescribeResponse:
		for _, described := range r.Groups {
			code = described.ErrorCode
			for _, member := range described.Members {
				g.Others = append(g.Others, member.ClientID+member.ClientHost)
			}
		}
	}
	switch code {
	case 0:
	case kerr.TopicAuthorizationFailed.Code:
		g.IsHidden = true
		g.Others = append(g.Others, "members whose topics the sidecars may not describe")
	case kerr.GroupIDNotFound.Code:
		return Group{}, nil
	default:
		return Group{}, kerr.ErrorForCode(code)
	}
	g.Type = t
	return g, nil
}

// FetchOffsets returns all offsets that a group has committed upstream, without those pending in a transaction.
func FetchOffsets(ctx context.Context, upstream api.Requester, id string) (offsets []group.Offset, err error) {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group = id
	var partitionErr error
	err = FetchEach(ctx, upstream, req, func(o group.Offset, code int16) {
		offsets = append(offsets, o)
		if code != 0 && partitionErr == nil {
			partitionErr = fmt.Errorf("%s-%d: %w", o.Topic, o.Index, kerr.ErrorForCode(code))
		}
	})
	if err != nil {
		return nil, err
	}
	return offsets, partitionErr
}

// FetchEach calls each for every partition in the response to an OffsetFetch.
func FetchEach(ctx context.Context, upstream api.Requester, req *kmsg.OffsetFetchRequest,
	each func(o group.Offset, code int16)) error {
	response, err := upstream.Request(ctx, req)
	if err != nil {
		return err
	}
	resp := response.(*kmsg.OffsetFetchResponse)
	if resp.ErrorCode == kerr.GroupIDNotFound.Code { // some clusters say so instead of returning no offsets
		resp = api.NoOffsets(req)
	}
	if resp.ErrorCode != 0 {
		return kerr.ErrorForCode(resp.ErrorCode)
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			o := group.Offset{Partition: group.Partition{Topic: t.Topic, Index: p.Partition}}
			o.Offset, o.LeaderEpoch = p.Offset, p.LeaderEpoch
			if p.Metadata != nil {
				o.Metadata = *p.Metadata
			}
			each(o, p.ErrorCode)
		}
	}
	return nil
}
