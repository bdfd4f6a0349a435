package router

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// groupResource is Kafka's resource type GROUP.
const groupResource kmsg.ConfigResourceType = 32

// NamesHome says whether a request is about the home of groups.
func NamesHome(req *kmsg.IncrementalAlterConfigsRequest) bool {
	return slices.ContainsFunc(req.Resources, func(r kmsg.IncrementalAlterConfigsRequestResource) bool {
		return slices.ContainsFunc(r.Configs, func(c kmsg.IncrementalAlterConfigsRequestResourceConfig) bool { return c.Name == HomeConfig })
	})
}

// HomesRequest asks where groups are, and has them move unless it only asks.
func HomesRequest(to string, groups []string, only bool) *kmsg.IncrementalAlterConfigsRequest {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.ValidateOnly = only
	for _, group := range groups {
		req.Resources = append(req.Resources, kmsg.IncrementalAlterConfigsRequestResource{
			ResourceType: groupResource, ResourceName: group,
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: HomeConfig, Value: &to}},
		})
	}
	return req
}
