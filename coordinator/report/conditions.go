package report

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/health"
)

// A scan, a list and a report each find a group's conditions, and pass them to health.StatusWith.

// ConditionsOf returns those conditions of a group that a scan cannot measure. refusals is from [RefusalHistory.Recent].
// It may only be called on the event loop.
func ConditionsOf(loop Loop, refusals map[string]Refusal, id string) health.Conditions {
	refusal, isRefused := refusals[id]
	return health.Conditions{
		Unmirrored: whyUnmirrored(loop.Conflict(id)) != "",
		Refused:    isRefused && !refusal.predatesSwitchToStreams(loop.OwnerReason(id)),
	}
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

// SetStatuses calls SetStatus for each group.
func (all *List) SetStatuses() {
	for i := range all.Groups {
		all.Groups[i].SetStatus()
	}
}

// SetStatus raises the group's status to what its other fields show.
func (e *GroupSummary) SetStatus() {
	before := health.StatusOf(e.Status)
	if before.IsProgress() {
		e.Progress = e.Status
	}

	status := health.StatusWith(before, health.Conditions{
		Unmirrored: e.Unmirrored != "", Refused: e.Refused != nil, Crashing: e.Activity.IsCrashing(),
	})
	e.Status = status.String()
	e.StatusSince = statusSince(status, health.StatusOf(e.Progress), e.StatusSince)
}

// SetStatus is like [GroupSummary.SetStatus].
func (r *Report) SetStatus() {
	if health.StatusOf(r.Status).IsProgress() {
		r.Progress = r.Status
	}

	refusal := lastSerious(r.Refusals, r.Now)
	status := health.StatusWith(health.StatusOf(r.Status), health.Conditions{
		Unmirrored: whyUnmirrored(r.Conflict) != "",
		Refused:    refusal != nil && !refusal.predatesSwitchToStreams(r.Reason),
		Crashing:   r.Activity.IsCrashing(),
	})

	r.Status = status.String()
	r.StatusSince = statusSince(status, health.StatusOf(r.Progress), r.StatusSince)
	switch status {
	case health.StatusUnmirrored:
		r.StatusWhy = whyUnmirrored(r.Conflict)
	case health.StatusRefused:
		r.StatusWhy = refusal.rejected()
	case health.StatusCrashing:
		r.StatusWhy = health.Statuses[status].Meaning
	}
}

// statusSince returns when a status began, if the start of the group's progress says that, and otherwise the zero time.
func statusSince(status, progress health.Status, progressSince time.Time) time.Time {
	isStalledByCrashes := status == health.StatusCrashing && progress == health.StatusStalled
	if status == progress || isStalledByCrashes {
		return progressSince
	}
	return time.Time{}
}
