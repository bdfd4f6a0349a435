package api

import (
	"encoding/json"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// viewConfig is the group configuration through which commands request a View. Its value is the view's name.
const viewConfig = "offset-sidecar.view"

// View names a read-only report that a sidecar serves on its client port.
type View string

// The views. All but the first are the same as on the admin port.
const (
	SidecarView View = "sidecar" // a SidecarInfo
	ListView    View = "list"
	GroupView   View = "group"
	HistoryView View = "history"
)

// SidecarInfo identifies a sidecar, and says how it treats the requested group.
type SidecarInfo struct {
	NodeID      string `json:"node_id"`
	ClusterID   string `json:"cluster_id"`
	Mode        string `json:"upstream_offsets"`
	MirrorEvery string `json:"mirror_every"`
	Outage      bool   `json:"outage,omitempty"` // the upstream cluster is unreachable
}

// ViewResult is the response to a ViewRequest. The resource's ErrorMessage carries it as JSON.
type ViewResult struct {
	Body    json.RawMessage `json:"body,omitempty"`
	Error   string          `json:"error,omitempty"`
	NoGroup bool            `json:"no_group,omitempty"` // the error is that the sidecars have nothing on the group
	Denied  bool            `json:"denied,omitempty"`   // the error is that the client's ACLs do not cover the view
}

// ViewACL reports whether a client may describe a group or a topic. It is nil if clients' ACLs are not checked.
type ViewACL func(resource kmsg.ACLResourceType, name string) bool

// ViewRequest returns the request for a view. A broker rejects it, and changes nothing.
func ViewRequest(view View, group string) *kmsg.IncrementalAlterConfigsRequest {
	return &kmsg.IncrementalAlterConfigsRequest{
		ValidateOnly: true,
		Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group,
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: viewConfig, Value: new(string(view))}},
		}},
	}
}

// ViewOf returns the view that req asks for, or "" if it is no ViewRequest. Version 0 limits a message to 32 KiB.
func ViewOf(req *kmsg.IncrementalAlterConfigsRequest) View {
	if req.Version > 0 && len(req.Resources) == 1 && len(req.Resources[0].Configs) == 1 {
		if c := req.Resources[0].Configs[0]; c.Name == viewConfig && c.Value != nil {
			return View(*c.Value)
		}
	}
	return ""
}

// The group configurations through which a sidecar requests reports from the active one. Their values are JSON.
const (
	ReportConfig    = "offset-sidecar.report"        // a report.Report, or for the group "" a report.List
	OneReportConfig = "offset-sidecar.report-on-one" // a report.Report, even for the group ""
	HistoryConfig   = "offset-sidecar.past"          // a lag.CommitHistory
)

// IsReportRequest reports whether a DescribeConfigs request asks only for a report or a commit history.
func IsReportRequest(req *kmsg.DescribeConfigsRequest) bool {
	if len(req.Resources) != 1 || len(req.Resources[0].ConfigNames) != 1 {
		return false
	}
	name := req.Resources[0].ConfigNames[0]
	return name == ReportConfig || name == OneReportConfig || name == HistoryConfig
}
