package acl

import (
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Plan describes how to serve a request.
type Plan struct {
	// Allowed is the part for the sidecars to execute: the request itself, a reduced copy, or nil.
	Allowed kmsg.Request
	// Upstream is the part to send on the client's own upstream connection, or nil.
	Upstream kmsg.Request
	// Denied is the response to the rest, or nil.
	Denied kmsg.Response
	// FilterResponse is true if the response to Allowed must pass through [Check.Response].
	FilterResponse bool
}

// Unchanged reports whether the request is served as it would be without ACLs.
func (p Plan) Unchanged() bool { return p.Denied == nil && p.Upstream == nil && !p.FilterResponse }

func deny(req kmsg.Request, code int16) Plan { return Plan{Denied: api.ErrorResponse(req, code)} }

// Request returns the plan for a request, which it does not change.
func (c *Check) Request(req kmsg.Request) Plan {
	plan := c.plan(req)
	c.RequireLogin()
	return plan
}

// plan checks the transactional id, then the groups, then the topics, as Kafka does.
func (c *Check) plan(request kmsg.Request) Plan {
	need := api.ACLOf(request)
	switch req := request.(type) {
	case *kmsg.FindCoordinatorRequest:
		if req.CoordinatorType != 0 {
			// The proxy rejects the other coordinator types anyway.
			return Plan{Allowed: req}
		}

		// Response will check the groups, which proves the login without a probe from RequireLogin.
		if namesGroup := req.Version < 4 || len(req.CoordinatorKeys) > 0; namesGroup {
			c.consulted = true
		}
		return Plan{Allowed: req, FilterResponse: true}
	case *kmsg.ListGroupsRequest:
		return Plan{Allowed: req, FilterResponse: !c.authorize(onCluster(describe))}
	case *kmsg.DescribeConfigsRequest, *kmsg.AlterConfigsRequest, *kmsg.IncrementalAlterConfigsRequest:
		return c.planConfigs(req, need.Group)
	case *kmsg.TxnOffsetCommitRequest:
		if code := c.transactionError(need, req.TransactionalID, req.Group); code != 0 {
			return deny(req, code)
		}
	}

	// A request for which the table lists no permission is denied, so that none is let through by omission.
	if need.Group == kmsg.ACLOperationUnknown {
		return deny(request, errGroupDenied)
	}

	plan := c.planGroups(request, need.Group)
	if plan.Allowed != nil && need.Topics != kmsg.ACLOperationUnknown {
		c.planTopics(&plan, need.Topics)
	}
	if req, ok := plan.Allowed.(*kmsg.DescribeGroupsRequest); ok {
		plan.FilterResponse = req.IncludeAuthorizedOperations
	}
	return plan
}

// AddOffsetsToTxn reports whether the client may send req. It needs the same permissions as the commit that follows.
func (c *Check) AddOffsetsToTxn(req *kmsg.AddOffsetsToTxnRequest) bool {
	return c.transactionError(api.ACLOf(new(kmsg.TxnOffsetCommitRequest)), req.TransactionalID, req.Group) == 0
}

func (c *Check) transactionError(need api.ACL, transactionalID, group string) int16 {
	switch {
	case transactionalID == "", !c.authorize(Permission{need.TransactionalID, txnResource, transactionalID, group}):
		return errTxnDenied
	case !c.authorize(onGroup(need.Group, group)):
		return errGroupDenied
	}
	return 0
}

// planGroups divides a request between the groups that the client may use and the others.
func (c *Check) planGroups(req kmsg.Request, op kmsg.ACLOperation) Plan {
	if id, single := api.SingleGroup(req); single {
		if !c.authorize(onGroup(op, id)) {
			return deny(req, errGroupDenied)
		}
		return Plan{Allowed: req}
	}

	ids := api.GroupsOf(req)
	denied := map[string]bool{}
	for _, id := range ids {
		if !c.authorize(onGroup(op, id)) {
			denied[id] = true
		}
	}

	if len(denied) == 0 {
		return Plan{Allowed: req}
	}

	plan := deny(api.Filter(req, func(id string) bool { return denied[id] }), errGroupDenied)
	if len(denied) < len(ids) {
		plan.Allowed = api.Filter(req, func(id string) bool { return !denied[id] })
	}
	return plan
}

// planTopics checks the topics of plan.Allowed.
func (c *Check) planTopics(plan *Plan, op kmsg.ACLOperation) {
	switch req := plan.Allowed.(type) {
	case *kmsg.OffsetCommitRequest:
		*plan = c.planCommit(req, op)
	case *kmsg.TxnOffsetCommitRequest:
		*plan = c.planTxnCommit(req, op)
	case *kmsg.OffsetDeleteRequest:
		*plan = c.planOffsetDelete(req, op)
	case *kmsg.AlterShareGroupOffsetsRequest:
		*plan = c.planAlterShareOffsets(req, op)
	case *kmsg.DeleteShareGroupOffsetsRequest:
		*plan = c.planDeleteShareOffsets(req, op)
	case *kmsg.ConsumerGroupHeartbeatRequest:
		// The member may have a pattern, which is resolved with the sidecar's ACLs.
		plan.FilterResponse = true
		if !c.authorizeTopics(op, req.SubscribedTopicNames) {
			*plan = deny(req, errTopicDenied)
		}
	case *kmsg.ShareGroupHeartbeatRequest:
		if !c.authorizeTopics(op, req.SubscribedTopicNames) {
			*plan = deny(req, errTopicDenied)
		}
	case *kmsg.StreamsGroupHeartbeatRequest:
		if req.Topology != nil && !c.authorizeTopology(op, req.Topology) {
			*plan = deny(req, errTopicDenied)
		}
	default:
		// The request only reads, so its topics are checked in the response.
		plan.FilterResponse = true
	}
}

// authorizeTopology reports whether the client may use the topics of a streams group.
//
// Unlike Kafka: a member that may not create a missing internal topic is rejected, instead of waiting for the topic.
// The broker would create it with the permissions of the sidecar, which relays the heartbeat.
func (c *Check) authorizeTopology(op kmsg.ACLOperation, topology *kmsg.StreamsGroupHeartbeatRequestTopology) bool {
	for _, s := range topology.Subtopologies {
		internal := topicNames(s.RepartitionSourceTopics, s.StateChangelogTopics)
		if !c.authorizeTopics(op, slices.Concat(s.SourceTopics, s.RepartitionSinkTopics, internal)) {
			return false
		}

		// Create on the cluster covers all topics.
		if !c.authorizeTopics(create, internal) && !c.authorize(onCluster(create)) {
			return false
		}
	}
	return true
}

func topicNames(lists ...[]kmsg.TopicInfo) (names []string) {
	for _, t := range slices.Concat(lists...) {
		names = append(names, t.Topic)
	}
	return names
}

// without returns the elements for which denied is false. If none is denied, it returns all without copying.
func without[T any](all []T, denied func(*T) bool) []T {
	for i := range all {
		if denied(&all[i]) {
			_, rest := api.Partition(all[i+1:], denied)
			return append(all[:i:i], rest...)
		}
	}
	return all
}

// planCommit divides a commit by topic: as in Kafka, the allowed topics are committed even if others are denied.
func (c *Check) planCommit(req *kmsg.OffsetCommitRequest, op kmsg.ACLOperation) Plan {
	var denied []kmsg.OffsetCommitResponseTopic
	topics := without(req.Topics, func(t *kmsg.OffsetCommitRequestTopic) bool {
		code := c.topicError(op, t.Topic, t.TopicID)
		if code != 0 {
			one := &kmsg.OffsetCommitRequest{Topics: []kmsg.OffsetCommitRequestTopic{*t}}
			denied = append(denied, api.ErrorResponse(one, code).(*kmsg.OffsetCommitResponse).Topics...)
		}

		return code != 0
	})
	if denied == nil {
		return Plan{Allowed: req}
	}

	plan := Plan{Denied: &kmsg.OffsetCommitResponse{Version: req.Version, Topics: denied}}
	rest := *req
	rest.Topics = topics
	if len(topics) > 0 {
		plan.Allowed = &rest
	}
	return plan
}

// planTxnCommit is planCommit for a commit in a transaction.
func (c *Check) planTxnCommit(req *kmsg.TxnOffsetCommitRequest, op kmsg.ACLOperation) Plan {
	var denied []kmsg.TxnOffsetCommitResponseTopic
	topics := without(req.Topics, func(t *kmsg.TxnOffsetCommitRequestTopic) bool {
		code := c.topicError(op, t.Topic, t.TopicID)
		if code != 0 {
			one := &kmsg.TxnOffsetCommitRequest{Topics: []kmsg.TxnOffsetCommitRequestTopic{*t}}
			denied = append(denied, api.ErrorResponse(one, code).(*kmsg.TxnOffsetCommitResponse).Topics...)
		}

		return code != 0
	})
	if denied == nil {
		return Plan{Allowed: req}
	}

	plan := Plan{Denied: &kmsg.TxnOffsetCommitResponse{Version: req.Version, Topics: denied}}
	rest := *req
	rest.Topics = topics
	if len(topics) > 0 {
		plan.Allowed = &rest
	}
	return plan
}

// planOffsetDelete passes the request on even if all topics are denied: a group error takes precedence.
func (c *Check) planOffsetDelete(req *kmsg.OffsetDeleteRequest, op kmsg.ACLOperation) Plan {
	denied := req.ResponseKind().(*kmsg.OffsetDeleteResponse)
	rest := *req
	rest.Topics = without(req.Topics, func(t *kmsg.OffsetDeleteRequestTopic) bool {
		if c.authorize(onTopic(op, t.Topic)) {
			return false
		}

		out := kmsg.OffsetDeleteResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			out.Partitions = append(out.Partitions,
				kmsg.OffsetDeleteResponseTopicPartition{Partition: p.Partition, ErrorCode: errTopicDenied})
		}
		denied.Topics = append(denied.Topics, out)
		return true
	})

	if denied.Topics == nil {
		return Plan{Allowed: req}
	}
	return Plan{Allowed: &rest, Denied: denied}
}

func (c *Check) planAlterShareOffsets(req *kmsg.AlterShareGroupOffsetsRequest, op kmsg.ACLOperation) Plan {
	denied := req.ResponseKind().(*kmsg.AlterShareGroupOffsetsResponse)
	rest := *req
	rest.Topics = without(req.Topics, func(t *kmsg.AlterShareGroupOffsetsRequestTopic) bool {
		if c.authorize(onTopic(op, t.Topic)) {
			return false
		}

		out := kmsg.AlterShareGroupOffsetsResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			out.Partitions = append(out.Partitions, kmsg.AlterShareGroupOffsetsResponseTopicPartition{
				Partition: p.Partition, ErrorCode: errTopicDenied, ErrorMessage: message(errTopicDenied),
			})
		}

		denied.Topics = append(denied.Topics, out)
		return true
	})
	if denied.Topics == nil {
		return Plan{Allowed: req}
	}
	return Plan{Allowed: &rest, Denied: denied}
}

func (c *Check) planDeleteShareOffsets(req *kmsg.DeleteShareGroupOffsetsRequest, op kmsg.ACLOperation) Plan {
	denied := req.ResponseKind().(*kmsg.DeleteShareGroupOffsetsResponse)
	rest := *req
	rest.Topics = without(req.Topics, func(t *kmsg.DeleteShareGroupOffsetsRequestTopic) bool {
		if c.authorize(onTopic(op, t.Topic)) {
			return false
		}

		denied.Topics = append(denied.Topics, kmsg.DeleteShareGroupOffsetsResponseTopic{
			Topic: t.Topic, ErrorCode: errTopicDenied, ErrorMessage: message(errTopicDenied),
		})
		return true
	})
	if denied.Topics == nil {
		return Plan{Allowed: req}
	}
	return Plan{Allowed: &rest, Denied: denied}
}

// message returns Kafka's text for an authorization error.
func message(code int16) *string {
	if code == kerr.TopicAuthorizationFailed.Code {
		return new("Topic authorization failed.")
	}
	return new("Group authorization failed.")
}

// Merge adds the response to one part of a plan to the response to another, and returns the result. Either may be nil.
// As in Kafka, a single-group response with a group error omits the topic errors.
func Merge(response, part kmsg.Response) kmsg.Response {
	switch {
	case response == nil:
		return part
	case part == nil:
		return response
	}

	switch resp := response.(type) {
	case *kmsg.OffsetCommitResponse:
		resp.Topics = append(part.(*kmsg.OffsetCommitResponse).Topics, resp.Topics...)
	case *kmsg.TxnOffsetCommitResponse:
		resp.Topics = append(part.(*kmsg.TxnOffsetCommitResponse).Topics, resp.Topics...)
	case *kmsg.OffsetDeleteResponse:
		if resp.ErrorCode == 0 {
			resp.Topics = append(part.(*kmsg.OffsetDeleteResponse).Topics, resp.Topics...)
		}
	case *kmsg.AlterShareGroupOffsetsResponse:
		if resp.ErrorCode == 0 {
			resp.Topics = append(part.(*kmsg.AlterShareGroupOffsetsResponse).Topics, resp.Topics...)
		}
	case *kmsg.DeleteShareGroupOffsetsResponse:
		if resp.ErrorCode == 0 {
			resp.Topics = append(part.(*kmsg.DeleteShareGroupOffsetsResponse).Topics, resp.Topics...)
		}
	case *kmsg.DescribeConfigsResponse:
		resp.Resources = append(resp.Resources, part.(*kmsg.DescribeConfigsResponse).Resources...)
	case *kmsg.AlterConfigsResponse:
		resp.Resources = append(resp.Resources, part.(*kmsg.AlterConfigsResponse).Resources...)
	case *kmsg.IncrementalAlterConfigsResponse:
		resp.Resources = append(resp.Resources, part.(*kmsg.IncrementalAlterConfigsResponse).Resources...)
	default:
		api.Merge(resp, part)
	}
	return response
}
