package router

import (
	"context"
	"errors"
	"fmt"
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
	if serve := rt.awaitRechecks(r, req); !serve {
		return
	}

	var ids []string
	for _, resource := range req.Resources {
		ids = append(ids, resource.ResourceName)
	}
	rt.askAboutReleased(r, ids, func(err error) {
		if err == nil || req.ValidateOnly || api.IsRejection(err) {
			rt.probeAndStart(r, req)
		} else {
			rt.startMigrations(r, req, err)
		}
	})
}

// probeAndStart is startMigrations with the probe that the request needs, if any.
func (rt *Router) probeAndStart(r *queue.Request, req *kmsg.IncrementalAlterConfigsRequest) {
	target, needed := rt.chooseProbe(req)
	if !needed {
		rt.startMigrations(r, req, nil)
		return
	}

	var probeErr error
	probe := func(ctx context.Context) { probeErr = rt.probe(ctx, target) }
	rt.sessions.RunAsync(r, probe, func() { rt.startMigrations(r, req, probeErr) })
}

// probeTarget is the group that the upstream cluster is asked about, on behalf of all groups in a request.
type probeTarget struct {
	group                 string
	needsConsumerProtocol bool // it is handed over with KIP-848 members
}

// chooseProbe returns the group that demands the most of the upstream cluster: a handover with KIP-848 members, any
// other handover, or else an adoption.
func (rt *Router) chooseProbe(req *kmsg.IncrementalAlterConfigsRequest) (target probeTarget, needed bool) {
	for i := range req.Resources {
		id := req.Resources[i].ResourceName
		to, err := plan(time.Now(), rt.loop.Machine(), &req.Resources[i])
		if err != nil || target.needsConsumerProtocol {
			continue
		}

		switch {
		case to == ownership.Returning:
			usesConsumerProtocol := rt.state().Info(id).ConsumerProtocol
			mattersToDryRun := usesConsumerProtocol && rt.phaseOf(id) == ownership.Local
			if !req.ValidateOnly || mattersToDryRun {
				target = probeTarget{group: id, needsConsumerProtocol: usesConsumerProtocol}
			}
		case rt.startsAdoption(id, to):
			if !req.ValidateOnly && target.group == "" {
				target = probeTarget{group: id}
			}
		}
	}
	return target, target.group != ""
}

// requestedOwner returns the value of command.HomeConfig in a resource. It reports false unless only that is set.
func requestedOwner(resource *kmsg.IncrementalAlterConfigsRequestResource) (string, bool) {
	if len(resource.Configs) != 1 {
		return "", false
	}
	entry := resource.Configs[0]
	if entry.Name != command.HomeConfig || entry.Value == nil {
		return "", false
	}
	return *entry.Value, true
}

// isWarningQuery reports whether req sets only command.WarningQuery.
func isWarningQuery(req *kmsg.IncrementalAlterConfigsRequest) bool {
	for i := range req.Resources {
		if value, ok := requestedOwner(&req.Resources[i]); !ok || value != command.WarningQuery {
			return false
		}
	}
	return true
}

// reportWarnings responds to such a query. Each group's warning is its error message, the only field for text.
func (rt *Router) reportWarnings(r *queue.Request, req *kmsg.IncrementalAlterConfigsRequest) {
	resp := req.ResponseKind().(*kmsg.IncrementalAlterConfigsResponse)
	for _, resource := range req.Resources {
		resp.Resources = append(resp.Resources, kmsg.IncrementalAlterConfigsResponseResource{
			ResourceType: resource.ResourceType,
			ResourceName: resource.ResourceName,
			ErrorMessage: new(rt.loop.Machine().Warnings(time.Now(), resource.ResourceName)),
		})
	}
	rt.respond(r, resp)
}

// awaitRechecks parks a migration request while the sidecars check whether a missing ACL has been granted. It reports
// whether the caller must serve the request now.
func (rt *Router) awaitRechecks(r *queue.Request, req *kmsg.IncrementalAlterConfigsRequest) (serve bool) {
	// All checks start now, but a request can wait for only one group. It comes back here when that one is woken.
	var awaited string
	var until time.Time
	active := rt.updateFor(r, func(now time.Time, machine *ownership.Machine) {
		for _, resource := range req.Resources {
			decision := machine.AwaitRecheck(now, rt.requestFor(r, resource.ResourceName))
			if decision.Verdict == ownership.Wait {
				awaited = resource.ResourceName
				until = decision.Until
			}
		}
	})
	if !active {
		return false
	}
	if awaited == "" {
		return true
	}
	rt.sessions.Park(r, awaited, until)
	return false
}

func (rt *Router) startsAdoption(id string, to ownership.Phase) bool {
	return to == ownership.Adopting && rt.phaseOf(id) == ownership.Upstream
}

// probe returns an error if the upstream cluster does not respond, or lacks KIP-848 where that is needed.
func (rt *Router) probe(ctx context.Context, target probeTarget) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	const withOperations = false
	_, err := lookup.DescribeClassic(ctx, rt.upstream, target.group, withOperations)
	if err == nil && target.needsConsumerProtocol {
		err = rt.mirror.CheckConsumerProtocol(ctx, target.group)
		if errors.Is(err, kerr.UnsupportedVersion) {
			return errNoConsumerProtocol
		}
	}

	switch {
	case err == nil, api.IsRejection(err):
		// A rejection is a response too, and may concern only the one group.
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("no response within %v", probeTimeout)
	}
	return err
}

// startMigrations starts the migration of each group, unless req is a dry run. The error message of each result has the
// group's owner, or why it cannot migrate. probeErr is the result of probe.
func (rt *Router) startMigrations(r *queue.Request, req *kmsg.IncrementalAlterConfigsRequest, probeErr error) {
	resp := req.ResponseKind().(*kmsg.IncrementalAlterConfigsResponse)
	active := rt.updateFor(r, func(now time.Time, machine *ownership.Machine) {
		for i := range req.Resources {
			resource := &req.Resources[i]
			id := resource.ResourceName

			to, err := plan(now, machine, resource)
			if err == nil {
				err = rt.checkMigration(id, to, probeErr)
			}
			if err == nil {
				if req.ValidateOnly {
					err = whyCancelled(now, machine, id, to)
				} else {
					err = machine.Migrate(now, id, to, r.Client.ID)
				}
			}

			status := command.Ownership{Home: machine.Owner(id).Phase.String(), WaitsFor: machine.Awaited(now, id)}
			result := kmsg.IncrementalAlterConfigsResponseResource{
				ResourceType: resource.ResourceType,
				ResourceName: id,
				ErrorMessage: new(status.String()),
			}
			if err != nil {
				result.ErrorCode = kerr.InvalidRequest.Code
				result.ErrorMessage = new(err.Error())
			}
			resp.Resources = append(resp.Resources, result)
		}
	})
	if active {
		rt.loop.Confirm(time.Now(), r, group.Reply{Response: resp, ReadBarrier: true, AcksEarlier: !req.ValidateOnly})
	}
}

// whyCancelled returns the failure, if any, of a migration that has neither finished nor continues. The CLI follows a
// migration with dry runs, and would otherwise keep waiting.
func whyCancelled(now time.Time, machine *ownership.Machine, id string, to ownership.Phase) error {
	phase := machine.Owner(id).Phase
	isMigrating := phase != ownership.Local && phase != ownership.Upstream
	if isMigrating || phase == to {
		return nil
	}
	return machine.Failure(now, id)
}

// checkMigration returns an error if a migration would stop the group's members, and then be unable to finish.
func (rt *Router) checkMigration(id string, to ownership.Phase, probeErr error) error {
	if to == ownership.Returning {
		return rt.checkHandover(id, probeErr)
	}
	if rt.startsAdoption(id, to) && probeErr != nil {
		return fmt.Errorf("the upstream cluster is not responding, so the group stays there: %w", probeErr)
	}
	return nil
}

// checkHandover returns an error if a group cannot be handed over now.
func (rt *Router) checkHandover(id string, probeErr error) error {
	switch {
	case errors.Is(probeErr, errNoConsumerProtocol):
		// One probe serves the whole request, whose classic groups can still be handed over.
		if rt.state().Info(id).ConsumerProtocol {
			return probeErr
		}
	case probeErr != nil:
		return fmt.Errorf("the upstream cluster is not responding, so the group stays in the sidecars: %w", probeErr)
	}
	return rt.checkInheritedLeaves(id)
}

// plan returns the phase that one resource of a migration request leads to.
func plan(now time.Time, machine *ownership.Machine,
	resource *kmsg.IncrementalAlterConfigsRequestResource) (ownership.Phase, error) {
	owner, ok := requestedOwner(resource)
	if !ok || resource.ResourceName == "" {
		return 0, fmt.Errorf("a migration request must name a group and set only %s", command.HomeConfig)
	}
	if owner != "here" && owner != "upstream" {
		return 0, fmt.Errorf(`%s must be "here" or "upstream"`, command.HomeConfig)
	}

	toSidecars := owner == "here"
	return machine.Plan(now, resource.ResourceName, toSidecars)
}
