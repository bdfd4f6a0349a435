package acl

import (
	"encoding/json"
	"maps"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Config resources other than groups go upstream on the client's connection, because the coordinator would forward
// them with the sidecar's login.

// planConfigs splits a configuration request into a coordinator part, an upstream part and a denied part.
func (c *Check) planConfigs(request kmsg.Request, op kmsg.ACLOperation) Plan {
	switch req := request.(type) {
	case *kmsg.DescribeConfigsRequest:
		return c.planDescribeConfigs(req, op)
	case *kmsg.AlterConfigsRequest:
		return c.planAlterConfigs(req, op)
	}
	return c.planIncrementalAlter(request.(*kmsg.IncrementalAlterConfigsRequest), op)
}

// planOf returns a plan that omits the parts without resources. An empty request still gets a response: the denied
// part.
func planOf(local, upstream kmsg.Request, denied kmsg.Response, nLocal, nUpstream, nDenied int) (plan Plan) {
	if nLocal > 0 {
		plan.Allowed = local
	}
	if nUpstream > 0 {
		plan.Upstream = upstream
	}
	if nDenied > 0 || nLocal+nUpstream == 0 {
		plan.Denied = denied
	}
	return plan
}

func (c *Check) planDescribeConfigs(req *kmsg.DescribeConfigsRequest, op kmsg.ACLOperation) Plan {
	local := *req
	upstream := *req
	denied := req.ResponseKind().(*kmsg.DescribeConfigsResponse)
	local.Resources = nil
	upstream.Resources = nil
	for i, r := range req.Resources {
		// Only sidecars may request reports. Removing the other resources must not turn this into such a request.
		isReport := api.IsReportRequest(&kmsg.DescribeConfigsRequest{Resources: req.Resources[i : i+1]})
		switch {
		case !api.IsGroupConfig(r.ResourceType) || isReport:
			upstream.Resources = append(upstream.Resources, r)
		case c.authorize(onGroup(op, r.ResourceName)):
			local.Resources = append(local.Resources, r)
		default:
			denied.Resources = append(denied.Resources, kmsg.DescribeConfigsResponseResource{
				ResourceType: r.ResourceType, ResourceName: r.ResourceName,
				ErrorCode: errGroupDenied, ErrorMessage: message(errGroupDenied),
			})
		}
	}
	return planOf(&local, &upstream, denied, len(local.Resources), len(upstream.Resources), len(denied.Resources))
}

func (c *Check) planAlterConfigs(req *kmsg.AlterConfigsRequest, op kmsg.ACLOperation) Plan {
	local := *req
	upstream := *req
	denied := req.ResponseKind().(*kmsg.AlterConfigsResponse)
	local.Resources = nil
	upstream.Resources = nil
	for _, r := range req.Resources {
		switch {
		case !api.IsGroupConfig(r.ResourceType):
			upstream.Resources = append(upstream.Resources, r)
		case c.authorize(onGroup(op, r.ResourceName)):
			local.Resources = append(local.Resources, r)
		default:
			denied.Resources = append(denied.Resources, kmsg.AlterConfigsResponseResource{
				ResourceType: r.ResourceType, ResourceName: r.ResourceName,
				ErrorCode: errGroupDenied, ErrorMessage: message(errGroupDenied),
			})
		}
	}
	return planOf(&local, &upstream, denied, len(local.Resources), len(upstream.Resources), len(denied.Resources))
}

func (c *Check) planIncrementalAlter(req *kmsg.IncrementalAlterConfigsRequest, op kmsg.ACLOperation) Plan {
	local := *req
	upstream := *req
	denied := req.ResponseKind().(*kmsg.IncrementalAlterConfigsResponse)
	local.Resources = nil
	upstream.Resources = nil
	for i, r := range req.Resources {
		var code int16
		text := message(errGroupDenied)
		switch {
		case command.Is(&kmsg.IncrementalAlterConfigsRequest{Resources: req.Resources[i : i+1]}):
			// The coordinator treats the resource as a group, whatever its type.
			code, text = c.commandError(&r, req.ValidateOnly)
		case !api.IsGroupConfig(r.ResourceType):
			upstream.Resources = append(upstream.Resources, r)
			continue
		case !c.authorize(onGroup(op, r.ResourceName)):
			code = errGroupDenied
		}

		if code == 0 {
			local.Resources = append(local.Resources, r)
			continue
		}
		denied.Resources = append(denied.Resources, kmsg.IncrementalAlterConfigsResponseResource{
			ResourceType: r.ResourceType, ResourceName: r.ResourceName, ErrorCode: code, ErrorMessage: text,
		})
	}

	plan := planOf(&local, &upstream, denied, len(local.Resources), len(upstream.Resources), len(denied.Resources))
	plan.FilterResponse = command.IsControl(&local)
	return plan
}

// hideInDescription removes the topics that the client may not describe from the response to a
// [command.ControlRequest].
func (c *Check) hideInDescription(text string) *string {
	var description group.Description
	if json.Unmarshal([]byte(text), &description) != nil {
		return nil
	}

	hidden := func(topic string) bool { return topic != "" && !c.authorize(onTopic(describe, topic)) }
	hiddenPartitions := func(t group.TopicPartitions) bool { return hidden(t.Topic) }

	// The causes name topics, and no command shows them.
	description.Causes = nil
	description.Offsets = slices.DeleteFunc(description.Offsets, func(o group.OffsetDescription) bool {
		return hidden(o.Topic)
	})

	for i := range description.Members {
		m := &description.Members[i]
		m.Topics = slices.DeleteFunc(m.Topics, hidden)
		m.Partitions = slices.DeleteFunc(m.Partitions, hiddenPartitions)
		m.Moving = slices.DeleteFunc(m.Moving, hiddenPartitions)
	}
	if control := description.Control; control != nil {
		control.Pauses = slices.DeleteFunc(control.Pauses, func(p group.Pause) bool { return hidden(p.Topic) })
		hiddenTarget := func(t group.Target) bool { return hidden(t.Topic) }
		for i := range control.Entries {
			e := &control.Entries[i]
			e.Targets = slices.DeleteFunc(e.Targets, hiddenTarget)
			e.Except = slices.DeleteFunc(e.Except, hiddenTarget)
		}
		control.Seeks = slices.DeleteFunc(control.Seeks, func(s group.Seek) bool { return hidden(s.Topic) })
		control.Replayed = slices.DeleteFunc(control.Replayed, func(p group.Partition) bool { return hidden(p.Topic) })
		maps.DeleteFunc(control.Uncommitted, func(topic string, _ int32) bool { return hidden(topic) })
	}

	if mirror := description.OffsetCopy; mirror != nil {
		hiddenOffset := func(o group.UnmirroredOffset) bool { return hidden(o.Topic) }
		mirror.Pending = slices.DeleteFunc(mirror.Pending, hiddenOffset)
	}
	if starts := description.Starts; starts != nil {
		count := len(starts.Found) + len(starts.Missing)
		starts.Found = slices.DeleteFunc(starts.Found, func(t group.Target) bool { return hidden(t.Topic) })
		starts.Missing = slices.DeleteFunc(starts.Missing, func(m group.MissingStart) bool { return hidden(m.Topic) })
		starts.Hidden = count - len(starts.Found) - len(starts.Missing)
	}
	visible, _ := json.Marshal(description)
	return new(string(visible))
}

// commandError returns the error code and message for an operator's command, or 0 if the client may give it.
func (c *Check) commandError(r *kmsg.IncrementalAlterConfigsRequestResource, validateOnly bool) (int16, *string) {
	groupOp := describe
	var topics []string
	for _, config := range r.Configs {
		asksForOwner := config.Name == command.HomeConfig && validateOnly
		if asksForOwner {
			continue
		}

		op, seekTopics := commandNeeds(config)
		if op == read {
			groupOp = read
		}
		topics = append(topics, seekTopics...)
	}

	lacks := func(p Permission) *string { return new("not authorized: your login needs an ACL for " + p.String()) }
	if p := onGroup(groupOp, r.ResourceName); !c.authorize(p) {
		return errGroupDenied, lacks(p)
	}
	for _, name := range topics {
		if p := onTopic(read, name); !c.authorize(p) {
			return errTopicDenied, lacks(p)
		}
	}
	return 0, nil
}

// commandNeeds returns the operation on the group that a command needs, and the topics on which it needs Read.
//
// Asking for a group's state needs Describe. Adopting, handing over, pausing, resuming and throttling need Read,
// with which a client could also remove the group's members. So does adding an event, or a malformed command.
// Storing an offset, in a seek or as the start of a partition without one, needs what a commit needs.
func commandNeeds(config kmsg.IncrementalAlterConfigsRequestResourceConfig) (op kmsg.ACLOperation, topics []string) {
	if config.Name != command.ControlConfig || config.Value == nil {
		return read, nil
	}

	cmd, err := command.DecodeControl(*config.Value)
	switch {
	case err != nil:
		return read, nil
	case cmd == nil:
		return describe, nil
	}

	stored := cmd.Starts
	movesNothing := cmd.Action == group.PauseAction || cmd.Action == group.ResumeAction || cmd.Action == group.ThrottleAction
	if !movesNothing && !cmd.Action.IsRecordOnly() {
		stored = slices.Concat(stored, cmd.Targets)
	}
	for _, target := range stored {
		topics = append(topics, target.Topic)
	}
	return read, topics
}
