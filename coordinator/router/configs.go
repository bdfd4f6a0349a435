package router

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A group has a configuration of its own (Kafka's resource type GROUP). Its entries consumer.* are kept here while the group is at home
// here; share.* and streams.*, and all other resources of such a request, are the upstream's.

// IsGroup says whether a resource is a group.
func IsGroup(t kmsg.ConfigResourceType) bool { return t == groupResource }

// groupSource is Kafka's source DYNAMIC_GROUP_CONFIG.
const groupSource kmsg.ConfigSource = 8

func (rt *Router) keepsConfig(t kmsg.ConfigResourceType, id string) bool {
	return IsGroup(t) && rt.homeOf(id) < group.Vacating
}

// askUpstream has the upstream answer its part of a request, nil for none, and goes on with the answer, nil for none.
func (rt *Router) askUpstream(r *queue.Request, part kmsg.Request, goOn func(kmsg.Response, error)) {
	var response kmsg.Response
	var err error
	rt.sessions.RunAsync(r, func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, rt.timeout/2) // the client still waits for our part
		defer cancel()
		switch {
		case part == nil:
		case rt.upstream == nil:
			err = errors.New("no upstream cluster is configured")
		default:
			response, err = rt.upstream.Request(ctx, part)
		}
	}, func() {
		goOn(response, err)
	})
}

func unanswered(err error) (int16, *string) {
	return kerr.RequestTimedOut.Code, new(fmt.Sprint("the upstream cluster did not respond: ", err))
}

// describeConfigs gives the upstream's answer with our entries. Where that has none for a group, ours are all.
func (rt *Router) describeConfigs(r *queue.Request, req *kmsg.DescribeConfigsRequest) {
	asked := *req // the client sets the version
	rt.askUpstream(r, &asked, func(response kmsg.Response, err error) {
		theirs, _ := response.(*kmsg.DescribeConfigsResponse)
		resp := req.ResponseKind().(*kmsg.DescribeConfigsResponse)
		for _, resource := range req.Resources {
			answer := kmsg.DescribeConfigsResponseResource{ResourceType: resource.ResourceType, ResourceName: resource.ResourceName}
			answer.ErrorCode, answer.ErrorMessage = unanswered(err)
			for i := 0; theirs != nil && i < len(theirs.Resources); i++ {
				if of := &theirs.Resources[i]; of.ResourceType == resource.ResourceType && of.ResourceName == resource.ResourceName {
					answer = *of
				}
			}
			if rt.keepsConfig(resource.ResourceType, resource.ResourceName) && resource.ResourceName != "" {
				rt.addOwnConfig(&answer, resource.ConfigNames)
			}
			resp.Resources = append(resp.Resources, answer)
		}
		rt.loop.Confirm(time.Now(), r, group.Reply{Response: resp, ReadBarrier: true})
	})
}

func (rt *Router) addOwnConfig(answer *kmsg.DescribeConfigsResponseResource, names []string) {
	answer.ErrorCode, answer.ErrorMessage = 0, nil
	answer.Configs = slices.DeleteFunc(slices.Clone(answer.Configs), func(c kmsg.DescribeConfigsResponseResourceConfig) bool { return group.IsLocalConfig(c.Name) })
	for _, entry := range rt.state().Config(answer.ResourceName) {
		if len(names) > 0 && !slices.Contains(names, entry.Name) {
			continue
		}
		c := kmsg.DescribeConfigsResponseResourceConfig{
			Name: entry.Name, Value: &entry.Value, IsDefault: !entry.Overridden, Source: kmsg.ConfigSourceDefaultConfig, ConfigType: kmsg.ConfigTypeInt,
		}
		if entry.Overridden {
			c.Source = groupSource
		}
		if entry.Boolean {
			c.ConfigType = kmsg.ConfigTypeBoolean
		}
		answer.Configs = append(answer.Configs, c)
	}
}

// alteration is what a request changes in one resource here, and the outcome.
type alteration struct {
	kind    kmsg.ConfigResourceType
	name    string
	changes map[string]*string // nil: nothing
	anew    bool               // entries that are not named go
	there   bool               // the upstream has a part
	code    int16
	message *string
}

func (a *alteration) set(name string, value *string) {
	if _, twice := a.changes[name]; twice {
		a.code, a.message = kerr.InvalidRequest.Code, new(name+" is specified more than once")
	}
	a.changes[name] = value
}

// values gives the group's next configuration, or notes why there is none.
func (a *alteration) values(s *group.State) map[string]string {
	if a.code != 0 || a.changes == nil {
		return nil
	}
	values, err := s.MergeConfig(a.name, a.changes, a.anew)
	if err != nil {
		a.code, a.message = kerr.InvalidConfig.Code, new(err.Error())
	}
	return values
}

// alterConfigs changes our part of a resource only if the upstream has taken its own, and asks that only if ours is valid.
func (rt *Router) alterConfigs(r *queue.Request) {
	var all []*alteration
	var part kmsg.Request
	only := false
	switch req := r.Body.(type) {
	case *kmsg.IncrementalAlterConfigsRequest:
		all, part = rt.divideIncremental(req)
		only = req.ValidateOnly
	case *kmsg.AlterConfigsRequest:
		all, part = rt.divideWhole(req)
		only = req.ValidateOnly
	}
	if !slices.ContainsFunc(all, func(a *alteration) bool { return a.there }) {
		part = nil
	}
	rt.askUpstream(r, part, func(response kmsg.Response, err error) {
		now := time.Now()
		if rt.loop.DiskIsFull(now) {
			rt.loop.Fail(r, api.TimeoutCode(r.Body))
			return
		}
		for _, a := range all {
			if a.there {
				a.hear(response, err)
			}
			values := a.values(rt.state())
			if values != nil && !only && !rt.loop.Record(now, func() group.Effects { return rt.state().Configure(now, a.name, values) }) {
				r.Done(nil, queue.ErrInactive)
				return
			}
		}
		rt.loop.Confirm(now, r, group.Reply{Response: altered(r.Body, all), ReadBarrier: true})
	})
}

func (rt *Router) divideIncremental(req *kmsg.IncrementalAlterConfigsRequest) (all []*alteration, part kmsg.Request) {
	theirs := *req
	theirs.Resources = nil
	for _, resource := range req.Resources {
		a := &alteration{kind: resource.ResourceType, name: resource.ResourceName, there: true}
		if all = append(all, a); rt.keepsConfig(a.kind, a.name) {
			ours, rest := api.Partition(resource.Configs, func(c *kmsg.IncrementalAlterConfigsRequestResourceConfig) bool { return group.IsLocalConfig(c.Name) })
			a.changes, resource.Configs = map[string]*string{}, rest
			for _, c := range ours {
				switch {
				case c.Op == kmsg.IncrementalAlterConfigOpDelete:
					a.set(c.Name, nil)
				case c.Op == kmsg.IncrementalAlterConfigOpSet && c.Value != nil:
					a.set(c.Name, c.Value)
				default:
					a.code, a.message = kerr.InvalidConfig.Code, new(c.Name+" can only be set to a value or deleted")
				}
			}
			a.values(rt.state())
			a.there = a.code == 0 && len(rest) > 0
		}
		if a.there {
			theirs.Resources = append(theirs.Resources, resource)
		}
	}
	return all, &theirs
}

func (rt *Router) divideWhole(req *kmsg.AlterConfigsRequest) (all []*alteration, part kmsg.Request) {
	theirs := *req
	theirs.Resources = nil
	for _, resource := range req.Resources {
		a := &alteration{kind: resource.ResourceType, name: resource.ResourceName, there: true, anew: true}
		if all = append(all, a); rt.keepsConfig(a.kind, a.name) {
			ours, rest := api.Partition(resource.Configs, func(c *kmsg.AlterConfigsRequestResourceConfig) bool { return group.IsLocalConfig(c.Name) })
			a.changes, resource.Configs = map[string]*string{}, rest
			for _, c := range ours {
				a.set(c.Name, c.Value)
			}
			a.values(rt.state())
			a.there = a.code == 0 && len(rest) > 0
		}
		if a.there {
			theirs.Resources = append(theirs.Resources, resource)
		}
	}
	return all, &theirs
}

// hear takes the upstream's answer on the resource.
func (a *alteration) hear(response kmsg.Response, err error) {
	a.code, a.message = unanswered(err)
	take := func(kind kmsg.ConfigResourceType, name string, code int16, message *string) {
		if kind == a.kind && name == a.name {
			a.code, a.message = code, message
		}
	}
	switch resp := response.(type) {
	case *kmsg.IncrementalAlterConfigsResponse:
		for _, of := range resp.Resources {
			take(of.ResourceType, of.ResourceName, of.ErrorCode, of.ErrorMessage)
		}
	case *kmsg.AlterConfigsResponse:
		for _, of := range resp.Resources {
			take(of.ResourceType, of.ResourceName, of.ErrorCode, of.ErrorMessage)
		}
	}
}

func altered(req kmsg.Request, all []*alteration) kmsg.Response {
	response := req.ResponseKind()
	for _, a := range all {
		switch resp := response.(type) {
		case *kmsg.IncrementalAlterConfigsResponse:
			resp.Resources = append(resp.Resources, kmsg.IncrementalAlterConfigsResponseResource{ResourceType: a.kind, ResourceName: a.name, ErrorCode: a.code, ErrorMessage: a.message})
		case *kmsg.AlterConfigsResponse:
			resp.Resources = append(resp.Resources, kmsg.AlterConfigsResponseResource{ResourceType: a.kind, ResourceName: a.name, ErrorCode: a.code, ErrorMessage: a.message})
		}
	}
	return response
}

// configure serves a request for configurations that is no report.
func (rt *Router) configure(r *queue.Request) {
	switch req := r.Body.(type) {
	case *kmsg.DescribeConfigsRequest:
		rt.describeConfigs(r, req)
	case *kmsg.IncrementalAlterConfigsRequest:
		if NamesHome(req) {
			rt.alterHomes(r)
			return
		}
		rt.alterConfigs(r)
	default:
		rt.alterConfigs(r)
	}
}
