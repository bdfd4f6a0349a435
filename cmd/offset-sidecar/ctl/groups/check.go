package groups

import (
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/urfave/cli/v2"
)

// checkFlag returns --check for 'groups list' or 'groups explain'.
func checkFlag(whose string) []cli.Flag {
	var names []string
	for status := range health.Status(len(health.Statuses)) {
		if status.IsTrouble() {
			names = append(names, status.String())
		}
	}
	return remote.CheckFlag(whose + " status is one of " + strings.Join(names, ", ") +
		", or a later version has stored pauses that this one cannot read")
}

// assessList finds the groups of a list that are in trouble. hasAll means that none has failed to be read.
func assessList(all *report.List, hasAll bool) remote.Assessment {

	var troubles []string
	isComplete := hasAll && all.More == 0
	for _, g := range all.Groups {
		if g.UnreadableControl {
			troubles = append(troubles, describeUnreadableControl(g.Group))
		}
		switch status := health.StatusOf(g.Status); {
		case status.IsTrouble():
			troubles = append(troubles, describeTrouble(g.Group, status))
		case status == health.StatusUnknown:
			isComplete = false
		}
	}
	return remote.Assess(troubles, isComplete)
}

// assessGroup is like assessList for a report. That can also show a problem which the status does not reflect yet.
func assessGroup(r *report.Report) remote.Assessment {
	status := health.StatusOf(r.Status)

	var troubles []string
	switch {
	case status.IsTrouble():
		troubles = []string{describeTrouble(r.Group, status)}
	case r.StatusOutdated:
		troubles = []string{r.Verdict}
	}
	if r.UnreadableControl {
		troubles = append(troubles, describeUnreadableControl(r.Group))
	}
	return remote.Assess(troubles, status != health.StatusUnknown)
}

func describeTrouble(id string, status health.Status) string {
	return "group " + phrase.Group(id) + " " + health.Statuses[status].Singular
}

func describeUnreadableControl(id string) string {
	return "group " + phrase.Group(id) + " has pauses, seeks or a rate limit that only a later version can read"
}
