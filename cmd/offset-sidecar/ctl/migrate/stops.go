package migrate

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
)

// reportsTimeout limits the time for the reports on all groups, which a migration can do without.
const reportsTimeout = 2 * time.Second

// rebalanceWait limits how long an adoption waits for rebalances, which a hung member prolongs by minutes.
const rebalanceWait = 10 * time.Second

// awaitRebalances waits until no group is rebalancing upstream. Kafka then hides a classic group's topics, so the sidecars
// could not give its empty partitions an offset.
func (m *migration) awaitRebalances(ctx context.Context) {
	deadline := time.Now().Add(rebalanceWait)
	for _, id := range m.groups {
		for m.isRebalancingUpstream(ctx, id) {
			if time.Now().After(deadline) || !sleep.For(ctx, 200*time.Millisecond) {
				m.warn(id, "it keeps rebalancing, so where it has no offset, a consumer with auto.offset.reset=latest "+
					"skips the records that arrive during the migration")
				break
			}
		}
	}
}

func (m *migration) isRebalancingUpstream(ctx context.Context, id string) bool {
	ctx, cancel := context.WithTimeout(ctx, reportsTimeout)
	defer cancel()
	r := m.client.OptionalReport(ctx, id)
	return r.Home == ownership.Upstream.String() && strings.HasSuffix(r.State, "Rebalance")
}

// printWhoStops prints which members stop for the migration, and which would hold it up.
func (m *migration) printWhoStops(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, reportsTimeout)
	defer cancel()
	for _, id := range m.groups {
		if m.owners[id].Home == m.to {
			continue
		}
		r := m.client.OptionalReport(ctx, id)
		for _, line := range whoStops(r) {
			m.notify(id, line)
		}

		// After a real migration, the sidecars name these partitions themselves.
		if unstarted := unstartedPartitions(r); unstarted != "" && !m.c.Bool("execute") {
			m.warn(id, "unless the sidecars have seen where its consumers began, "+ownership.UnstartedWarning(unstarted))
		}
	}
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

// unstartedPartitions lists the partitions that have records, but in which a group with members has no offset.
func unstartedPartitions(r *report.Report) string {
	var names []string
	for _, o := range r.Offsets {
		hasRecords := o.Start != nil && o.End != nil && *o.End > *o.Start
		if o.Offset < 0 && hasRecords && len(r.Members) > 0 {
			names = append(names, phrase.Partition(o.Topic, o.Partition))
		}
	}
	return phrase.ShortList(names, " and ")
}
