package command

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// HomeConfig is the name of the group configuration through which operators migrate a group. Its value is "here" or
// "upstream". Each response, also to a mere validation, reports the group's [Ownership].
const HomeConfig = "offset-sidecar.home"

// WarningQuery is a further value of HomeConfig, which changes nothing. The response reports
// ownership.Machine.Warnings instead. Older versions reject it.
const WarningQuery = "warning"

// ControlConfig is the name of the group configuration through which operators seek, pause and resume a group. Its
// value is a [group.Command] as JSON, or null to only ask for the group's state.
const ControlConfig = "offset-sidecar.control"

// ControlRequest returns a request that runs a command, or only validates it. cmd may be nil.
//
// In the response, the resource's ErrorMessage is the group's [group.Description] as JSON if there is no error, and
// otherwise the reason. The codes are INVALID_REQUEST if the command is refused, GROUP_ID_NOT_FOUND if the sidecars do
// not use the group at present, and COORDINATOR_NOT_AVAILABLE if the request may be repeated. Any other code comes
// from the upstream cluster, to which older versions forward the request.
func ControlRequest(id string, cmd *group.Command, validateOnly bool) *kmsg.IncrementalAlterConfigsRequest {
	value, _ := json.Marshal(cmd)
	if cmd != nil && !validateOnly && !cmd.MayOverwrite && (cmd.Action == group.PauseAction || cmd.Action == group.ResumeAction) {
		scoped := scopedCommand{Command: *cmd, Scope: cmd.Targets}
		scoped.Targets = nil
		value, _ = json.Marshal(scoped)
	}
	return newRequest(ControlConfig, string(value), []string{id}, validateOnly)
}

// scopedCommand is a pause or resume whose targets 0.9.0 cannot find, so that it refuses the command. That version would
// end other people's pauses, and may have become active since the command was validated.
type scopedCommand struct {
	group.Command
	Scope []group.Target `json:"scope"`
}

// DecodeControl returns the command in the value of a [ControlRequest], or nil if it has none.
func DecodeControl(value string) (*group.Command, error) {
	var scoped *scopedCommand
	if err := json.Unmarshal([]byte(value), &scoped); err != nil || scoped == nil {
		return nil, err
	}
	scoped.Targets = append(scoped.Targets, scoped.Scope...)
	return &scoped.Command, nil
}

// IsControl reports whether req is meant as a [ControlRequest].
func IsControl(req *kmsg.IncrementalAlterConfigsRequest) bool { return namesConfig(req, ControlConfig) }

// IsMigration reports whether req is meant as a [HomesRequest].
func IsMigration(req *kmsg.IncrementalAlterConfigsRequest) bool { return namesConfig(req, HomeConfig) }

// Is reports whether req is an operator's command to the sidecars rather than a change of configuration.
func Is(req *kmsg.IncrementalAlterConfigsRequest) bool { return IsMigration(req) || IsControl(req) }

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
	return newRequest(HomeConfig, to, groups, validateOnly)
}

// newRequest returns a request that sets one configuration for each of the groups.
func newRequest(name, value string, groups []string, validateOnly bool) *kmsg.IncrementalAlterConfigsRequest {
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
	Home     string // the name of an ownership.Phase
	WaitsFor string // what its migration waits for, if anything
}

// wireWaitsFor is part of the wire format, which other versions parse. Do not reword it.
const wireWaitsFor = ", waits for "

// String returns the wire format.
func (o Ownership) String() string {
	if o.WaitsFor != "" {
		return o.Home + wireWaitsFor + o.WaitsFor
	}
	return o.Home
}

// ParseOwnership decodes the ErrorMessage of a resource without an error. message may be nil.
func ParseOwnership(message *string) (o Ownership) {
	if message != nil {
		o.Home, o.WaitsFor, _ = strings.Cut(*message, wireWaitsFor)
	}
	return o
}
