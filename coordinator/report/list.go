package report

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag/diagnosis"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// List is a summary of all groups.
type List struct {
	ActiveSince time.Time      `json:"active_since"`
	Groups      []GroupSummary `json:"groups"`    // sorted by name
	More        int            `json:"more"`      // number of groups omitted
	Elsewhere   bool           `json:"elsewhere"` // the upstream cluster may have other groups

	// Measuring is set while a group with a backlog has no status, because the active sidecar has just changed.
	Measuring bool `json:"measuring,omitempty"`

	Rebalances []group.Rebalance `json:"rebalances"`       // recent ones across all groups, newest last
	Upstream   string            `json:"upstream_offsets"` // summary of the mirror's state
	Refusals   []Refusal         `json:"refusals"`         // recent ones, newest last; includes nonexistent groups

	// Observation is set if the groups were watched at a broker. They are then sorted worst first.
	Observation *Observation `json:"observation,omitempty"`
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
	Refused       *Refusal  `json:"refused,omitempty"`    // the last refusal, if it needs attention
	Unmirrored    string    `json:"unmirrored,omitempty"` // why its offsets do not reach the upstream cluster

	Activity *tracing.GroupActivity `json:"activity,omitempty"`

	SidecarCluster string `json:"sidecar_cluster,omitempty"` // as in a Report

	pauses group.Pauses
}

// troubles lists the results of Trouble, worst last. The dashboard has the same list.
var troubles = [...]string{
	"", "idle", "moving", "paused", "unmirrored", "behind", "uncommitted", "unread", "stalled", "refused", "crashing",
}

// NotKnown is how the commands and the dashboard show an empty status.
const NotKnown = "not known yet"

// Trouble returns the status to show to people: the group's own, or "refused", "crashing" or "unmirrored".
func (e *GroupSummary) Trouble() string {
	switch {
	case e.Refused != nil:
		return "refused"
	case isCrashing(e.Activity):
		return "crashing"
	case e.Unmirrored != "" && diagnosis.StatusOf(e.Status) < diagnosis.StatusBehind:
		return "unmirrored"
	}
	return e.Status
}

// Severity ranks the group for sorting. Higher is worse.
func (e *GroupSummary) Severity() int { return max(0, slices.Index(troubles[:], e.Trouble())) }

// WorstFirst orders groups by severity. Those with a backlog but no other trouble come before the healthy ones, the
// largest backlog first. The dashboard has the same order.
func WorstFirst(a, b *GroupSummary) int {
	healthy := slices.Index(troubles[:], diagnosis.StatusMoving.String())
	severityA, severityB := a.Severity(), b.Severity()
	bySeverity := cmp.Compare(severityB, severityA)
	if severityA > healthy || severityB > healthy {
		return bySeverity
	}
	return cmp.Or(cmp.Compare(b.backlog(), a.backlog()), bySeverity)
}

// backlog returns the group's lag if it is far behind, and otherwise 0.
func (e *GroupSummary) backlog() int64 {
	isMeasured := e.Activity != nil && e.Activity.Backlog
	hasBacklog := isMeasured || isUnjudgedBacklog(e.Status, e.Behind)
	if !hasBacklog || e.Lag == nil {
		return 0
	}
	return *e.Lag
}

// Loop is the view of the coordinator's event loop that a List needs.
type Loop interface {
	// ReadState runs f on the event loop. It reports false if the loop has stopped.
	ReadState(f func(*group.State)) bool
	// EachGroup calls visit on the event loop for every group, a few groups per turn, and afterTurn on the caller's
	// goroutine after each turn. It reports false if it could not finish.
	EachGroup(ctx context.Context, visit func(s *group.State, id string), afterTurn func()) bool
	// Owner returns a group's owner. It may only be called on the event loop.
	Owner(id string) ownership.Phase
	OwnerReason(id string) string
	Conflict(id string) ownership.Conflict
	Topics() group.Topics
}

// turnCapacity is the number of entries allocated before each turn, so that the event loop does not have to grow the
// list. It matches the number of groups that the coordinator visits in one turn.
const turnCapacity = 4000

// Fill adds the groups to the list and reports whether it finished. It must not run on the event loop.
func (all *List) Fill(ctx context.Context, loop Loop, rebalances *RebalanceHistory, refusals *RefusalHistory,
	metrics *tracing.Metrics) bool {
	groups := 0
	loop.ReadState(func(s *group.State) { groups = s.Size().Groups })
	all.Groups = make([]GroupSummary, 0, min(groups, turnCapacity)) // allocate off the loop
	// known counts the groups. last is the last name to keep if there are too many.
	known, last := 0, ""
	done := loop.EachGroup(ctx, func(s *group.State, id string) {
		sum, exists := s.Summary(id)
		if !exists {
			if loop.Owner(id) == ownership.Local {
				return
			}
			sum = group.Summary{Group: id, State: UnknownState, Members: -1, Offsets: -1}
		}
		known++
		if last != "" && id > last {
			return
		}
		entry := GroupSummary{Summary: sum, Home: loop.Owner(id).String(), Reason: loop.OwnerReason(id)}
		entry.Unmirrored = whyUnmirrored(loop.Conflict(id))
		if s.Lookup(group.ControlRecord, id) != nil {
			overview, _ := s.Overview(id, loop.Topics())
			entry.pauses = overview.Pauses
		}
		if exists {
			entry.LastRebalance = lastRebalanceAt(s, &sum, rebalances.byGroup[id], all.ActiveSince)
		}
		all.Groups = append(all.Groups, entry)
	}, func() {
		if len(all.Groups) >= 2*lag.MaxReportedGroups {
			last = all.truncate()
		}
		all.Groups = slices.Grow(all.Groups, min(groups, turnCapacity))
	})
	if !done {
		return false
	}
	all.truncate()
	recent, owners := refusals.recent(time.Now()), map[string]string{}
	loop.ReadState(func(*group.State) {
		for id := range recent {
			owners[id] = loop.Owner(id).String()
		}
	})
	known += all.addRefused(recent, owners)
	all.More = known - len(all.Groups)
	all.addScan(metrics.Groups(), time.Now())
	explainRebalances(all.Rebalances)
	return true
}

// addScan adds the results of the last scan, which may be nil.
func (all *List) addScan(scanned *tracing.Groups, now time.Time) {
	for i := range all.Groups {
		summary := &all.Groups[i]
		summary.addLag(findGroupMetrics(scanned, summary.Group))
		if isMeasuredAgain(summary.Status, summary.Behind, now.Sub(all.ActiveSince)) {
			all.Measuring = true
		}
	}
}

// lastRebalanceAt returns when a group's last rebalance ended, or the zero time if that is unknown.
func lastRebalanceAt(s *group.State, g *group.Summary, history []group.Rebalance, activeSince time.Time) time.Time {
	if b := lastRebalance(history, s.GenerationOf(g.Group, ""), activeSince); b != nil {
		return b.Ended
	}
	// If no rebalance is in progress, the last change of state has ended one.
	wasEmptied := g.State == "Empty" && g.Type != ""
	settled := g.State == "Stable" || wasEmptied
	if at := s.Info(g.Group).ChangedAt; settled && at > 0 {
		return time.UnixMilli(at)
	}
	return time.Time{}
}

func whyUnmirrored(c ownership.Conflict) string {
	switch {
	case c.NoLogin:
		return "the sidecar has no upstream login"
	case c.Denied:
		return "the sidecar lacks the Read ACL on the group"
	}
	return c.Trouble
}

// addRefused attaches recent refusals to their groups. It adds entries for groups that do not exist because all of
// their clients were rejected, and returns how many it added.
func (all *List) addRefused(recent map[string]Refusal, owners map[string]string) (added int) {
	full := len(all.Groups) == lag.MaxReportedGroups
	for i := range all.Groups {
		if f, refused := recent[all.Groups[i].Group]; refused {
			last := all.Groups[i].Refused
			if (last == nil || last.At.Before(f.At)) && !f.predatesSwitchToStreams(all.Groups[i].Reason) {
				all.Groups[i].Refused = &f
			}
			delete(recent, f.Group)
		}
	}
	if full {
		return 0 // the rest may belong to omitted groups
	}
	for id, f := range recent {
		all.Groups = append(all.Groups, GroupSummary{Summary: group.Summary{Group: id, State: DeadState},
			Home: cmp.Or(owners[id], ownership.Local.String()), Refused: &f})
	}
	all.truncate()
	return len(recent)
}

// truncate keeps the first lag.MaxReportedGroups groups by name and returns the last name kept.
func (all *List) truncate() (last string) {
	slices.SortFunc(all.Groups, func(a, b GroupSummary) int { return strings.Compare(a.Group, b.Group) })
	// A group recreated during the scan appears twice.
	all.Groups = slices.CompactFunc(all.Groups, func(a, b GroupSummary) bool { return a.Group == b.Group })
	all.Groups = all.Groups[:min(len(all.Groups), lag.MaxReportedGroups)]
	if len(all.Groups) == 0 {
		return ""
	}
	return all.Groups[len(all.Groups)-1].Group
}

// addLag adds the group's lag and status from the last scan, which is nil if that did not include the group.
func (e *GroupSummary) addLag(scanned *tracing.Group) {
	if scanned == nil {
		scanned = &tracing.Group{}
	}

	total, isKnown := scanned.Lag()
	if isKnown {
		behind := 0.0
		for i := range scanned.Topics {
			behind = max(behind, scanned.Topics[i].SecondsMax)
		}
		e.Lag = &total
		e.Behind = &behind
	}
	e.Activity = scanned.Activity

	status := diagnosis.ReviseGroup(diagnosis.StatusOf(scanned.Status), diagnosis.GroupNews{
		Pause:      extentOf(e.pauses),
		IsCaughtUp: isKnown && total == 0,
		Members:    membersOf(e.State, e.Type, e.Activity),
	})
	e.Status = status.String()
	if status == diagnosis.StatusPaused {
		e.StatusSince = e.pauses[0].Since
	} else if status > diagnosis.StatusPaused {
		e.StatusSince = scanned.StatusSince
	}
}

// extentOf returns how much of a group is paused, as far as its newest pause or resume shows that.
func extentOf(pauses group.Pauses) diagnosis.Pause {
	if len(pauses) == 0 {
		return diagnosis.NotPaused
	}

	newest := pauses[len(pauses)-1]
	switch {
	case newest.Resumed:
		return diagnosis.MayBePaused
	case newest.Topic == "":
		return diagnosis.FullyPaused
	}
	return diagnosis.PartlyPaused
}
