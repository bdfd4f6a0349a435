package acl

import (
	"encoding/json"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Config resources other than groups go upstream on the client's connection, because the coordinator would forward
// them with the sidecar's login.

// planConfigs splits a configuration request into a coordinator part, an upstream part and a denied part.
func (k *Check) planConfigs(request kmsg.Request, op kmsg.ACLOperation) Plan {
	switch req := request.(type) {
	case *kmsg.DescribeConfigsRequest:
		return k.planDescribeConfigs(req, op)
	case *kmsg.AlterConfigsRequest:
		return k.planAlterConfigs(req, op)
	}
	return k.planIncrementalAlter(request.(*kmsg.IncrementalAlterConfigsRequest), op)
}

// planOf returns a plan that omits the parts without resources.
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

func (k *Check) planDescribeConfigs(req *kmsg.DescribeConfigsRequest, op kmsg.ACLOperation) Plan {
	local, upstream, denied := *req, *req, req.ResponseKind().(*kmsg.DescribeConfigsResponse)
	local.Resources, upstream.Resources = nil, nil
	for i, r := range req.Resources {
		// Only sidecars may request reports. Removing the other resources must not turn this into such a request.
		isReport := api.IsReportRequest(&kmsg.DescribeConfigsRequest{Resources: req.Resources[i : i+1]})
		switch {
		case !api.IsGroupConfig(r.ResourceType) || isReport:
			upstream.Resources = append(upstream.Resources, r)
		case k.allows(onGroup(op, r.ResourceName)):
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

func (k *Check) planAlterConfigs(req *kmsg.AlterConfigsRequest, op kmsg.ACLOperation) Plan {
	local, upstream, denied := *req, *req, req.ResponseKind().(*kmsg.AlterConfigsResponse)
	local.Resources, upstream.Resources = nil, nil
	for _, r := range req.Resources {
		switch {
		case !api.IsGroupConfig(r.ResourceType):
			upstream.Resources = append(upstream.Resources, r)
		case k.allows(onGroup(op, r.ResourceName)):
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

func (k *Check) planIncrementalAlter(req *kmsg.IncrementalAlterConfigsRequest, op kmsg.ACLOperation) Plan {
	local, upstream, denied := *req, *req, req.ResponseKind().(*kmsg.IncrementalAlterConfigsResponse)
	local.Resources, upstream.Resources = nil, nil
	for i, r := range req.Resources {
		var code int16
		text := message(errGroupDenied)
		switch {
		case command.Is(&kmsg.IncrementalAlterConfigsRequest{Resources: req.Resources[i : i+1]}):
			// The coordinator treats the resource as a group, whatever its type.
			code, text = k.commandError(&r, req.ValidateOnly)
		case !api.IsGroupConfig(r.ResourceType):
			upstream.Resources = append(upstream.Resources, r)
			continue
		case !k.allows(onGroup(op, r.ResourceName)):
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

// hideInDescription removes the topics that the client may not describe from the response to a [command.ControlRequest].
func (k *Check) hideInDescription(text string) *string {
	var d group.Description
	if json.Unmarshal([]byte(text), &d) != nil {
		return nil
	}
	hidden := func(topic string) bool { return topic != "" && !k.allows(onTopic(describe, topic)) }
	hiddenPartitions := func(t group.TopicPartitions) bool { return hidden(t.Topic) }
	d.Causes = nil // they name topics, and no command shows them
	d.Offsets = slices.DeleteFunc(d.Offsets, func(o group.OffsetDescription) bool { return hidden(o.Topic) })
	for i := range d.Members {
		m := &d.Members[i]
		m.Topics = slices.DeleteFunc(m.Topics, hidden)
		m.Partitions = slices.DeleteFunc(m.Partitions, hiddenPartitions)
		m.Moving = slices.DeleteFunc(m.Moving, hiddenPartitions)
	}
	if c := d.Control; c != nil {
		c.Pauses = slices.DeleteFunc(c.Pauses, func(p group.Pause) bool { return hidden(p.Topic) })
		c.Seeks = slices.DeleteFunc(c.Seeks, func(s group.Seek) bool { return hidden(s.Topic) })
	}
	if c := d.OffsetCopy; c != nil {
		c.Pending = slices.DeleteFunc(c.Pending, func(o group.UnmirroredOffset) bool { return hidden(o.Topic) })
	}
	visible, _ := json.Marshal(d)
	return new(string(visible))
}

// commandError returns the error code and message for an operator's command. Asking for a group's owner or state needs
// Describe. Adopting, handing over, pausing and resuming need Read, with which a client could also remove the group's
// members. A seek needs what a commit needs.
func (k *Check) commandError(r *kmsg.IncrementalAlterConfigsRequestResource, validateOnly bool) (int16, *string) {
	op, topics := describe, []string(nil)
	for _, c := range r.Configs {
		var cmd *group.Command
		switch {
		case c.Name == command.HomeConfig && validateOnly:
		case c.Name != command.ControlConfig || c.Value == nil || json.Unmarshal([]byte(*c.Value), &cmd) != nil:
			op = read
		case cmd == nil:
		case cmd.Action == group.PauseAction || cmd.Action == group.ResumeAction:
			op = read
		default:
			op = read
			for _, t := range cmd.Targets {
				topics = append(topics, t.Topic)
			}
		}
	}
	lacks := func(p Permission) *string { return new("not authorized: your login needs an ACL for " + p.String()) }
	if p := onGroup(op, r.ResourceName); !k.allows(p) {
		return errGroupDenied, lacks(p)
	}
	for _, name := range topics {
		if p := onTopic(read, name); !k.allows(p) {
			return errTopicDenied, lacks(p)
		}
	}
	return 0, nil
}
