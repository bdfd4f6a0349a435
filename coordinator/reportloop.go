package coordinator

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/panics"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// reportLoop adapts the Coordinator to the interfaces that package report needs.
type reportLoop struct{ c *Coordinator }

func (l reportLoop) ReadState(f func(*group.State)) bool { return l.c.readState(f) }
func (l reportLoop) Owner(id string) ownership.Phase     { return l.c.groupOwner(id) }
func (l reportLoop) OwnerReason(id string) string        { return l.c.ownerReason(id) }
func (l reportLoop) MayRunUpstream(id string) bool       { return l.c.ownership.MayRunUpstream(id) }
func (l reportLoop) Topics() group.Topics                { return l.c.topics }

func (l reportLoop) Conflict(id string) ownership.Conflict {
	return l.c.ownership.Conflict(time.Now(), id)
}

func (l reportLoop) EachGroup(ctx context.Context, visit func(s *group.State, id string), afterTurn func()) bool {
	return l.c.eachGroup(ctx, visit, afterTurn)
}

func (l reportLoop) RefreshTopics(ctx context.Context, names []string) error {
	return refreshTopics(ctx, l.c.topics, names, nil)
}

// serveReport responds to a report request. It skips the read barrier, because the client may be investigating why
// barriers fail.
func (c *Coordinator) serveReport(r *Request) {
	req := r.Body.(*kmsg.DescribeConfigsRequest)
	activeCtx := c.sessions.Context()
	term := c.activation.term
	var one *report.Report
	var mayRunUpstream bool
	var all *report.List
	var owner ownership.Owner
	events := c.state.Lookup(group.EventsRecord, req.Resources[0].ResourceName) // decoded off the loop
	var releases group.ReleasesSnapshot
	switch resource := &req.Resources[0]; {
	case resource.ConfigNames[0] == api.HistoryConfig: // read below
		owner = c.ownership.Owner(resource.ResourceName)
		releases = c.state.SnapshotReleases(resource.ResourceName)
	case resource.ResourceName == "" && resource.ConfigNames[0] == api.ReportConfig:
		all = c.newReportList()
	default:
		one = c.newReport(resource.ResourceName)
		mayRunUpstream = c.ownership.MayRunUpstream(resource.ResourceName)
	}
	go func() { // the rest is too slow for the event loop
		defer panics.Recover(c.failOnPanic(r))
		var value any
		var err error
		resource := &req.Resources[0]
		switch {
		case one != nil:
			ctx, cancel := context.WithTimeout(activeCtx, report.UpstreamTimeout)
			defer cancel()
			if mayRunUpstream {
				one = c.askAboutReleased(ctx, term, one)
			}
			one.Events = group.DecodeEvents(events)
			one.Complete(ctx, c.upstream, reportLoop{c}, c.lagResults.Latest())
			value = one
		case all != nil:
			if !c.fillReportList(activeCtx, term, all) { // the activation has ended
				r.Done(nil, ErrInactive)
				return
			}
			value = all
		default:
			var history *lag.CommitHistory
			history, err = lag.ReadCommitHistory(c.log, resource.ResourceName)
			history.AddEvents(group.DecodeEvents(events))
			history.Upstream = owner.Phase != ownership.Local || owner.Transactional()
			history.Transactional = owner.Transactional()
			history.AddReleases(releases.Decode())
			value = history
		}
		result := kmsg.DescribeConfigsResponseResource{ResourceType: resource.ResourceType,
			ResourceName: resource.ResourceName}
		text, jerr := json.Marshal(value)
		if value := string(text); err != nil || jerr != nil {
			c.logger.Error("cannot build group report", "group", resource.ResourceName, "err", errors.Join(err, jerr))
			result.ErrorCode = kerr.UnknownServerError.Code
		} else {
			result.Configs = []kmsg.DescribeConfigsResponseResourceConfig{{Name: resource.ConfigNames[0], Value: &value,
				ReadOnly: true}}
		}
		resp := req.ResponseKind().(*kmsg.DescribeConfigsResponse)
		resp.Resources = append(resp.Resources, result)
		r.Done(resp, nil)
	}()
}

// newReport collects the event loop's data on a group. The caller must then call Complete on the result, off the loop.
func (c *Coordinator) newReport(id string) *report.Report {
	r := &report.Report{Now: time.Now(), Home: c.groupOwner(id).String(), Reason: c.ownerReason(id),
		Refusals: c.Refusals(id), Awaits: c.ownership.Awaited(time.Now(), id),
		Mode: c.ownership.Mode(id).String(), Conflict: c.ownership.Conflict(time.Now(), id),
		ActiveSince: c.activation.startedAt, Rebalances: c.rebalances.Of(id), Released: c.ownership.IsReleased(id)}
	r.RelayedMembers, r.WasRelayedBefore = c.ownership.RelayedMembers(id)
	r.DiskFull = c.groupOwner(id) != ownership.Upstream && c.diskIsFull(r.Now)
	r.PendingPartitions = map[string][]int32{}
	for p := range c.ownership.PendingOffsets(r.Now, id) {
		r.PendingPartitions[p.Topic] = append(r.PendingPartitions[p.Topic], p.Index)
	}
	r.Description, r.Known = c.state.Describe(id, c.topics)
	r.Group = id
	return r
}

// askAboutReleased returns the report on a released group after Kafka has been asked about it. It must not run on the
// event loop.
func (c *Coordinator) askAboutReleased(ctx context.Context, term uint64, r *report.Report) *report.Report {
	hasChanged, err := c.mirror.AskAboutReleased(ctx, term, []string{r.Group})
	if err != nil {
		r.UpstreamError = err.Error()
	}
	if hasChanged {
		c.onLoop(func() {
			if c.activation != nil {
				r = c.newReport(r.Group)
			}
		})
	}
	return r
}

// ownerReason returns why the upstream cluster owns a group (see report.OwnerReason).
func (c *Coordinator) ownerReason(id string) string {
	return report.OwnerReason(c.ownership.Owner(id), ownership.StoredOwner(c.state, id))
}

// newReportList returns a list with everything but the groups.
func (c *Coordinator) newReportList() *report.List {
	return &report.List{ActiveSince: c.activation.startedAt, Elsewhere: c.ownership.MayHaveUpstreamGroups(),
		Groups: []report.GroupSummary{}, Rebalances: c.rebalances.Latest(), Refusals: c.refusals.Latest()}
}

// fillReportList adds the groups to all and reports whether it finished. It must not run on the event loop.
func (c *Coordinator) fillReportList(ctx context.Context, term uint64, all *report.List) bool {
	fill := func() bool {
		return all.Fill(ctx, reportLoop{c}, &c.rebalances, &c.refusals, c.lagResults.Latest().Groups)
	}
	if !fill() {
		return false
	}

	// After an error, the list shows the released groups as the sidecars last knew them.
	if hasChanged, _ := c.mirror.AskAboutReleased(ctx, term, all.Released()); hasChanged && !fill() {
		return false
	}
	all.Upstream = c.OffsetsUpstream()
	return true
}

// OffsetsUpstream returns a summary of the mirror's state.
func (c *Coordinator) OffsetsUpstream() string { return c.mirror.Summary() }

// DescribeUpstreamGroup returns a short description of the upstream group with this ID, or "" if there is none or the
// lookup fails.
func (c *Coordinator) DescribeUpstreamGroup(ctx context.Context, id string) string {
	if c.upstream == nil {
		return ""
	}
	return report.DescribeUpstreamGroup(ctx, c.upstream, id)
}

// Refusals returns the refusals that this sidecar has recorded for a group, newest last.
func (c *Coordinator) Refusals(id string) []report.Refusal { return c.refusals.Of(id) }

// AddRefused merges this sidecar's refusals into the active sidecar's list of groups.
func (c *Coordinator) AddRefused(all *report.List) { all.MergeRefusals(&c.refusals) }

// recordRebalance logs, counts and remembers a finished rebalance, whether or not its records get replicated.
func (c *Coordinator) recordRebalance(r group.Rebalance) {
	report.CheckPollTimeoutGuess(&r, c.lagResults.Latest().Groups)
	c.rebalances.Add(r)
	if r.Outcome != group.Emptied {
		c.metrics.Add(tracing.Rebalances, 1)
		c.metrics.Observe(tracing.RebalanceTime, r.Ended.Sub(r.Began))
	}
	message := map[group.Outcome]string{
		group.Assigned:    "group rebalanced",
		group.Emptied:     "group is now empty",
		group.Interrupted: "rebalance interrupted by another rebalance",
	}[r.Outcome]
	logger := c.traceRebalance(&r).Logger(c.logger)
	logger.Info(message, "group", r.Group, "generation", r.Generation, "members", r.Members,
		"why", r.Explain(), "took", r.Ended.Sub(r.Began).Round(time.Millisecond).String())
}

// recordRejection counts, remembers and logs a refusal.
func (c *Coordinator) recordRejection(r group.Rejection) {
	c.metrics.Refused(string(r.Reason))
	// Groups claimed upstream are logged elsewhere.
	if !c.refusals.Add(time.Now(), r) || r.Reason == group.RejectUpstreamMembers {
		return
	}
	fields := []any{
		"group", r.Group, "client", r.Client, "host", r.Host,
		"wanted", r.Asked, "err", r.Error, "why", r.Why,
	}
	if r.Hint != "" {
		fields = append(fields, "hint", r.Hint)
	}
	c.logger.Warn("client request rejected", fields...)
}

// reject fails a request and records the refusal. It is for errors that persist until an operator acts.
func (c *Coordinator) reject(r *Request, code int16, reason group.RejectReason, why, hint string) {
	rejection := group.NewRejection(r.Body, &r.Client, code, reason)
	rejection.Why = why
	rejection.Hint = hint
	c.recordRejection(rejection)
	c.fail(r, code)
}
