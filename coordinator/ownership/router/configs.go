package router

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Groups have their own configuration (Kafka's resource type GROUP). The sidecars store the consumer.* entries of the
// groups that they own. All other entries, such as share.* and streams.*, and all other resources go to the upstream.

// serveConfigs handles a request that describes or alters configurations. Reports do not reach it.
func (rt *Router) serveConfigs(r *queue.Request) {
	switch req := r.Body.(type) {
	case *kmsg.DescribeConfigsRequest:
		rt.describeConfigs(r, req)
	case *kmsg.IncrementalAlterConfigsRequest:
		if command.IsMigration(req) {
			rt.migrate(r, req)
			return
		}
		if command.IsControl(req) {
			rt.control(r, req)
			return
		}
		alterations, remote := rt.splitIncrementalAlter(req)
		rt.alterConfigs(r, alterations, remote, req.ValidateOnly)
	case *kmsg.AlterConfigsRequest:
		alterations, remote := rt.splitAlter(req)
		rt.alterConfigs(r, alterations, remote, req.ValidateOnly)
	}
}

// hasLocalConfig reports whether the sidecars store part of a resource's configuration.
func (rt *Router) hasLocalConfig(t kmsg.ConfigResourceType, id string) bool {
	return api.IsGroupConfig(t) && !rt.phaseOf(id).IsUpstream()
}

// forwardConfigs makes r wait while remote is sent to the upstream, and calls then with the result. If remote is nil,
// so are the response and the error.
func (rt *Router) forwardConfigs(r *queue.Request, remote kmsg.Request, then func(kmsg.Response, error)) {
	var response kmsg.Response
	var err error
	rt.sessions.RunAsync(r, func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, rt.config.RequestTimeout/2) // leave time for the local part
		defer cancel()
		switch {
		case remote == nil:
		case rt.upstream == nil:
			err = errors.New("no upstream cluster is configured")
		default:
			response, err = rt.upstream.Request(ctx, remote)
		}
	}, func() { then(response, err) })
}

// noResponse returns the error code and message for a resource that the upstream did not respond to.
func noResponse(err error) (int16, *string) {
	return kerr.RequestTimedOut.Code, new(fmt.Sprint("the upstream cluster did not respond: ", err))
}

// describeConfigs responds with the upstream's entries merged with the local ones.
func (rt *Router) describeConfigs(r *queue.Request, req *kmsg.DescribeConfigsRequest) {
	remote := *req // the upstream client overwrites the version
	rt.forwardConfigs(r, &remote, func(response kmsg.Response, err error) {
		var described []kmsg.DescribeConfigsResponseResource
		if resp, _ := response.(*kmsg.DescribeConfigsResponse); resp != nil {
			described = resp.Resources
		}
		resp := req.ResponseKind().(*kmsg.DescribeConfigsResponse)
		for _, resource := range req.Resources {
			kind, name := resource.ResourceType, resource.ResourceName
			result := kmsg.DescribeConfigsResponseResource{ResourceType: kind, ResourceName: name}
			result.ErrorCode, result.ErrorMessage = noResponse(err)
			for _, d := range described {
				if d.ResourceType == kind && d.ResourceName == name {
					result = d
				}
			}
			if rt.hasLocalConfig(kind, name) && name != "" {
				rt.addLocalConfig(&result, resource.ConfigNames)
			}
			resp.Resources = append(resp.Resources, result)
		}
		rt.respond(r, resp)
	})
}

// addLocalConfig replaces the consumer.* entries of result with the local ones, limited to names if there are any. It
// clears the upstream's error, because the local entries are valid regardless.
func (rt *Router) addLocalConfig(result *kmsg.DescribeConfigsResponseResource, names []string) {
	isLocal := func(c kmsg.DescribeConfigsResponseResourceConfig) bool { return group.IsLocalConfig(c.Name) }
	result.ErrorCode, result.ErrorMessage = 0, nil
	result.Configs = slices.DeleteFunc(slices.Clone(result.Configs), isLocal)
	for _, entry := range rt.state().Config(result.ResourceName) {
		if len(names) > 0 && !slices.Contains(names, entry.Name) {
			continue
		}
		c := kmsg.DescribeConfigsResponseResourceConfig{
			Name: entry.Name, Value: &entry.Value, IsDefault: !entry.Overridden,
			Source: kmsg.ConfigSourceDefaultConfig, ConfigType: kmsg.ConfigTypeInt,
		}
		if entry.Overridden {
			c.Source = kmsg.ConfigSourceGroupConfig
		}
		if entry.Boolean {
			c.ConfigType = kmsg.ConfigTypeBoolean
		}
		result.Configs = append(result.Configs, c)
	}
}

// alteration is the local change to one resource, and the outcome for that resource.
type alteration struct {
	kind      kmsg.ConfigResourceType
	name      string
	changes   map[string]*string // nil if the resource has no local configuration; a nil value deletes the entry
	replace   bool               // delete the entries that are not in changes
	forwarded bool               // some entries are sent to the upstream
	code      int16
	message   *string
}

func (a *alteration) set(name string, value *string) {
	if _, duplicate := a.changes[name]; duplicate {
		a.code, a.message = kerr.InvalidRequest.Code, new(name+" is specified more than once")
	}
	a.changes[name] = value
}

// merge returns the group's new configuration, or nil if there is no local change or the alteration has failed. An
// invalid configuration sets a.code.
func (a *alteration) merge(s *group.State) map[string]string {
	if a.code != 0 || a.changes == nil {
		return nil
	}
	values, err := s.MergeConfig(a.name, a.changes, a.replace)
	if err != nil {
		a.code, a.message = kerr.InvalidConfig.Code, new(err.Error())
	}
	return values
}

// alterConfigs sends remote to the upstream, and then applies each local change whose resource it did not reject.
func (rt *Router) alterConfigs(r *queue.Request, alterations []*alteration, remote kmsg.Request, validateOnly bool) {
	if !slices.ContainsFunc(alterations, func(a *alteration) bool { return a.forwarded }) {
		remote = nil
	}
	rt.forwardConfigs(r, remote, func(response kmsg.Response, err error) {
		now := time.Now()
		if rt.loop.DiskIsFull(now) {
			rt.loop.Fail(r, api.TimeoutCode(r.Body))
			return
		}
		if rt.repeatAfterMigration(r, alterations) {
			return
		}
		for _, a := range alterations {
			if a.forwarded {
				a.setUpstreamResult(response, err)
			}
			values := a.merge(rt.state())
			if values == nil || validateOnly {
				continue
			}
			rt.loop.Edit(now, func(ed group.Editor) { ed.Configure(a.name, values) })
		}
		resp := alterResponse(r.Body, alterations)
		rt.loop.Confirm(now, r, group.Reply{Response: resp, ReadBarrier: true, AcksEarlier: !validateOnly})
	})
}

// repeatAfterMigration routes r again, and reports true, if a migration could lose one of its changes. That is so if the
// group's configuration is being copied to its new owner, or has been since r was split.
func (rt *Router) repeatAfterMigration(r *queue.Request, alterations []*alteration) bool {
	for _, a := range alterations {
		switch phase := rt.phaseOf(a.name); {
		case !api.IsGroupConfig(a.kind):
		case phase == ownership.Writing, phase == ownership.Claiming:
			rt.wait(r, a.name)
			return true
		case phase.IsUpstream() != (a.changes == nil):
			rt.sessions.Park(r, a.name, time.Now())
			return true
		}
	}
	return false
}

// takeLocalEntries adds the entries of a resource that the sidecars store to a, and returns those for the upstream.
// It sets a.forwarded, which is false if the local entries are invalid.
func takeLocalEntries[E any](rt *Router, a *alteration, entries []E, name func(*E) string, add func(E)) []E {
	if !rt.hasLocalConfig(a.kind, a.name) {
		a.forwarded = true
		return entries
	}
	local, remote := api.Partition(entries, func(e *E) bool { return group.IsLocalConfig(name(e)) })
	a.changes = map[string]*string{}
	for _, e := range local {
		add(e)
	}
	a.merge(rt.state()) // only to validate
	a.forwarded = a.code == 0 && len(remote) > 0
	return remote
}

// splitIncrementalAlter returns an alteration for each resource, and the request for the upstream.
func (rt *Router) splitIncrementalAlter(req *kmsg.IncrementalAlterConfigsRequest) ([]*alteration, kmsg.Request) {
	type entry = kmsg.IncrementalAlterConfigsRequestResourceConfig
	var alterations []*alteration
	remote := *req
	remote.Resources = nil
	for _, resource := range req.Resources {
		a := &alteration{kind: resource.ResourceType, name: resource.ResourceName}
		add := func(e entry) {
			switch {
			case e.Op == kmsg.IncrementalAlterConfigOpDelete:
				a.set(e.Name, nil)
			case e.Op == kmsg.IncrementalAlterConfigOpSet && e.Value != nil:
				a.set(e.Name, e.Value)
			default:
				a.code, a.message = kerr.InvalidConfig.Code, new(e.Name+" can only be set to a value or deleted")
			}
		}
		resource.Configs = takeLocalEntries(rt, a, resource.Configs, func(e *entry) string { return e.Name }, add)
		if alterations = append(alterations, a); a.forwarded {
			remote.Resources = append(remote.Resources, resource)
		}
	}
	return alterations, &remote
}

// splitAlter is splitIncrementalAlter for AlterConfigs, which replaces a resource's whole configuration.
func (rt *Router) splitAlter(req *kmsg.AlterConfigsRequest) ([]*alteration, kmsg.Request) {
	type entry = kmsg.AlterConfigsRequestResourceConfig
	var alterations []*alteration
	remote := *req
	remote.Resources = nil
	for _, resource := range req.Resources {
		a := &alteration{kind: resource.ResourceType, name: resource.ResourceName, replace: true}
		add := func(e entry) { a.set(e.Name, e.Value) }
		resource.Configs = takeLocalEntries(rt, a, resource.Configs, func(e *entry) string { return e.Name }, add)
		if alterations = append(alterations, a); a.forwarded {
			remote.Resources = append(remote.Resources, resource)
		}
	}
	return alterations, &remote
}

// setUpstreamResult copies the resource's outcome from the upstream's response.
func (a *alteration) setUpstreamResult(response kmsg.Response, err error) {
	a.code, a.message = noResponse(err)
	take := func(kind kmsg.ConfigResourceType, name string, code int16, message *string) {
		if kind == a.kind && name == a.name {
			a.code, a.message = code, message
		}
	}
	switch resp := response.(type) {
	case *kmsg.IncrementalAlterConfigsResponse:
		for _, r := range resp.Resources {
			take(r.ResourceType, r.ResourceName, r.ErrorCode, r.ErrorMessage)
		}
	case *kmsg.AlterConfigsResponse:
		for _, r := range resp.Resources {
			take(r.ResourceType, r.ResourceName, r.ErrorCode, r.ErrorMessage)
		}
	}
}

// alterResponse returns the response to req, with the outcome of each alteration.
func alterResponse(req kmsg.Request, alterations []*alteration) kmsg.Response {
	response := req.ResponseKind()
	for _, a := range alterations {
		result := kmsg.AlterConfigsResponseResource{
			ResourceType: a.kind, ResourceName: a.name, ErrorCode: a.code, ErrorMessage: a.message,
		}
		switch resp := response.(type) {
		case *kmsg.IncrementalAlterConfigsResponse:
			resp.Resources = append(resp.Resources, kmsg.IncrementalAlterConfigsResponseResource(result))
		case *kmsg.AlterConfigsResponse:
			resp.Resources = append(resp.Resources, result)
		}
	}
	return response
}
