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

// ReportConfig is the name of a group's configuration (of Kafka's resource type GROUP) whose value is a [Report] on the group
// as JSON. For the group "" it is a [Reports] on all groups.
const ReportConfig = "offset-sidecar.report"

// OneReportConfig is the same, but the group "" is the one with that name.
const OneReportConfig = "offset-sidecar.report-on-one"

// UnknownState is Kafka's name for the state of groups that are at home at the upstream and otherwise unknown here.
const UnknownState = "Unknown"

// NoState is Kafka's name for the state of a group that there is not.
const NoState = "Dead"

// maxReports is how many groups are reported at once.
const maxReports = 10_000

// Report is the active sidecar's knowledge of a group.
type Report struct {
	group.Look
	Now   time.Time `json:"now"`
	Known bool      `json:"known"` // false: there is no such group here
	// Home is where the group is coordinated: here, upstream, or moving; Awaits is what a move waits for.
	Home   string `json:"home"`
	Awaits string `json:"awaits,omitempty"`
	Reason string `json:"home_reason,omitempty"` // why it is not, or was not, at home here: one of the words below
	// Offsets in a transaction at the upstream, and data missing from there. A group that is at home here has them if it came
	// with them.
	Unsettled *Unsettled `json:"unsettled,omitempty"`
	Unheard   string     `json:"unheard,omitempty"`
	awaited   map[string][]int32
	// How the group's offsets at the upstream are used, by --upstream-offsets.
	Mode string `json:"upstream_offsets"`
	mirror.Standing

	// Topics that the upstream does not have, or hides from us, though the group has committed offsets there or subscribes to them.
	MissingTopics []string `json:"missing_topics,omitempty"`

	Refusals []Refused `json:"refusals"` // refused clients, the newest last; each sidecar that is asked adds its own

	// The group's progress: the worst status of its partitions, its start if worse than moving, and the reason in a sentence.
	Status      string    `json:"status"` // one of tracing.Status; empty: not known yet
	StatusSince time.Time `json:"status_since,omitzero"`
	StatusWhy   string    `json:"status_why,omitempty"`

	ActiveSince time.Time         `json:"active_since"` // another sidecar saw earlier events
	Rebalances  []group.Rebalance `json:"rebalances"`   // the last ones, the newest last
	Sidecars    string            `json:"sidecars"`     // the state of their cluster; added by the sidecar that is asked

	Explanation
}

// Reports is a summary of all groups.
type Reports struct {
	ActiveSince time.Time    `json:"active_since"`
	Groups      []ShortEntry `json:"groups"`    // by name
	More        int          `json:"more"`      // groups that are left out
	Elsewhere   bool         `json:"elsewhere"` // there may be other groups at the upstream

	Rebalances []group.Rebalance `json:"rebalances"`       // the last ones of all groups, the newest last
	Upstream   string            `json:"upstream_offsets"` // the state of the groups' offsets there
	Refusals   []Refused         `json:"refusals"`         // the last ones of all groups, also of unknown ones, the newest last
}

// ShortEntry is the summary of one group.
type ShortEntry struct {
	group.Summary
	Home          string    `json:"home"`
	Reason        string    `json:"home_reason,omitempty"`
	LastRebalance time.Time `json:"last_rebalance,omitzero"`
	Lag           *int64    `json:"lag"`            // records, of all partitions; null: not known
	Behind        *float64  `json:"behind_seconds"` // of the partition that is furthest behind
	Status        string    `json:"status"`         // as in a Report
	StatusSince   time.Time `json:"status_since,omitzero"`
	Refused       *Refused  `json:"refused,omitempty"` // the last client that was refused, if somebody should act
}

// Trouble is the word for the group's worst trouble: its status, or "refused" if clients are.
func (e *ShortEntry) Trouble() string {
	if e.Refused != nil {
		return "refused"
	}
	return e.Status
}

// Worst is the largest Badness.
const Worst = int(tracing.StatusStalled) + 1

// Badness puts groups in the order of their troubles.
func (e *ShortEntry) Badness() int {
	if e.Refused != nil {
		return Worst
	}
	return int(tracing.StatusOf(e.Status))
}

// Reasons why a group is not at home here.
const (
	ByHandover     = "handover"     // somebody has asked for it
	ByPassthrough  = "passthrough"  // the configuration starts it at the upstream
	ByTransactions = "transactions" // it commits in them
	ByShare        = "share"        // it is a share group
	ByStreams      = "streams"      // it is a streams group
	ByConsumer     = "consumer"     // it had the consumer protocol there
)

// reasonOf says why a group is not, or was not until now, at home here; empty: it is, or the reason is not known.
func (c *Coordinator) reasonOf(id string) string {
	home, why := c.homeOf(id), c.state.Reason(id)
	switch {
	case home == group.Here:
		return ""
	case why == group.Transacts:
		return ByTransactions
	case why == group.IsShare:
		return ByShare
	case why == group.IsStreams:
		return ByStreams
	case home >= group.Adopting:
		return ""
	case why == group.WasConsumer:
		return ByConsumer
	case c.state.Home(id) == group.Here:
		return ByPassthrough
	}
	return ByHandover
}

// IsReport says whether a request asks only for a report.
func IsReport(req *kmsg.DescribeConfigsRequest) bool {
	if len(req.Resources) != 1 || len(req.Resources[0].ConfigNames) != 1 {
		return false
	}
	name := req.Resources[0].ConfigNames[0]
	return name == ReportConfig || name == OneReportConfig || name == HistoryConfig
}

// report answers with the current data. It waits for no fence: the client may want to know why there is none.
func (c *Coordinator) report(r *Request, behind []*Request) {
	defer c.resume(behind)
	req, relaying := r.Body.(*kmsg.DescribeConfigsRequest), c.lines.Context()
	var one *Report
	var all *Reports
	switch resource := &req.Resources[0]; {
	case resource.ConfigNames[0] == HistoryConfig: // read below
	case resource.ResourceName == "" && resource.ConfigNames[0] == ReportConfig:
		all = c.beginReports()
	default:
		one = c.reportOn(resource.ResourceName)
	}
	go func() { // the rest takes time
		var value any
		var err error
		resource := &req.Resources[0]
		switch {
		case one != nil:
			one.Read()
			if c.upstream != nil && (one.Home == group.Upstream.String() || len(one.awaited) > 0) {
				one.askThere(relaying, c.upstream)
			}
			one.askSubscribed(relaying, c.topics)
			one.addMissing(c.missing.Load())
			one.addStarts(c.metrics.Groups())
			if figures := figuresOf(c.metrics.Groups(), one.Group); figures != nil {
				one.addAge(figures)
				one.addStatus(c.courses.Load())
			}
			value = one
		case all != nil:
			if !c.reportAll(relaying, all) { // the activation has ended
				r.Done(nil, ErrInactive)
				return
			}
			value = all
		default:
			value, err = c.commitsOf(resource.ResourceName)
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

// reportOn gives the loop's data on a group; its Look is yet to be read.
func (c *Coordinator) reportOn(id string) *Report {
	r := &Report{Now: time.Now(), Home: c.homeOf(id).String(), Reason: c.reasonOf(id), Refusals: c.Refusals(id),
		Awaits: c.there.Awaited(id), Mode: c.there.Mode(id).String(), Standing: c.there.Standing(id),
		ActiveSince: c.activation.began, Rebalances: slices.Clone(c.rebalances[id])}
	r.awaited = c.there.PendingIn(r.Now, id)
	r.Look, r.Known = c.state.Look(id, c.topics)
	r.Group = id
	return r
}

// beginReports gives the data besides the groups themselves.
func (c *Coordinator) beginReports() *Reports {
	return &Reports{ActiveSince: c.activation.began, Elsewhere: c.moves(),
		Groups: []ShortEntry{}, Rebalances: slices.Clone(c.latest), Refusals: c.refusals.latest()}
}

// reportAll adds the groups, outside the loop, and says whether it finished.
func (c *Coordinator) reportAll(ctx context.Context, all *Reports) bool {
	groups := 0
	c.look(func(s *group.State) { groups = s.Groups() })
	all.Groups = make([]ShortEntry, 0, min(groups, turnGroups)) // the loop should not have to make room
	known, last := 0, ""                                        // the groups, and the last one to report if there are too many
	done := c.eachGroup(ctx, func(s *group.State, id string) {
		sum, exists := s.Summary(id)
		if !exists {
			if c.homeOf(id) == group.Here {
				return
			}
			sum = group.Summary{Group: id, State: UnknownState, Members: -1, Offsets: -1}
		}
		if known++; last != "" && id > last {
			return
		}
		entry := ShortEntry{Summary: sum, Home: c.homeOf(id).String(), Reason: c.reasonOf(id)}
		if of := c.rebalances[id]; len(of) > 0 {
			entry.LastRebalance = of[len(of)-1].Ended
		}
		all.Groups = append(all.Groups, entry)
	}, func() {
		if len(all.Groups) >= 2*maxReports {
			last = all.cut()
		}
		all.Groups = slices.Grow(all.Groups, min(groups, turnGroups))
	})
	if !done {
		return false
	}
	all.cut()
	recent, homes := c.refusals.recent(time.Now()), map[string]string{}
	c.look(func(*group.State) {
		for id := range recent {
			homes[id] = c.homeOf(id).String()
		}
	})
	known += all.addRefused(recent, homes)
	all.More, all.Upstream = known-len(all.Groups), c.OffsetsUpstream()
	figures := c.metrics.Groups()
	for i := range all.Groups {
		all.Groups[i].addLag(figuresOf(figures, all.Groups[i].Group))
	}
	explainRebalances(all.Rebalances)
	return true
}

// addRefused adds the refused clients to their groups. It also adds the groups that there are not, as all their clients are refused,
// and gives the number of these.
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
		return 0 // the others may be groups that are left out
	}
	for id, f := range recent {
		r.Groups = append(r.Groups, ShortEntry{Summary: group.Summary{Group: id, State: NoState}, Home: cmp.Or(homes[id], group.Here.String()), Refused: &f})
	}
	r.cut()
	return len(recent)
}

// cut keeps the first groups by name, and gives the last of them.
func (r *Reports) cut() (last string) {
	slices.SortFunc(r.Groups, func(a, b ShortEntry) int { return strings.Compare(a.Group, b.Group) })
	r.Groups = slices.CompactFunc(r.Groups, func(a, b ShortEntry) bool { return a.Group == b.Group }) // recreated meanwhile
	if r.Groups = r.Groups[:min(len(r.Groups), maxReports)]; len(r.Groups) == 0 {
		return ""
	}
	return r.Groups[len(r.Groups)-1].Group
}

// OffsetsUpstream describes the state of the groups' offsets at the upstream.
func (c *Coordinator) OffsetsUpstream() string { return c.there.Summary() }

// figuresOf finds the last figures of a group, nil if there are none.
func figuresOf(all *tracing.Groups, id string) *tracing.Group {
	if all == nil {
		return nil
	}
	i, found := slices.BinarySearchFunc(all.Groups, id, func(g tracing.Group, id string) int { return strings.Compare(g.Name, id) })
	if !found {
		return nil
	}
	return &all.Groups[i]
}

func (e *ShortEntry) addLag(g *tracing.Group) {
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
