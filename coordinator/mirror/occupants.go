package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/phrase"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// At the upstream, a group may be of a kind that classic consumers cannot join. Such a group belongs to others: the upstream
// answers requests for its offsets, and nobody joins it from here. A group of KIP-848 stays at home there until it is adopted; one
// whose offsets are only imported is taken over while it is empty.

// GroupType is the kind of a group at the upstream, named as in Kafka's tools.
type GroupType string

const (
	NoGroup       GroupType = ""
	ClassicGroup  GroupType = group.ClassicType
	ConsumerGroup GroupType = group.ConsumerType // KIP-848
	ShareGroup    GroupType = "share"            // KIP-932
	StreamsGroup  GroupType = "streams"          // KIP-1071
)

// Occupants is a group at the upstream.
type Occupants struct {
	Type    GroupType
	Members []string // their names
}

// Bars says that no classic consumer may join.
func (t Occupants) Bars() bool {
	return t.Type == ShareGroup || t.Type == StreamsGroup || t.Type == ConsumerGroup && len(t.Members) > 0
}

// OtherTypeError: no classic consumer may join the group.
type OtherTypeError struct{ Occupants }

func (e OtherTypeError) Error() string {
	if e.Type != ConsumerGroup {
		return fmt.Sprintf("the group is a %s group in the upstream cluster", e.Type)
	}
	return "the group has upstream members with group.protocol=consumer: " + phrase.ShortList(e.Members, ", ")
}

// occupantsOf finds out the kind of a group at the upstream, and its members' names except the static member but.
func (m *Mirror) occupantsOf(ctx context.Context, id, but string) (Occupants, error) {
	return OccupantsOf(ctx, m.upstream, id, but)
}

// OccupantsOf is occupantsOf for callers without a Mirror.
func OccupantsOf(ctx context.Context, upstream Upstream, id, but string) (Occupants, error) {
	described, err := DescribeClassic(ctx, upstream, id)
	if err != nil {
		return Occupants{}, err
	}
	if described.State != "Dead" {
		found := Occupants{Type: ClassicGroup}
		for _, member := range described.Members {
			if member.InstanceID == nil || *member.InstanceID != but {
				found.Members = append(found.Members, member.ClientID+member.ClientHost)
			}
		}
		return found, nil
	}
	// That request does not find groups of other kinds. An upstream that does not know a kind has no such groups.
	var all [3]Occupants
	var errs [3]error
	var asking sync.WaitGroup
	for i, as := range []GroupType{ConsumerGroup, ShareGroup, StreamsGroup} {
		asking.Go(func() { all[i], errs[i] = describeAs(ctx, upstream, id, as) })
	}
	asking.Wait()
	for _, found := range all {
		if found.Type != NoGroup {
			return found, nil
		}
	}
	return Occupants{}, cmp.Or(errs[:]...)
}

// DescribeClassic asks for a group of the classic protocol. There is always an answer: other groups are dead.
func DescribeClassic(ctx context.Context, upstream Upstream, id string) (none kmsg.DescribeGroupsResponseGroup, err error) {
	req := kmsg.NewPtrDescribeGroupsRequest()
	req.Groups = []string{id}
	response, err := upstream.Request(ctx, req)
	if err != nil {
		return none, markNoRight(err)
	}
	groups := response.(*kmsg.DescribeGroupsResponse).Groups
	if len(groups) != 1 {
		return none, errors.New("the upstream DescribeGroups response does not match the request")
	}
	if groups[0].ErrorCode == kerr.GroupIDNotFound.Code { // in later versions
		groups[0].ErrorCode, groups[0].State = 0, "Dead"
	}
	return groups[0], codeError(groups[0].ErrorCode)
}

// membersOf gives the members of a classic group at the upstream.
func (m *Mirror) membersOf(ctx context.Context, id string) ([]kmsg.DescribeGroupsResponseGroupMember, error) {
	described, err := DescribeClassic(ctx, m.upstream, id)
	return described.Members, err
}

// describeAs asks for a group of another kind.
func describeAs(ctx context.Context, upstream Upstream, id string, as GroupType) (found Occupants, err error) {
	var req kmsg.Request
	switch as {
	case ShareGroup:
		share := kmsg.NewPtrShareGroupDescribeRequest()
		share.Version, share.GroupIDs, req = 1, []string{id}, share // 0 was a preview's
	case StreamsGroup:
		streams := kmsg.NewPtrStreamsGroupDescribeRequest()
		streams.Groups, req = []string{id}, streams
	default:
		consumer := kmsg.NewPtrConsumerGroupDescribeRequest()
		consumer.Groups, req = []string{id}, consumer
	}
	response, err := upstream.Request(ctx, req)
	if errors.Is(err, kerr.UnsupportedVersion) {
		return found, nil
	}
	if err != nil {
		return found, markNoRight(err)
	}
	code := kerr.GroupIDNotFound.Code
	add := func(client, host string) { found.Members = append(found.Members, client+host) }
	switch r := response.(type) {
	case *kmsg.ConsumerGroupDescribeResponse:
		for _, g := range r.Groups {
			code = g.ErrorCode
			for _, member := range g.Members {
				add(member.ClientID, member.ClientHost)
			}
		}
	case *kmsg.ShareGroupDescribeResponse:
		for _, g := range r.Groups {
			code = g.ErrorCode
			for _, member := range g.Members {
				add(member.ClientID, member.ClientHost)
			}
		}
	case *kmsg.StreamsGroupDescribeResponse:
		for _, g := range r.Groups {
			code = g.ErrorCode
			for _, member := range g.Members {
				add(member.ClientID, member.ClientHost)
			}
		}
	}
	switch code {
	case 0:
	case kerr.TopicAuthorizationFailed.Code: // its members are hidden, as they read topics that we may not see
		add("members whose topics the sidecars may not describe", "")
	case kerr.GroupIDNotFound.Code,
		kerr.UnsupportedVersion.Code: // a Kafka that knows the request, but whose new coordinator is off
		return Occupants{}, nil
	default:
		return Occupants{}, codeError(code)
	}
	found.Type = as
	return found, nil
}

// holders names the sidecars that hold a group at the upstream. Foreign ones are outside this cluster, or were killed and have
// lost their data: then their claim ends within ClaimSession.
func (m *Mirror) holders(ctx context.Context, id string) (names []string) {
	members, _ := m.membersOf(ctx, id)
	for _, member := range members {
		if member.InstanceID != nil && strings.HasPrefix(*member.InstanceID, placeholder) {
			names = append(names, member.ClientID+member.ClientHost)
		}
	}
	return names
}

// Joined notes the upstream's answer to a member that joins a group from here. It gives ErrOccupied if the placeholder of other
// sidecars keeps the member out.
func (m *Mirror) Joined(ctx context.Context, id string, code int16) error {
	var holders []string
	if code != 0 {
		holders = m.holders(ctx, id)
	}
	return m.occupy(id, holders, true)
}
