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
	"github.com/offset-sidecar/offset-sidecar/health"
)

// List is a summary of all groups.
type List struct {
	// When the active sidecar took over; earlier rebalances and refusals are not included.
	ActiveSince time.Time      `json:"active_since"`
	Groups      []GroupSummary `json:"groups"`    // the groups, sorted by name
	More        int            `json:"more"`      // number of groups omitted
	Elsewhere   bool           `json:"elsewhere"` // the upstream cluster may have other groups

	// Measuring is set while a group with a backlog has no status, because the active sidecar has just changed.
	Measuring bool `json:"measuring,omitempty"`

	Rebalances []group.Rebalance `json:"rebalances"`       // recent rebalances across all groups, newest last
	Upstream   string            `json:"upstream_offsets"` // summary of the mirror's state
	// Recently rejected requests, newest last; includes nonexistent groups.
	Refusals []Refusal `json:"refusals"`

	// Observation is set if the groups were watched at a broker. They are then sorted worst first.
	Observation *Observation `json:"observation,omitempty"`
}

// GroupSummary is the summary of one group.
type GroupSummary struct {
	group.Summary
	// The group's owner: here (the sidecars) or upstream; or the step of its migration.
	Home          string    `json:"home"`
	Reason        string    `json:"home_reason,omitempty"`   // why the upstream owns or owned it, such as "handover"
	LastRebalance time.Time `json:"last_rebalance,omitzero"` // when it last rebalanced
	Lag           *int64    `json:"lag"`                     // total across partitions, in records; null if unknown
	Behind        *float64  `json:"behind_seconds"`          // the largest lag of any partition, in seconds
	Status        string    `json:"status"`                  // the group's status; empty if not known yet
	Progress      string    `json:"progress"`                // the status of its worst partition
	// When a status of partitions began that is worse than moving.
	StatusSince time.Time `json:"status_since,omitzero"`
	Refused     *Refusal  `json:"refused,omitempty"`    // the last refusal, if it needs attention
	Unmirrored  string    `json:"unmirrored,omitempty"` // why its offsets do not reach the upstream cluster

	Activity *health.Activity `json:"activity,omitempty"` // the group's lag and speed over time

	// At a broker, the sidecar cluster that has claimed the group.
	SidecarCluster string `json:"sidecar_cluster,omitempty"`

	// The pauses in force, each with its user and reason.
	Paused group.PauseEntries `json:"pauses,omitempty"`
	// Its rate limit, with its user and reason.
	Limit *group.Limit `json:"limit,omitempty"`
	// Set if a later version has stored its pauses, seeks and limit, so that some of them may not be in force.
	UnreadableControl bool `json:"unreadable_control,omitempty"`

	pauses     group.Pauses
	isReleased bool
}

// NotKnown is how the commands and the dashboard show an empty status.
const NotKnown = "not known yet"

// WorstFirst orders groups by status. Those with a backlog but no other trouble come before the healthy ones, the
// largest backlog first. The dashboard has the same order.
func WorstFirst(a, b *GroupSummary) int {
	statusA, statusB := health.StatusOf(a.Status), health.StatusOf(b.Status)
	byStatus := cmp.Compare(statusB, statusA)
	if max(statusA, statusB) > health.StatusMoving {
		return byStatus
	}
	return cmp.Or(cmp.Compare(b.backlog(), a.backlog()), byStatus)
}

// backlog returns the group's lag if it is far behind, or may be, and otherwise 0.
func (e *GroupSummary) backlog() int64 {
	isMeasured := e.Activity != nil && e.Activity.Backlog

	// A watch at a broker does not search for the age of a backlog. There, a claimed group never has a status.
	isUndated := e.Status == "" && e.Behind == nil && e.SidecarCluster == ""

	hasBacklog := isMeasured || isUndated || isUnjudgedBacklog(e.Status, e.Behind)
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
	MayRunUpstream(id string) bool
	Conflict(id string) ownership.Conflict
	Topics() group.Topics
}

// turnCapacity is the number of entries allocated before each turn, so that the event loop does not have to grow the
// list. It matches the number of groups that the coordinator visits in one turn.
const turnCapacity = 4000

// Fill adds the groups to the list and reports whether it finished. It must not run on the event loop.
func (all *List) Fill(ctx context.Context, loop Loop, rebalances *RebalanceHistory, refusals *RefusalHistory,
	scanned *health.Groups) bool {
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
		entry.isReleased = loop.MayRunUpstream(id)
		entry.Unmirrored = whyUnmirrored(loop.Conflict(id))
		if s.Lookup(group.ControlRecord, id) != nil {
			overview, _ := s.Overview(id, loop.Topics())
			entry.pauses = overview.Pauses
			entry.Paused = overview.PauseEntries
			entry.Limit = overview.Limit
			entry.UnreadableControl = s.HasUnreadableControl(id)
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
	recent, owners := refusals.Recent(time.Now()), map[string]string{}
	loop.ReadState(func(*group.State) {
		for id := range recent {
			owners[id] = loop.Owner(id).String()
		}
	})
	known += all.addRefused(recent, owners)
	all.More = known - len(all.Groups)
	all.addScan(scanned, time.Now())
	explainRebalances(all.Rebalances)
	return true
}

// Released returns the listed groups that may run upstream without the sidecars' knowledge.
func (all *List) Released() (ids []string) {
	for i := range all.Groups {
		if all.Groups[i].isReleased {
			ids = append(ids, all.Groups[i].Group)
		}
	}
	return ids
}

// addScan adds the results of the last scan, which may be nil.
func (all *List) addScan(scanned *health.Groups, now time.Time) {
	for i := range all.Groups {
		summary := &all.Groups[i]
		summary.addLag(scanned.Find(summary.Group))
		if isMeasuredAgain(summary.Status, summary.Behind, now.Sub(all.ActiveSince)) {
			all.Measuring = true
		}
		summary.SetStatus()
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

// addLag adds the group's lag and progress from the last scan, which is nil if that did not include the group.
func (e *GroupSummary) addLag(scanned *health.Group) {
	if scanned == nil {
		scanned = &health.Group{}
	}

	total, isKnown := scanned.Lag()
	if isKnown {
		e.Lag = &total
		e.Behind = new(scanned.SecondsBehind())
	}
	e.Activity = scanned.Activity

	status := diagnosis.ReviseGroup(scanned.Progress, diagnosis.GroupNews{
		Pause:      extentOf(e.pauses),
		IsCaughtUp: isKnown && total == 0,
		Members:    diagnosis.MembersOf(e.State, e.Type, e.Activity.IsCrashing()),
	})
	e.Status = status.String()
	if status == health.StatusPaused {
		e.StatusSince = e.pauses.Since()
	} else if status > health.StatusPaused {
		e.StatusSince = scanned.ProgressSince
	}
}

// extentOf returns how much of a group is paused, as far as its rules show that.
func extentOf(pauses group.Pauses) diagnosis.Pause {
	switch {
	case len(pauses) == 0:
		return diagnosis.NotPaused
	case slices.ContainsFunc(pauses, func(rule group.Pause) bool { return rule.Resumed }):
		return diagnosis.MayBePaused
	case pauses[0].Topic == "":
		return diagnosis.FullyPaused
	}
	return diagnosis.PartlyPaused
}
