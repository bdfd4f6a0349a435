package router

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// IsCommand reports whether req is an operator's command to the sidecars rather than a change of configuration.
func IsCommand(req *kmsg.IncrementalAlterConfigsRequest) bool {
	return namesConfig(req, HomeConfig) || IsControl(req)
}

func namesConfig(req *kmsg.IncrementalAlterConfigsRequest, name string) bool {
	return slices.ContainsFunc(req.Resources, func(r kmsg.IncrementalAlterConfigsRequestResource) bool {
		return slices.ContainsFunc(r.Configs, func(c kmsg.IncrementalAlterConfigsRequestResourceConfig) bool {
			return c.Name == name
		})
	})
}

// HomesRequest returns a request that migrates groups to "here" or "upstream". With validateOnly, it only reports their
// [Ownership].
func HomesRequest(to string, groups []string, validateOnly bool) *kmsg.IncrementalAlterConfigsRequest {
	return commandRequest(HomeConfig, to, groups, validateOnly)
}

// commandRequest returns a request that sets one configuration for each of the groups.
func commandRequest(name, value string, groups []string, validateOnly bool) *kmsg.IncrementalAlterConfigsRequest {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.ValidateOnly = validateOnly
	for _, group := range groups {
		req.Resources = append(req.Resources, kmsg.IncrementalAlterConfigsRequestResource{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group,
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &value}},
		})
	}
	return req
}

// Ownership is a group's state in the response to a HomesRequest, whose ErrorMessage carries it as text.
type Ownership struct {
	Home          string // the name of a [ownership.Phase]
	WaitsFor      string // what its migration waits for, if anything
	Transactional bool   // only from older versions: if it were adopted, its next transaction would migrate it back
}

// Wire format: older sidecars write these strings, and older CLIs parse them. Do not reword them.
const (
	wireWaitsFor      = ", waits for "
	wireTransactional = ", as it commits in transactions"
)

// String returns the wire format.
func (o Ownership) String() string {
	switch {
	case o.WaitsFor != "":
		return o.Home + wireWaitsFor + o.WaitsFor
	case o.Transactional:
		return o.Home + wireTransactional
	}
	return o.Home
}

// ParseOwnership decodes the ErrorMessage of a resource without an error. message may be nil.
func ParseOwnership(message *string) (o Ownership) {
	if message != nil {
		o.Home, o.WaitsFor, _ = strings.Cut(*message, wireWaitsFor)
		o.Home, o.Transactional = strings.CutSuffix(o.Home, wireTransactional)
	}
	return o
}
