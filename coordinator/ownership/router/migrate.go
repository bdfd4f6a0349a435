package router

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// probeTimeout limits how long the router waits for the upstream cluster to describe a group.
const probeTimeout = 3 * time.Second

var errNoConsumerProtocol = &group.Problem{
	Cause: "its members use group.protocol=consumer, which the upstream cluster does not support",
	Hint:  "set group.protocol=classic on them",
}

// migrate starts migrations, or reports on them. A migration stops the group's members, so the upstream cluster must
// first show that it responds. The dry run of a handover only checks that it supports the group's protocol.
func (rt *Router) migrate(r *queue.Request, req *kmsg.IncrementalAlterConfigsRequest) {
	if isWarningQuery(req) {
		rt.reportWarnings(r, req)
		return
	}
	if rt.awaitRechecks(r, req) {
		return
	}
	probed, consumerProtocol := "", false
	for i := range req.Resources {
		id := req.Resources[i].ResourceName
		to, err := plan(time.Now(), rt.loop.Machine(), &req.Resources[i])
		if err == nil && rt.startsAdoption(id, to) && !req.ValidateOnly && probed == "" {
			probed = id
		}
		if err != nil || to != ownership.Returning || consumerProtocol {
			continue
		}
		uses := rt.state().Info(id).ConsumerProtocol
		if !req.ValidateOnly || uses && rt.phaseOf(id) == ownership.Local {
			probed, consumerProtocol = id, uses
		}
	}
	if probed == "" {
		rt.startMigrations(r, req, nil)
		return
	}
	var err error
	rt.sessions.RunAsync(r, func(ctx context.Context) { err = rt.probe(ctx, probed, consumerProtocol) },
		func() { rt.startMigrations(r, req, err) })
}

// isWarningQuery reports whether req sets only command.WarningQuery.
func isWarningQuery(req *kmsg.IncrementalAlterConfigsRequest) bool {
	return !slices.ContainsFunc(req.Resources, func(r kmsg.IncrementalAlterConfigsRequestResource) bool {
		return len(r.Configs) != 1 || r.Configs[0].Name != command.HomeConfig || r.Configs[0].Value == nil ||
			*r.Configs[0].Value != command.WarningQuery
	})
}

func (rt *Router) reportWarnings(r *queue.Request, req *kmsg.IncrementalAlterConfigsRequest) {
	resp := req.ResponseKind().(*kmsg.IncrementalAlterConfigsResponse)
	for _, resource := range req.Resources {
		resp.Resources = append(resp.Resources, kmsg.IncrementalAlterConfigsResponseResource{
			ResourceType: resource.ResourceType,
			ResourceName: resource.ResourceName,
			ErrorMessage: new(rt.loop.Machine().ConfigWarning(time.Now(), resource.ResourceName)),
		})
	}
	rt.respond(r, resp)
}

// awaitRechecks parks a migration request while the sidecars check whether a missing ACL has been granted. It reports
// false if the caller must serve the request now.
func (rt *Router) awaitRechecks(r *queue.Request, req *kmsg.IncrementalAlterConfigsRequest) bool {
	awaited, until := "", time.Time{}
	active := rt.updateFor(r, func(now time.Time, m *ownership.Machine) {
		for _, resource := range req.Resources {
			if d := m.AwaitRecheck(now, rt.requestFor(r, resource.ResourceName)); d.Verdict == ownership.Wait {
				awaited, until = resource.ResourceName, d.Until
			}
		}
	})
	if active && awaited != "" {
		rt.sessions.Park(r, awaited, until)
	}
	return !active || awaited != ""
}

func (rt *Router) startsAdoption(id string, to ownership.Phase) bool {
	return to == ownership.Adopting && rt.phaseOf(id) == ownership.Upstream
}

// probe returns an error if the upstream cluster does not respond, or lacks KIP-848 where that is needed.
func (rt *Router) probe(ctx context.Context, id string, consumerProtocol bool) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	_, err := lookup.DescribeClassic(ctx, rt.upstream, id, false)
	if err == nil && consumerProtocol {
		if err = rt.mirror.CheckConsumerProtocol(ctx, id); errors.Is(err, kerr.UnsupportedVersion) {
			return errNoConsumerProtocol
		}
	}
	switch {
	case err == nil, api.IsRejection(err):
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("no response within %v", probeTimeout)
	}
	return err
}

func (rt *Router) startMigrations(r *queue.Request, req *kmsg.IncrementalAlterConfigsRequest, probeErr error) {
	resp := req.ResponseKind().(*kmsg.IncrementalAlterConfigsResponse)
	active := rt.updateFor(r, func(now time.Time, m *ownership.Machine) {
		for i := range req.Resources {
			resource := &req.Resources[i]
			id := resource.ResourceName
			to, err := plan(now, m, resource)
			if err == nil && to == ownership.Returning {
				err = rt.checkHandover(id, probeErr)
			} else if err == nil && rt.startsAdoption(id, to) && probeErr != nil {
				err = fmt.Errorf("the upstream cluster is not responding, so the group stays there: %w", probeErr)
			}
			switch phase := m.Owner(id).Phase; {
			case err != nil:
			case !req.ValidateOnly:
				err = m.Migrate(now, id, to, r.Client.ID)
			case to != phase && (phase == ownership.Local || phase == ownership.Upstream):
				err = m.Failure(now, id) // the CLI is waiting for a migration that was cancelled
			}
			result := kmsg.IncrementalAlterConfigsResponseResource{
				ResourceType: resource.ResourceType,
				ResourceName: id,
				ErrorMessage: new(command.Ownership{
					Home: m.Owner(id).Phase.String(), WaitsFor: m.Awaited(now, id),
				}.String()),
			}
			if err != nil {
				result.ErrorCode, result.ErrorMessage = kerr.InvalidRequest.Code, new(err.Error())
			}
			resp.Resources = append(resp.Resources, result)
		}
	})
	if active {
		rt.loop.Confirm(time.Now(), r, group.Reply{Response: resp, ReadBarrier: true, AcksEarlier: !req.ValidateOnly})
	}
}

// checkHandover returns an error if a group cannot be handed over now.
func (rt *Router) checkHandover(id string, probeErr error) error {
	switch {
	case probeErr == nil:
	case !errors.Is(probeErr, errNoConsumerProtocol):
		return fmt.Errorf("the upstream cluster is not responding, so the group stays in the sidecars: %w", probeErr)
	case rt.state().Info(id).ConsumerProtocol:
		return probeErr
	}
	return rt.checkInheritedLeaves(id)
}

// plan returns the phase that one resource of a migration request leads to.
func plan(now time.Time, m *ownership.Machine,
	r *kmsg.IncrementalAlterConfigsRequestResource) (ownership.Phase, error) {
	if len(r.Configs) != 1 || r.Configs[0].Name != command.HomeConfig || r.Configs[0].Value == nil ||
		r.ResourceName == "" {
		return 0, fmt.Errorf("a migration request must name a group and set only %s", command.HomeConfig)
	}
	switch to := *r.Configs[0].Value; to {
	case "here", "upstream":
		return m.Plan(now, r.ResourceName, to == "here")
	}
	return 0, fmt.Errorf(`%s must be "here" or "upstream"`, command.HomeConfig)
}
