package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// HomeConfig is the name of a group's configuration (of Kafka's resource type GROUP) for the group's home: "here" or
// "upstream". It is altered like any other; each answer, also to a mere validation, gives the current home.
const HomeConfig = "offset-sidecar.home"

// ComesBack ends the answer to a validation for a group whose next transaction would move it back to the upstream.
const ComesBack = ", as it commits in transactions"

// answersIn is the limit for the upstream's sign of life before a handover.
const answersIn = 3 * time.Second

// alterHomes moves groups, or says how they move. A handover stops the group's members, so the upstream must first show that
// it answers.
func (c *Coordinator) alterHomes(r *Request, behind []*Request) {
	req := r.Body.(*kmsg.IncrementalAlterConfigsRequest)
	if req.ValidateOnly || !slices.ContainsFunc(req.Resources, c.handsOver) {
		c.moveGroups(r, req, nil)
		c.resume(behind)
		return
	}
	c.afterSign(r, behind, req.Resources[0].ResourceName, func(queue []*Request, silent error) {
		c.moveGroups(r, req, silent)
		c.resume(queue[1:])
	})
}

// afterSign continues a request, and those behind it, once the upstream has answered, or has failed to.
func (c *Coordinator) afterSign(r *Request, behind []*Request, id string, goOn func(queue []*Request, silent error)) {
	var silent error
	c.lines.Aside(r, behind, func(ctx context.Context) { silent = c.awaitSign(ctx, id) }, func(queue []*Request) { goOn(queue, silent) })
}

// awaitSign gives an error if the upstream does not answer.
func (c *Coordinator) awaitSign(ctx context.Context, id string) error {
	answered := make(chan error, 1)
	go func() {
		sign := kmsg.NewPtrDescribeGroupsRequest()
		sign.Groups = []string{id}
		_, err := c.upstream.Request(ctx, sign)
		if mirror.LacksRight(err) {
			err = nil // that is an answer, too
		}
		answered <- err
	}()
	select {
	case err := <-answered:
		return err
	case <-time.After(answersIn): // a request may take longer than its context
		return fmt.Errorf("no answer has come within %v", answersIn)
	}
}

// moveGroups starts the moves of groups, and reports their progress. Silent is the error if the upstream does not answer.
func (c *Coordinator) moveGroups(r *Request, req *kmsg.IncrementalAlterConfigsRequest, silent error) {
	resp := req.ResponseKind().(*kmsg.IncrementalAlterConfigsResponse)
	now := time.Now()
	err := c.guard(func() {
		for _, resource := range req.Resources {
			answer := kmsg.IncrementalAlterConfigsResponseResource{ResourceType: resource.ResourceType, ResourceName: resource.ResourceName}
			id := resource.ResourceName
			to, err := c.destination(&resource, req.ValidateOnly)
			if to == group.Returning && err == nil && silent != nil {
				err = fmt.Errorf("the upstream does not answer, and the group goes on here: %w", silent)
			}
			if err == nil && to != c.homeOf(id) && !req.ValidateOnly {
				if c.diskIsFull(now) {
					err = errors.New("there is no room on disk")
				} else {
					c.logger.Info("a group begins to move", "group", id, "from", c.homeOf(id).String(), "to", to.String(), "client", r.Client.ID)
					c.perform(now, 0, c.state.Move(now, id, to))
				}
			}
			text := ""
			if err != nil {
				answer.ErrorCode, text = kerr.InvalidRequest.Code, err.Error()
			} else if text = c.homeOf(id).String(); c.there.Awaited(id) != "" {
				text += ", waits for " + c.there.Awaited(id)
			} else if req.ValidateOnly && to == group.Adopting && c.state.Reason(id) == group.Transacts {
				text += ComesBack
			}
			answer.ErrorMessage = &text
			resp.Resources = append(resp.Resources, answer)
		}
	})
	if err != nil {
		c.breakDown(err)
		r.Done(req.ResponseKind(), nil)
		return
	}
	c.confirm(now, r, group.Reply{Response: resp, Fence: true})
}

// handsOver says that somebody wants a group at the upstream that is at home here.
func (c *Coordinator) handsOver(r kmsg.IncrementalAlterConfigsRequestResource) bool {
	to, err := c.destination(&r, false)
	return err == nil && to == group.Returning
}

// destination is the group's next home on the requested way. A mere question gets the reason why the last attempt has ended.
func (c *Coordinator) destination(r *kmsg.IncrementalAlterConfigsRequestResource, only bool) (group.Home, error) {
	if len(r.Configs) != 1 || r.Configs[0].Name != HomeConfig || r.Configs[0].Value == nil || r.ResourceName == "" {
		return 0, fmt.Errorf("here a group has one configuration, %s", HomeConfig)
	}
	switch to := *r.Configs[0].Value; to {
	case "here", "upstream":
		return c.mirror.Destination(c.state, r.ResourceName, to == "here", only)
	}
	return 0, fmt.Errorf("%s is here or upstream", HomeConfig)
}
