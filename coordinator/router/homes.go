package router

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// HomeConfig is the name of a group's configuration (of Kafka's resource type GROUP) for the group's home: "here" or
// "upstream". It is altered like any other; each answer, also to a mere validation, gives the current home.
const HomeConfig = "offset-sidecar.home"

// answersIn is the limit for the upstream's sign of life before a handover.
const answersIn = 3 * time.Second

// alterHomes moves groups, or says how they move. A handover stops the group's members, so the upstream must first show that
// it answers. A dry run asks it only whether it has the consumer protocol.
func (rt *Router) alterHomes(r *queue.Request) {
	req := r.Body.(*kmsg.IncrementalAlterConfigsRequest)
	needsSign := func(r kmsg.IncrementalAlterConfigsRequestResource) bool {
		return rt.handsOver(r) && (!req.ValidateOnly || rt.homeOf(r.ResourceName) == group.Here && rt.state().HasConsumerProtocol(r.ResourceName))
	}
	if !slices.ContainsFunc(req.Resources, needsSign) {
		rt.moveGroups(r, req, nil)
		return
	}
	asked := req.Resources[0].ResourceName
	for _, resource := range req.Resources {
		if rt.state().HasConsumerProtocol(resource.ResourceName) {
			asked = resource.ResourceName
		}
	}
	rt.afterSign(r, asked, func(silent error) {
		rt.moveGroups(r, req, silent)
	})
}

// afterSign continues a request once the upstream has answered, or has failed to.
func (rt *Router) afterSign(r *queue.Request, id string, goOn func(silent error)) {
	var silent error
	consumers := rt.state().HasConsumerProtocol(id)
	rt.sessions.RunAsync(r, func(ctx context.Context) { silent = rt.awaitSign(ctx, id, consumers) }, func() { goOn(silent) })
}

// awaitSign gives an error if the upstream does not answer, or lacks the consumer protocol where that is needed.
func (rt *Router) awaitSign(ctx context.Context, id string, consumers bool) error {
	answered := make(chan error, 1)
	go func() {
		sign := kmsg.NewPtrDescribeGroupsRequest()
		sign.Groups = []string{id}
		_, err := rt.upstream.Request(ctx, sign)
		if err == nil && consumers {
			err = rt.checkConsumerProtocol(ctx, id)
		}
		if mirror.LacksRight(err) {
			err = nil // that is an answer, too
		}
		answered <- err
	}()
	select {
	case err := <-answered:
		return err
	case <-time.After(answersIn): // a request may take longer than its context
		return fmt.Errorf("no response within %v", answersIn)
	}
}

// moveGroups starts the moves of groups, and reports their progress. Silent is the error if the upstream does not answer.
func (rt *Router) moveGroups(r *queue.Request, req *kmsg.IncrementalAlterConfigsRequest, silent error) {
	resp := req.ResponseKind().(*kmsg.IncrementalAlterConfigsResponse)
	now := time.Now()
	for _, resource := range req.Resources {
		answer := kmsg.IncrementalAlterConfigsResponseResource{ResourceType: resource.ResourceType, ResourceName: resource.ResourceName}
		id := resource.ResourceName
		to, err := rt.destination(&resource, req.ValidateOnly)
		switch {
		case to != group.Returning || err != nil || silent == nil:
		case errors.Is(silent, errNoConsumerProtocol):
			if rt.state().HasConsumerProtocol(id) {
				err = silent
			}
		default:
			err = fmt.Errorf("the upstream cluster is not responding, so the group stays in the sidecars: %w", silent)
		}
		if err == nil && to != rt.homeOf(id) && !req.ValidateOnly {
			if rt.loop.DiskIsFull(now) {
				err = errors.New("the active sidecar's disk is full")
			} else {
				rt.logger.Info("group migration started",
					"group", id, "from", rt.homeOf(id).String(), "to", to.String(), "client", r.Client.ID)
				if !rt.loop.Record(now, func() group.Effects { return rt.state().Move(now, id, to) }) {
					r.Done(req.ResponseKind(), nil)
					return
				}
			}
		}
		text := Ownership{
			Home:          rt.homeOf(id).String(),
			WaitsFor:      rt.mirror.Awaited(id),
			Transactional: req.ValidateOnly && to == group.Adopting && rt.state().Reason(id) == group.Transacts,
		}.String()
		if err != nil {
			answer.ErrorCode, text = kerr.InvalidRequest.Code, err.Error()
		}
		answer.ErrorMessage = &text
		resp.Resources = append(resp.Resources, answer)
	}
	rt.loop.Confirm(now, r, group.Reply{Response: resp, ReadBarrier: true})
}

// handsOver says that somebody wants a group at the upstream that is at home here.
func (rt *Router) handsOver(r kmsg.IncrementalAlterConfigsRequestResource) bool {
	to, err := rt.destination(&r, false)
	return err == nil && to == group.Returning
}

// destination is the group's next home on the requested way. A mere question gets the reason why the last attempt has ended.
func (rt *Router) destination(r *kmsg.IncrementalAlterConfigsRequestResource, only bool) (group.Home, error) {
	if len(r.Configs) != 1 || r.Configs[0].Name != HomeConfig || r.Configs[0].Value == nil || r.ResourceName == "" {
		return 0, fmt.Errorf("a migration request must name a group and set only %s", HomeConfig)
	}
	switch to := *r.Configs[0].Value; to {
	case "here", "upstream":
		return rt.mirror.Destination(rt.state(), r.ResourceName, to == "here", only)
	}
	return 0, fmt.Errorf(`%s must be "here" or "upstream"`, HomeConfig)
}
