package acl

import (
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// maxBatch limits the resources in one probe.
const maxBatch = 500

var (
	errGroupDenied    = kerr.GroupAuthorizationFailed.Code
	errTopicDenied    = kerr.TopicAuthorizationFailed.Code
	errTxnDenied      = kerr.TransactionalIDAuthorizationFailed.Code
	errUnknownTopicID = kerr.UnknownTopicID.Code
)

// ErrNotLoggedIn means that the upstream rejected a probe because the client has not finished its login.
var ErrNotLoggedIn = errors.New("the client has not finished its SASL login")

// Probe is a request that changes nothing, and whose response shows whether the sender has some permissions.
type Probe struct {
	Request     kmsg.Request
	permissions []Permission
}

// probesFor returns the probes for a list of permissions, which may have duplicates.
func probesFor(permissions []Permission) (probes []Probe) {
	if len(permissions) == 0 {
		return nil
	}

	seen := map[Permission]bool{}
	batches := map[kmsg.Key]int{} // the index of the latest probe of each kind
	for _, p := range permissions {
		if seen[p] {
			continue
		}

		seen[p] = true
		key, batched := probeKey(p)
		i, open := batches[key]
		if !batched || !open || len(probes[i].permissions) == maxBatch {
			i = len(probes)
			probes = append(probes, Probe{Request: key.Request()})
			batches[key] = i
		}

		probes[i].add(p)
	}
	return probes
}

// probeKey returns the API that is used to test a permission, and whether it takes a list of resources.
func probeKey(p Permission) (_ kmsg.Key, batched bool) {
	switch {
	case p.Resource == txnResource:
		return kmsg.AddOffsetsToTxn, false
	case p.Resource != groupResource:
		return kmsg.Metadata, true
	case p.Operation == read:
		return kmsg.Heartbeat, false
	case p.Operation == remove:
		return kmsg.OffsetDelete, false
	case p.Operation == describe:
		return kmsg.DescribeGroups, true
	case p.Operation == describeConfigs:
		return kmsg.DescribeConfigs, true
	case p.Operation == alterConfigs:
		return kmsg.IncrementalAlterConfigs, true
	}
	panic(fmt.Sprint("acl: no probe for ", p))
}

// add adds a permission to the probe. The request versions used need Kafka 2.4 or later.
func (probe *Probe) add(p Permission) {
	probe.permissions = append(probe.permissions, p)
	switch req := probe.Request.(type) {
	case *kmsg.HeartbeatRequest:
		// No member has an empty id, so this keeps no session alive.
		req.Group = p.Name
		req.Generation = -1
	case *kmsg.OffsetDeleteRequest:
		// It names no topics, so it deletes nothing.
		req.Group = p.Name
	case *kmsg.AddOffsetsToTxnRequest:
		// No producer has this id, so no transaction changes.
		req.TransactionalID = p.Name
		req.Group = p.group
		req.ProducerID = -1
		req.ProducerEpoch = -1
	case *kmsg.DescribeGroupsRequest:
		req.Version = 4
		req.Groups = append(req.Groups, p.Name)
	case *kmsg.DescribeConfigsRequest:
		req.Version = 1
		req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: p.Name,
			ConfigNames: []string{"consumer.session.timeout.ms"},
		})
	case *kmsg.IncrementalAlterConfigsRequest:
		req.ValidateOnly = true
		req.Resources = append(req.Resources, kmsg.IncrementalAlterConfigsRequestResource{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: p.Name,
		})
	case *kmsg.MetadataRequest:
		req.Version = 8
		req.AllowAutoTopicCreation = false
		req.IncludeTopicAuthorizedOperations = true
		if req.Topics == nil {
			// A nil list would ask for all topics.
			req.Topics = []kmsg.MetadataRequestTopic{}
		}

		if p.Resource == clusterResource {
			req.IncludeClusterAuthorizedOperations = true
		} else {
			req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &p.Name})
		}
	}
}

// Interpret reads the response to the probe. Only a known error code grants a permission. A response that
// leaves any permission undecided is an error, after which the client must be disconnected.
func (probe Probe) Interpret(response kmsg.Response) (Results, error) {
	results := Results{}
	for _, p := range probe.permissions {
		allowed, err := isGranted(p, response)
		if errors.Is(err, kerr.IllegalSaslState) {
			return nil, ErrNotLoggedIn
		}
		if err != nil {
			return nil, fmt.Errorf("%s request for %v: %w", kmsg.NameForKey(probe.Request.Key()), p, err)
		}

		results[p] = allowed
	}
	return results, nil
}

var errOmitted = errors.New("the response omits the resource")

// Errors that a broker returns only after it has authorized the request.
var (
	fromCoordinator = []error{nil, kerr.NotCoordinator, kerr.CoordinatorNotAvailable, kerr.CoordinatorLoadInProgress}
	forGroup        = append(slices.Clip(fromCoordinator),
		kerr.UnknownMemberID, kerr.GroupIDNotFound, kerr.InvalidGroupID, kerr.NonEmptyGroup)
	// The group is checked after the transactional id, and separately by the caller.
	forTransaction = append(slices.Clip(fromCoordinator),
		kerr.InvalidProducerIDMapping, kerr.ConcurrentTransactions, kerr.GroupAuthorizationFailed)
	forTopic = []error{nil, kerr.UnknownTopicOrPartition, kerr.LeaderNotAvailable, kerr.InvalidTopicException}
)

// isGranted finds the result for one permission in the response to its probe.
func isGranted(p Permission, response kmsg.Response) (bool, error) {
	switch resp := response.(type) {
	case *kmsg.HeartbeatResponse:
		return interpret(resp.ErrorCode, errGroupDenied, forGroup)
	case *kmsg.OffsetDeleteResponse:
		return interpret(resp.ErrorCode, errGroupDenied, forGroup)
	case *kmsg.AddOffsetsToTxnResponse:
		return interpret(resp.ErrorCode, errTxnDenied, forTransaction)
	case *kmsg.DescribeGroupsResponse:
		for _, g := range resp.Groups {
			if g.Group == p.Name {
				return interpret(g.ErrorCode, errGroupDenied, forGroup)
			}
		}
	case *kmsg.DescribeConfigsResponse:
		for _, r := range resp.Resources {
			if r.ResourceName == p.Name {
				// Redpanda skips an unknown resource type without checking any ACL, and reports success.
				granted, err := interpretConfig(r.ErrorCode)
				return granted && len(r.Configs) > 0, err
			}
		}
	case *kmsg.IncrementalAlterConfigsResponse:
		for _, r := range resp.Resources {
			if r.ResourceName == p.Name {
				return interpretConfig(r.ErrorCode)
			}
		}
	case *kmsg.MetadataResponse:
		return interpretMetadata(p, resp)
	}
	return false, errOmitted
}

// interpret decides a permission from an error code. A code that is neither denied nor among granted is an error.
func interpret(code, denied int16, granted []error) (bool, error) {
	switch err := kerr.ErrorForCode(code); {
	case code == denied:
		return false, nil
	case slices.Contains(granted, err):
		return true, nil
	default:
		return false, err
	}
}

// interpretConfig is interpret for a group's configuration. Brokers that lack that resource type return various errors,
// so every permanent one counts as a denial.
func interpretConfig(code int16) (bool, error) {
	if err := kerr.ErrorForCode(code); kerr.IsRetriable(err) || errors.Is(err, kerr.IllegalSaslState) {
		return false, err
	}
	return code == 0, nil
}

// interpretMetadata decides a permission on the cluster or a topic from the authorized operations (KIP-430).
func interpretMetadata(p Permission, resp *kmsg.MetadataResponse) (bool, error) {
	if p.Resource == clusterResource {
		// The response has no field for an error code, so a rejection shows only as an empty list of brokers.
		if len(resp.Brokers) == 0 {
			return false, ErrNotLoggedIn
		}
		return resp.AuthorizedOperations&(1<<p.Operation) != 0, nil
	}

	for i := range resp.Topics {
		t := &resp.Topics[i]
		if t.Topic == nil || *t.Topic != p.Name {
			continue
		}
		visible, err := interpret(t.ErrorCode, errTopicDenied, forTopic)

		// Creating a topic that exists does nothing, so it needs no permission.
		needless := p.Operation == create && t.ErrorCode == 0
		isListed := t.AuthorizedOperations&(1<<p.Operation) != 0
		return visible && (p.Operation == describe || needless || isListed), err
	}
	return false, errOmitted
}
