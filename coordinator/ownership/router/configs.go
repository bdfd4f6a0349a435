package router

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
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
		if remote == nil {
			return
		}
		if rt.upstream == nil {
			err = errors.New("no upstream cluster is configured")
			return
		}

		// Half of the time is left for the local part.
		ctx, cancel := context.WithTimeout(ctx, rt.config.RequestTimeout/2)
		defer cancel()
		response, err = rt.upstream.Request(ctx, remote)
	}, func() { then(response, err) })
}

// noResponse returns the error code and message for a resource that the upstream did not respond to.
func noResponse(err error) (int16, *string) {
	return kerr.RequestTimedOut.Code, new(fmt.Sprint("the upstream cluster did not respond: ", err))
}

// describeConfigs responds with the upstream's entries merged with the local ones.
func (rt *Router) describeConfigs(r *queue.Request, req *kmsg.DescribeConfigsRequest) {
	// The upstream client overwrites the version, so it gets a copy.
	remote := *req
	rt.forwardConfigs(r, &remote, func(response kmsg.Response, err error) {
		resp := req.ResponseKind().(*kmsg.DescribeConfigsResponse)
		for _, resource := range req.Resources {
			result := upstreamDescription(resource, response, err)
			if resource.ResourceName != "" && rt.hasLocalConfig(resource.ResourceType, resource.ResourceName) {
				rt.addLocalConfig(&result, resource.ConfigNames)
			}
			resp.Resources = append(resp.Resources, result)
		}
		rt.respond(r, resp)
	})
}

// upstreamDescription returns a resource's part of the upstream's response, or a timeout if there is none.
func upstreamDescription(resource kmsg.DescribeConfigsRequestResource, response kmsg.Response,
	err error) kmsg.DescribeConfigsResponseResource {
	result := kmsg.DescribeConfigsResponseResource{
		ResourceType: resource.ResourceType,
		ResourceName: resource.ResourceName,
	}
	result.ErrorCode, result.ErrorMessage = noResponse(err)

	resp, _ := response.(*kmsg.DescribeConfigsResponse)
	if resp == nil {
		return result
	}
	for _, described := range resp.Resources {
		if described.ResourceType == resource.ResourceType && described.ResourceName == resource.ResourceName {
			result = described
		}
	}
	return result
}

// addLocalConfig replaces the consumer.* entries of result with the local ones, limited to names if there are any. It
// clears the upstream's error, because the local entries are valid regardless.
func (rt *Router) addLocalConfig(result *kmsg.DescribeConfigsResponseResource, names []string) {
	isLocal := func(c kmsg.DescribeConfigsResponseResourceConfig) bool { return group.IsLocalConfig(c.Name) }
	result.ErrorCode = 0
	result.ErrorMessage = nil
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
