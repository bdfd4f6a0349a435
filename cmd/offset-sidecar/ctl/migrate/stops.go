package migrate

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// reportsTimeout limits the time for the reports on all groups, which a migration can do without.
const reportsTimeout = 2 * time.Second

// printWhoStops prints which members stop for the migration, and which would hold it up.
func (m *migration) printWhoStops(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, reportsTimeout)
	defer cancel()
	for _, id := range m.groups {
		if m.owners[id] == m.to {
			continue
		}
		for _, line := range whoStops(m.optionalReport(ctx, id)) {
			phrase.Fprintf(m.c.Stderr, "%s\n", line)
		}
	}
}

// optionalReport returns the sidecars' report on a group, or an empty one.
func (m *migration) optionalReport(ctx context.Context, id string) *report.Report {
	r := &report.Report{}
	resp, err := api.ViewRequest(api.GroupView, id).RequestWith(ctx, m.kafka.Raw)
	if err != nil || len(resp.Resources) != 1 || resp.Resources[0].ErrorMessage == nil {
		return r
	}

	var result api.ViewResult
	if json.Unmarshal([]byte(*resp.Resources[0].ErrorMessage), &result) == nil {
		_ = json.Unmarshal(result.Body, r)
	}
	return r
}

func whoStops(r *report.Report) (lines []string) {
	if len(r.Members) == 0 {
		return nil
	}
	lines = append(lines, fmt.Sprintf("All members of group %s stop until the slowest has given up its partitions.",
		phrase.Group(r.Group)))

	var names []string
	stalled := r.StalledMembers()
	for _, member := range r.Members {
		if slices.Contains(stalled, member.ID) {
			names = append(names, member.String())
		}
	}
	if len(names) > 0 {
		lines = append(lines, "warning: restart these stalled members, or the whole group may stop for minutes: "+
			phrase.ShortList(names, ", "))
	}
	return lines
}
