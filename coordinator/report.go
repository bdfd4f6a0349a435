package coordinator

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// ReportConfig is the name of a config (of resource type GROUP) whose value is the group's [Report] as JSON. For the
// group "", the value is the [Reports] on all groups.
const ReportConfig = "offset-sidecar.report"

// OneReportConfig is like ReportConfig, but treats "" as an ordinary group name.
const OneReportConfig = "offset-sidecar.report-on-one"

// UnknownState is Kafka's state name used for upstream-owned groups about which nothing is known locally.
const UnknownState = "Unknown"

// DeadState is Kafka's state name for a group that does not exist.
const DeadState = "Dead"

// maxReports limits the number of groups in one Reports.
const maxReports = 10_000

// Report is everything the active sidecar knows about a group.
type Report struct {
	group.Description
	Now   time.Time `json:"now"`
	Known bool      `json:"known"` // whether the group exists
	// Home is the group's owner or migration step. Awaits is what the migration is waiting for.
	Home   string `json:"home"`
	Awaits string `json:"awaits,omitempty"`
	Reason string `json:"home_reason,omitempty"` // why the upstream owns or owned it, such as "handover"
	// Offsets pending in upstream transactions, and the error if the upstream could not be queried. A local group has
	// pending offsets only if it was imported with them.
	Unsettled         *PendingOffsets `json:"unsettled,omitempty"`
	Unheard           string          `json:"unheard,omitempty"`
	pendingPartitions map[string][]int32
	// Mode is the group's --upstream-offsets mode.
	Mode string `json:"upstream_offsets"`
	mirror.Standing

	// MissingTopics are the group's committed or subscribed topics that do not exist upstream or are hidden by ACLs.
	MissingTopics []string `json:"missing_topics,omitempty"`

	Refusals []Refused `json:"refusals"` // newest last; the sidecar that serves the report adds its own

	// The worst status of any partition, when it began (if worse than moving), and a sentence that explains it.
	Status      string    `json:"status"` // a tracing.Status, or empty if not known yet
	StatusSince time.Time `json:"status_since,omitzero"`
	StatusWhy   string    `json:"status_why,omitempty"`

	ActiveSince time.Time         `json:"active_since"` // earlier events are not included
	Rebalances  []group.Rebalance `json:"rebalances"`   // recent ones, newest last
	Sidecars    string            `json:"sidecars"`     // state of the sidecar cluster, added by the sidecar that serves the report

	Explanation
}

// Reports is a summary of all groups.
type Reports struct {
	ActiveSince time.Time      `json:"active_since"`
	Groups      []GroupSummary `json:"groups"`    // sorted by name
	More        int            `json:"more"`      // number of groups omitted
	Elsewhere   bool           `json:"elsewhere"` // the upstream cluster may have other groups

	Rebalances []group.Rebalance `json:"rebalances"`       // recent ones across all groups, newest last
	Upstream   string            `json:"upstream_offsets"` // summary of the mirror's state
	Refusals   []Refused         `json:"refusals"`         // recent ones, newest last; includes nonexistent groups
}

// GroupSummary is the summary of one group.
type GroupSummary struct {
	group.Summary
	Home          string    `json:"home"`
	Reason        string    `json:"home_reason,omitempty"`
	LastRebalance time.Time `json:"last_rebalance,omitzero"`
	Lag           *int64    `json:"lag"`            // total across partitions, in records; null if unknown
	Behind        *float64  `json:"behind_seconds"` // the largest lag of any partition, in seconds
	Status        string    `json:"status"`         // as in a Report
	StatusSince   time.Time `json:"status_since,omitzero"`
	Refused       *Refused  `json:"refused,omitempty"` // the last refusal, if it needs attention
}

// Trouble returns "refused" if the group's clients are being refused, and otherwise its status.
func (e *GroupSummary) Trouble() string {
	if e.Refused != nil {
		return "refused"
	}
	return e.Status
}

// MaxSeverity is the highest severity that a group can have.
const MaxSeverity = int(tracing.StatusStalled) + 1

// Severity returns a severity for sorting groups. Higher is worse.
func (e *GroupSummary) Severity() int {
	if e.Refused != nil {
		return MaxSeverity
	}
	return int(tracing.StatusOf(e.Status))
}

// Reasons why the upstream cluster owns a group.
const (
	ReasonHandover     = "handover"     // an operator migrated it
	ReasonPassthrough  = "passthrough"  // its mode is passthrough
	ReasonTransactions = "transactions" // it commits offsets in transactions
	ReasonShare        = "share"        // it is a share group
	ReasonStreams      = "streams"      // it is a streams group
	ReasonConsumer     = "consumer"     // it used the KIP-848 protocol upstream
)

// ownerReason returns why the upstream cluster owns, or until now owned, a group. It returns "" for a local group or if
// the reason is unknown.
func (c *Coordinator) ownerReason(id string) string {
	home, why := c.groupOwner(id), c.state.Reason(id)
	switch {
	case home == group.Here:
		return ""
	case why == group.Transacts:
		return ReasonTransactions
	case why == group.IsShare:
		return ReasonShare
	case why == group.IsStreams:
		return ReasonStreams
	case home >= group.Adopting:
		return ""
	case why == group.WasConsumer:
		return ReasonConsumer
	case c.state.Home(id) == group.Here:
		return ReasonPassthrough
	}
	return ReasonHandover
}

// IsReport reports whether a DescribeConfigs request asks only for a report or a commit history.
func IsReport(req *kmsg.DescribeConfigsRequest) bool {
	if len(req.Resources) != 1 || len(req.Resources[0].ConfigNames) != 1 {
		return false
	}
	name := req.Resources[0].ConfigNames[0]
	return name == ReportConfig || name == OneReportConfig || name == HistoryConfig
}

// serveReport responds to a report request. It skips the read barrier, because the client may be investigating why
// barriers fail.
func (c *Coordinator) serveReport(r *Request, behind []*Request) {
	defer c.resume(behind)
	req, activeCtx := r.Body.(*kmsg.DescribeConfigsRequest), c.lines.Context()
	var one *Report
	var all *Reports
	switch resource := &req.Resources[0]; {
	case resource.ConfigNames[0] == HistoryConfig: // read below
	case resource.ResourceName == "" && resource.ConfigNames[0] == ReportConfig:
		all = c.newReports()
	default:
		one = c.newReport(resource.ResourceName)
	}
	go func() { // the rest is too slow for the event loop
		var value any
		var err error
		resource := &req.Resources[0]
		switch {
		case one != nil:
			one.Decode()
			if c.upstream != nil && (one.Home == group.Upstream.String() || len(one.pendingPartitions) > 0) {
				one.addUpstreamDetails(activeCtx, c.upstream)
			}
			one.addMissingSubscriptions(activeCtx, c.topics)
			one.addMissing(c.missingTopics.Load())
			one.addLogStarts(c.metrics.Groups())
			if groupMetrics := findGroupMetrics(c.metrics.Groups(), one.Group); groupMetrics != nil {
				one.addAge(groupMetrics)
				one.addStatus(c.progress.Load())
			}
			value = one
		case all != nil:
			if !c.fillReports(activeCtx, all) { // the activation has ended
				r.Done(nil, ErrInactive)
				return
			}
			value = all
		default:
			value, err = c.commitHistory(resource.ResourceName)
		}
		answer := kmsg.DescribeConfigsResponseResource{ResourceType: resource.ResourceType, ResourceName: resource.ResourceName}
		text, jerr := json.Marshal(value)
		if value := string(text); err != nil || jerr != nil {
			c.logger.Error("a group could not be reported on", "group", resource.ResourceName, "err", errors.Join(err, jerr))
			answer.ErrorCode = kerr.UnknownServerError.Code
		} else {
			answer.Configs = []kmsg.DescribeConfigsResponseResourceConfig{{Name: resource.ConfigNames[0], Value: &value, ReadOnly: true}}
		}
		resp := req.ResponseKind().(*kmsg.DescribeConfigsResponse)
		resp.Resources = append(resp.Resources, answer)
		r.Done(resp, nil)
	}()
}

// newReport collects the event loop's data on a group. The caller must then call Read on the result, off the loop.
func (c *Coordinator) newReport(id string) *Report {
	r := &Report{Now: time.Now(), Home: c.groupOwner(id).String(), Reason: c.ownerReason(id), Refusals: c.Refusals(id),
		Awaits: c.mirrorView.Awaited(id), Mode: c.mirrorView.Mode(id).String(), Standing: c.mirrorView.Standing(id),
		ActiveSince: c.activation.startedAt, Rebalances: slices.Clone(c.rebalances[id])}
	r.pendingPartitions = c.mirrorView.PendingIn(r.Now, id)
	r.Description, r.Known = c.state.Describe(id, c.topics)
	r.Group = id
	return r
}

// newReports returns a Reports with everything but the groups.
func (c *Coordinator) newReports() *Reports {
	return &Reports{ActiveSince: c.activation.startedAt, Elsewhere: c.mayHaveUpstreamGroups(),
		Groups: []GroupSummary{}, Rebalances: slices.Clone(c.recentRebalances), Refusals: c.refusals.latest()}
}

// fillReports adds the groups to all and reports whether it finished. It must not run on the event loop.
func (c *Coordinator) fillReports(ctx context.Context, all *Reports) bool {
	groups := 0
	c.readState(func(s *group.State) { groups = s.Groups() })
	all.Groups = make([]GroupSummary, 0, min(groups, maxTurnGroups)) // allocate off the loop
	known, last := 0, ""                                             // the group count, and the last name to keep if there are too many
	done := c.eachGroup(ctx, func(s *group.State, id string) {
		sum, exists := s.Summary(id)
		if !exists {
			if c.groupOwner(id) == group.Here {
				return
			}
			sum = group.Summary{Group: id, State: UnknownState, Members: -1, Offsets: -1}
		}
		if known++; last != "" && id > last {
			return
		}
		entry := GroupSummary{Summary: sum, Home: c.groupOwner(id).String(), Reason: c.ownerReason(id)}
		if of := c.rebalances[id]; len(of) > 0 {
			entry.LastRebalance = of[len(of)-1].Ended
		}
		all.Groups = append(all.Groups, entry)
	}, func() {
		if len(all.Groups) >= 2*maxReports {
			last = all.truncate()
		}
		all.Groups = slices.Grow(all.Groups, min(groups, maxTurnGroups))
	})
	if !done {
		return false
	}
	all.truncate()
	recent, homes := c.refusals.recent(time.Now()), map[string]string{}
	c.readState(func(*group.State) {
		for id := range recent {
			homes[id] = c.groupOwner(id).String()
		}
	})
	known += all.addRefused(recent, homes)
	all.More, all.Upstream = known-len(all.Groups), c.OffsetsUpstream()
	groupMetrics := c.metrics.Groups()
	for i := range all.Groups {
		all.Groups[i].addLag(findGroupMetrics(groupMetrics, all.Groups[i].Group))
	}
	explainRebalances(all.Rebalances)
	return true
}

// addRefused attaches recent refusals to their groups. It adds entries for groups that do not exist because all of
// their clients were refused, and returns how many it added.
func (r *Reports) addRefused(recent map[string]Refused, homes map[string]string) (added int) {
	full := len(r.Groups) == maxReports
	for i := range r.Groups {
		if f, refused := recent[r.Groups[i].Group]; refused {
			if last := r.Groups[i].Refused; last == nil || last.At.Before(f.At) {
				r.Groups[i].Refused = &f
			}
			delete(recent, f.Group)
		}
	}
	if full {
		return 0 // the rest may belong to omitted groups
	}
	for id, f := range recent {
		r.Groups = append(r.Groups, GroupSummary{Summary: group.Summary{Group: id, State: DeadState}, Home: cmp.Or(homes[id], group.Here.String()), Refused: &f})
	}
	r.truncate()
	return len(recent)
}

// truncate keeps the first maxReports groups by name and returns the last name kept.
func (r *Reports) truncate() (last string) {
	slices.SortFunc(r.Groups, func(a, b GroupSummary) int { return strings.Compare(a.Group, b.Group) })
	r.Groups = slices.CompactFunc(r.Groups, func(a, b GroupSummary) bool { return a.Group == b.Group }) // a group recreated during the scan appears twice
	if r.Groups = r.Groups[:min(len(r.Groups), maxReports)]; len(r.Groups) == 0 {
		return ""
	}
	return r.Groups[len(r.Groups)-1].Group
}

// OffsetsUpstream returns a summary of the mirror's state.
func (c *Coordinator) OffsetsUpstream() string { return c.mirrorView.Summary() }

// findGroupMetrics returns a group's metrics from the last scan, or nil.
func findGroupMetrics(all *tracing.Groups, id string) *tracing.Group {
	if all == nil {
		return nil
	}
	i, found := slices.BinarySearchFunc(all.Groups, id, func(g tracing.Group, id string) int { return strings.Compare(g.Name, id) })
	if !found {
		return nil
	}
	return &all.Groups[i]
}

func (e *GroupSummary) addLag(g *tracing.Group) {
	if g == nil {
		return
	}
	lag, behind, known := int64(0), 0.0, false
	for _, t := range g.Topics {
		lag, behind, known = lag+t.Lag, max(behind, t.SecondsMax), known || t.LagKnown
	}
	if known {
		e.Lag, e.Behind = &lag, &behind
	}
	e.Status, e.StatusSince = g.Status.String(), g.StatusSince
}

// addAge adds the age of the first unread record in each partition.
func (r *Report) addAge(g *tracing.Group) {
	if g == nil {
		return
	}
	ages := map[topicPartition]float64{}
	for _, t := range g.Topics {
		for _, p := range t.Partitions {
			ages[topicPartition{t.Name, p.Partition}] = p.Seconds
		}
	}
	for i := range r.Offsets {
		o := &r.Offsets[i]
		if age, known := ages[topicPartition{o.Topic, o.Partition}]; known && !math.IsNaN(age) {
			o.Behind = &age
		}
	}
}
