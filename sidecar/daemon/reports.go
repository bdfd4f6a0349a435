package daemon

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/liveness"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/listoffsets"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// maxOwnerLookups limits the groups whose migration state one listing requests. Groups beyond it are listed without
// that state.
const maxOwnerLookups = 1000

// endOffsetsTimeout limits each of the two attempts to list end offsets. An admin request times out after 5 s.
const endOffsetsTimeout = 1500 * time.Millisecond

// listGroupsTimeout limits the check for groups that were deleted upstream.
const listGroupsTimeout = time.Second

// noCoordinatorError returns the error for a missing or unresponsive coordinator, with the cluster summary as
// explanation.
func (s *Sidecar) noCoordinatorError() error {
	return fmt.Errorf("no coordinator is responding; cluster status: %s", s.Members().Summary)
}

// groupReports returns the active sidecar's summary of every group.
func (s *Sidecar) groupReports(ctx context.Context) (*report.List, error) {
	all := &report.List{}
	if err := s.fetchReport(ctx, api.ReportConfig, "", all); err != nil {
		return nil, err
	}
	if !s.coordinator().Status().Active {
		// Refusals are also recorded by a producer's own sidecar, and by a formerly active one.
		s.coordinator().AddRefused(all)
	}
	if all.Elsewhere {
		s.addMigrationStates(ctx, all, s.addUpstreamGroups(ctx, all))
	}
	all.AddPods(podNamer(s.node().Members()))
	return all, nil
}

// findGroup returns the position of a group in the sorted list, and whether it is there.
func findGroup(all *report.List, id string) (int, bool) {
	return slices.BinarySearchFunc(all.Groups, id, func(g report.GroupSummary, id string) int {
		return strings.Compare(g.Group, id)
	})
}

// addUpstreamGroups adds or updates the groups that the upstream cluster owns, for which the sidecars have no state or
// only stale state. It returns the added groups that could be migrating. On error it changes nothing.
func (s *Sidecar) addUpstreamGroups(ctx context.Context, all *report.List) (added []string) {
	list := kmsg.NewPtrListGroupsRequest()
	list.Version = 4
	response, err := s.proxy.Ask(ctx, list)
	if err != nil {
		return nil
	}
	added = mergeListedGroups(all, response.(*kmsg.ListGroupsResponse).Groups)
	s.dropDeletedGroups(ctx, all)
	return added
}

// mergeListedGroups merges the coordinator's list of local and upstream groups into all. It returns the added groups
// that could be migrating.
func mergeListedGroups(all *report.List, listed []kmsg.ListGroupsResponseGroup) (added []string) {
	reasonByType := map[string]string{"share": report.ReasonShare, "streams": report.ReasonStreams}
	omitted := 0
	for _, g := range listed {
		entry := report.GroupSummary{
			Summary: group.Summary{Group: g.Group, State: g.GroupState, Type: g.ProtocolType, Members: -1, Offsets: -1},
			Home:    ownership.Upstream.String(),
			Reason:  cmp.Or(reasonByType[g.ProtocolType], report.ReasonPassthrough),
		}
		switch at, known := findGroup(all, g.Group); {
		case known:
			local := &all.Groups[at]
			ownedUpstream := local.Home == ownership.Upstream.String()
			isMigrating := !ownedUpstream && local.Home != ownership.Local.String()
			differsInMigration := isMigrating && local.State != g.GroupState
			if ownedUpstream || differsInMigration {
				local.Summary = entry.Summary
				local.LastRebalance = time.Time{}
			}
		case strings.HasPrefix(g.Group, settings.InternalGroupPrefix):
		case all.More > 0 && at == len(all.Groups): // it may be a local group that was omitted
			omitted++
		default:
			all.Groups = slices.Insert(all.Groups, at, entry)
			if entry.Reason == report.ReasonPassthrough {
				added = append(added, g.Group)
			}
		}
	}
	all.More = max(all.More, omitted)
	return added
}

// dropDeletedGroups removes the upstream groups that no longer exist. The coordinator has not listed them, but it also
// omits those of a broker that did not respond.
func (s *Sidecar) dropDeletedGroups(ctx context.Context, all *report.List) {
	isUnlisted := func(g report.GroupSummary) bool { return g.State == report.UnknownState }
	if !slices.ContainsFunc(all.Groups, isUnlisted) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, listGroupsTimeout)
	defer cancel()
	response, err := s.upstream.Request(ctx, kmsg.NewPtrListGroupsRequest())
	if err != nil || response.(*kmsg.ListGroupsResponse).ErrorCode != 0 {
		return
	}
	exists := map[string]bool{}
	for _, g := range response.(*kmsg.ListGroupsResponse).Groups {
		exists[g.Group] = true
	}
	all.Groups = slices.DeleteFunc(all.Groups, func(g report.GroupSummary) bool { return isUnlisted(g) && !exists[g.Group] })
}

// addMigrationStates sets the owner or migration state of the named groups. On error it changes nothing.
func (s *Sidecar) addMigrationStates(ctx context.Context, all *report.List, ids []string) {
	if len(ids) == 0 {
		return
	}
	ids = ids[:min(len(ids), maxOwnerLookups)]
	response, err := s.proxy.Ask(ctx, command.HomesRequest(ownership.Local.String(), ids, true))
	if err != nil {
		return
	}
	for _, r := range response.(*kmsg.IncrementalAlterConfigsResponse).Resources {
		if at, known := findGroup(all, r.ResourceName); known && r.ErrorCode == 0 && r.ErrorMessage != nil {
			all.Groups[at].Home = command.ParseOwnership(r.ErrorMessage).Home
		}
	}
}

// groupReport returns the detailed report on one group.
func (s *Sidecar) groupReport(ctx context.Context, id string) (*report.Report, error) {
	r := &report.Report{}
	config := api.ReportConfig
	if id == "" {
		config = api.OneReportConfig
	}
	if err := s.fetchReport(ctx, config, id, r); err != nil {
		return nil, err
	}
	if !s.coordinator().Status().Active {
		// Refusals are also recorded by a producer's own sidecar, and by a formerly active one.
		r.AddRefusals(s.coordinator().Refusals(id))
	}

	hasRefusals := r.Denied || r.Refused != "" || len(r.Refusals) > 0
	hasProblem := hasRefusals || r.Occupied || r.Deleting || r.Trouble != ""
	if !r.Known && !hasProblem && r.Home == ownership.Local.String() {
		return nil, s.unknownGroupError(ctx, id, r.ActiveSince)
	}

	r.AddUncommittedPartitions()
	timedOut := s.addLogOffsets(ctx, r)
	r.Sidecars = s.Members().Summary
	r.Outage = upstreamNote(s.upstream.Err())
	if r.Outage == nil && timedOut {
		r.Outage = []string{"The upstream cluster did not return the end offsets of some partitions in time.",
			"Their lag is unknown, and the group may receive no records from them."}
	}
	r.AddPods(podNamer(s.node().Members()))
	r.Address = s.address()
	r.Explain()
	return r, nil
}

// consumerProbe returns the probe behind /livez?consumers.
func (s *Sidecar) consumerProbe() *liveness.Probe {
	return &liveness.Probe{
		MinStall: s.config.Admin.LivenessStall, Members: s.proxy.Members, Logger: s.logger,
		Upstream: s.topicUpstream, LastOutage: s.upstream.LastOutage, ThrottledUntil: s.proxy.ThrottledUntil,
		Report: func(ctx context.Context, id string) (*report.Report, error) {
			r := &report.Report{}
			return r, s.fetchReport(ctx, api.OneReportConfig, id, r)
		},
	}
}

// unknownGroupError explains why the sidecars, active since activeSince, have nothing to report on a group.
func (s *Sidecar) unknownGroupError(ctx context.Context, id string, activeSince time.Time) error {
	check := s.address().Migration("adopt").With("--check").ForGroups(id).Inline()
	unused := fmt.Sprintf("the sidecars have no record of group %q", id)
	if state := s.coordinator().DescribeUpstreamGroup(ctx, id); state != "" {
		return noGroupDataError(fmt.Sprintf("%s; in the upstream cluster it is %s. "+
			"Run %s to see whether it can be migrated", unused, state, check))
	}
	if note := upstreamNote(s.upstream.Err()); note != nil {
		return noGroupDataError(unused + ". " + strings.Join(note, " "))
	}
	if suggestion := phrase.DidYouMean(id, s.groupNames(ctx)); suggestion != "" {
		return fmt.Errorf("%w: %q%s", admin.ErrNoGroup, id, suggestion)
	}
	return fmt.Errorf("%w: %q. Run %s to list the groups, or %s to look for it in the upstream cluster. "+
		"Check the topic name too: some consumers join only once their topic exists. "+
		"Requests rejected before this coordinator became active (%s) may be in another sidecar's log",
		admin.ErrNoGroup, id, s.address().List().Inline(), check, admin.FormatTime(activeSince))
}

// upstreamNote returns sentences that say how the upstream error err affects groups, or nil if err is nil.
func upstreamNote(err error) []string {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, upstream.ErrLoginRequired): // clients with their own login still get records
		return []string{"The upstream cluster requires a login and the sidecar has none, " +
			"so it refuses every group that it would have to import: set --upstream-config."}
	case errors.Is(err, upstream.ErrLoginRejected):
		return []string{fmt.Sprintf("The sidecar cannot log in: %v; %s.", err, upstream.Hint(err))}
	}
	return []string{
		fmt.Sprintf("The upstream cluster is not responding, so the group receives no records (%v).", err),
		"Run 'offset-sidecar doctor' for details.",
	}
}

// noGroupDataError means that the group exists but the sidecars lack the requested data. It matches admin.ErrNoGroup.
type noGroupDataError string

func (e noGroupDataError) Error() string        { return string(e) }
func (e noGroupDataError) Is(target error) bool { return target == admin.ErrNoGroup }

// groupNames returns the names of all groups, or nil on error.
func (s *Sidecar) groupNames(ctx context.Context) (names []string) {
	response, err := s.proxy.Ask(ctx, kmsg.NewPtrListGroupsRequest())
	if err != nil {
		return nil
	}
	for _, g := range response.(*kmsg.ListGroupsResponse).Groups {
		names = append(names, g.Group)
	}
	return names
}

// fetchReport requests a JSON report on group id, or on all groups if id is empty, from the active coordinator. The
// report travels as the value of the group configuration named config.
func (s *Sidecar) fetchReport(ctx context.Context, config, id string, into any) error {
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Version = 4 // flexible version: strings are not limited to 32 KiB
	req.Resources = []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kadm.ConfigResourceGroupConfig, ResourceName: id, ConfigNames: []string{config}},
	}
	response, err := s.proxy.Ask(ctx, req)
	if err != nil {
		return s.noCoordinatorError()
	}
	resources := response.(*kmsg.DescribeConfigsResponse).Resources
	if len(resources) != 1 || len(resources[0].Configs) != 1 || resources[0].Configs[0].Value == nil {
		return s.noCoordinatorError()
	}
	return json.Unmarshal([]byte(*resources[0].Configs[0].Value), into)
}

// addLogOffsets adds the log offsets and the lag of each partition for which the upstream cluster responds.
// It reports whether some are missing because the request timed out.
func (s *Sidecar) addLogOffsets(ctx context.Context, r *report.Report) (timedOut bool) {
	ends, timedOut := s.listOffsets(ctx, r.Offsets, listoffsets.Latest)
	ctx, cancel := context.WithTimeout(ctx, time.Second) // without the starts, the last scan's NothingUntil applies
	defer cancel()
	starts, _ := s.listOffsets(ctx, r.Offsets, listoffsets.Earliest)

	for i := range r.Offsets {
		o := &r.Offsets[i]
		at := lag.TopicPartition{Topic: o.Topic, Partition: o.Partition}
		if start, known := starts[at]; known {
			o.SetStart(start)
		}
		if end, known := ends[at]; known {
			o.End = &end
			// A share group has no such lag, because it has already consumed some of the records after its offset.
			if o.Offset >= 0 && r.Reason != report.ReasonShare {
				o.Lag = new(lag.Unread(o.Offset, max(starts[at], o.NothingUntil), end))
				o.Behind = reconcileTimeLag(o.Behind, *o.Lag)
			}
		}
	}
	return timedOut
}

// listOffsets returns the log offsets that could be listed, and reports whether the others timed out.
func (s *Sidecar) listOffsets(
	ctx context.Context, offsets []group.OffsetDescription, timestamp int64,
) (found map[lag.TopicPartition]int64, timedOut bool) {
	wanted, found := map[lag.TopicPartition]int64{}, map[lag.TopicPartition]int64{}
	for _, o := range offsets {
		wanted[lag.TopicPartition{Topic: o.Topic, Partition: o.Partition}] = timestamp
	}
	// A hanging broker may have been asked first and blocked the other responses.
	for try := 0; try < 2 && len(found) < len(wanted); try++ {
		ctx, cancel := context.WithTimeout(ctx, endOffsetsTimeout)
		listed, _ := lag.ListOffsets(ctx, s.topicUpstream, wanted, 0) // keep partial results
		maps.Copy(found, listed)
		timedOut = ctx.Err() != nil && len(found) < len(wanted)
		cancel()
	}
	return found, timedOut
}

// reconcileTimeLag makes the time lag from the last periodic measurement consistent with the current offset lag.
func reconcileTimeLag(behind *float64, lag int64) *float64 {
	switch none := 0.0; {
	case lag == 0:
		return &none
	case behind != nil && *behind == 0:
		return nil // the group was caught up then, so its time lag is unknown
	}
	return behind
}

// commitHistory returns a group's commit history from the active sidecar.
func (s *Sidecar) commitHistory(ctx context.Context, id string) (*lag.CommitHistory, error) {
	history := &lag.CommitHistory{}
	if err := s.fetchReport(ctx, api.HistoryConfig, id, history); err != nil {
		return nil, err
	}
	if len(history.Commits) == 0 {
		note := ""
		if history.Upstream {
			note = " No history is kept while the upstream cluster stores a group's offsets."
		}
		names := s.groupNames(ctx)
		if slices.Contains(names, id) {
			return nil, noGroupDataError(fmt.Sprintf("group %q has no commits in the sidecars.%s", id, note))
		}
		return nil, fmt.Errorf("%w with commits in the sidecars: %q%s%s",
			admin.ErrNoGroup, id, cmp.Or(phrase.DidYouMean(id, names), "."), note)
	}
	history.SuggestUndos(undoFlags(s.Addr(), addrOf(s.adminListener)))
	return history, nil
}
