package lookup

import (
	"cmp"
	"context"
	"errors"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// HaveMembers reports for each group whether it has classic or KIP-848 members, with at most two requests to each
// coordinator. It leaves out the groups for which it cannot tell, and then returns the first error.
func HaveMembers(ctx context.Context, upstream api.Requester, ids []string) (map[string]bool, error) {
	classic := kmsg.NewPtrDescribeGroupsRequest()
	classic.Groups = ids

	// An error may come with a partial response.
	response, err := upstream.Request(ctx, classic)
	described, _ := response.(*kmsg.DescribeGroupsResponse)
	if described == nil {
		return nil, err
	}

	hasMembers := map[string]bool{}
	var others []string
	for _, g := range described.Groups {
		switch {
		case g.ErrorCode == kerr.GroupIDNotFound.Code, g.ErrorCode == 0 && g.State == "Dead":
			others = append(others, g.Group)
		case g.ErrorCode == 0:
			hasMembers[g.Group] = len(g.Members) > 0
		default:
			err = cmp.Or(err, kerr.ErrorForCode(g.ErrorCode))
		}
	}

	if len(others) > 0 {
		err = cmp.Or(err, addConsumerGroups(ctx, upstream, others, hasMembers))
	}
	return hasMembers, err
}

// addConsumerGroups is the part of HaveMembers for groups that are not classic.
func addConsumerGroups(ctx context.Context, upstream api.Requester, ids []string, hasMembers map[string]bool) error {
	response, err := upstream.Request(ctx, &kmsg.ConsumerGroupDescribeRequest{Version: 1, Groups: ids})
	if errors.Is(err, kerr.UnsupportedVersion) {
		for _, id := range ids {
			hasMembers[id] = false
		}
		return nil
	}
	described, _ := response.(*kmsg.ConsumerGroupDescribeResponse)
	if described == nil {
		return err
	}

	for _, g := range described.Groups {
		switch g.ErrorCode {
		case 0, kerr.GroupIDNotFound.Code, kerr.UnsupportedVersion.Code:
			hasMembers[g.Group] = len(g.Members) > 0
		case kerr.TopicAuthorizationFailed.Code: // on a topic of some member
			hasMembers[g.Group] = true
		default:
			err = cmp.Or(err, kerr.ErrorForCode(g.ErrorCode))
		}
	}
	return err
}
