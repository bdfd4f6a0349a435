package router

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var (
	errUnusedGroup = errors.New("no consumer has used the group through the sidecars recently; start one first")
	errImporting   = errors.New("the sidecars are comparing the group with the upstream cluster after losing contact")
)

// control serves a command.ControlRequest.
func (rt *Router) control(r *queue.Request, req *kmsg.IncrementalAlterConfigsRequest) {
	now, resource := time.Now(), &req.Resources[0]
	id, resp := resource.ResourceName, req.ResponseKind().(*kmsg.IncrementalAlterConfigsResponse)
	resp.Resources = []kmsg.IncrementalAlterConfigsResponseResource{
		{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: id},
	}
	result, reply := &resp.Resources[0], group.Reply{Response: resp, ReadBarrier: true}
	cmd, err := parseCommand(req)
	if cmd != nil && err == nil {
		err = rt.checkControl(now, id, cmd)
	}
	if cmd != nil && err == nil {
		if !req.ValidateOnly && rt.loop.DiskIsFull(now) {
			rt.loop.Fail(r, api.TimeoutCode(req))
			return
		}
		rt.loop.Edit(now, func(ed group.Editor) { err = ed.Run(id, cmd, rt.config.Topics, req.ValidateOnly) })
		if err == nil && !req.ValidateOnly {
			reply.AcksEarlier = true
			rt.logger.Info("operator command accepted", "group", id, "action", cmd.Action, "targets", len(cmd.Targets),
				"client", r.Client.ID, "host", r.Client.Host)
		}
	}
	described, exists := rt.state().Describe(id, rt.config.Topics)
	if err == nil && !exists {
		err = errUnusedGroup
	}
	if err != nil {
		result.ErrorCode, result.ErrorMessage = kerr.InvalidRequest.Code, new(err.Error())
		if errors.Is(err, errUnusedGroup) {
			result.ErrorCode = kerr.GroupIDNotFound.Code
		} else if errors.Is(err, errImporting) {
			result.ErrorCode = kerr.CoordinatorNotAvailable.Code
		}
		rt.loop.Confirm(now, r, reply)
		return
	}

	plansPause := req.ValidateOnly && cmd != nil && cmd.Action != group.SeekAction
	rt.respondToControl(r, reply, &described, plansPause)
}

// respondToControl completes a group's description, and sends it in the reply. The plan of a pause or resume also needs
// the stalled members.
func (rt *Router) respondToControl(r *queue.Request, reply group.Reply, described *group.Description, plansPause bool) {
	id := described.Group
	result := &reply.Response.(*kmsg.IncrementalAlterConfigsResponse).Resources[0]
	described.AppliesRemoval = true
	rt.loop.Update(func(now time.Time, m *ownership.Machine) {
		described.PauseCopy = &group.PauseCopy{Leftover: m.HasLeftoverPauseOffset(id)}
		described.OffsetCopy = m.CopyOffsets(now, id)
		if err := m.CopyPauses(now, id); err != nil {
			described.PauseCopy = &group.PauseCopy{Problem: err.Error(), Pending: errors.Is(err, ownership.ErrPausesPending)}
		}
	})

	var findStalled func() []string
	if plansPause {
		findStalled = rt.loop.Diagnose(id)
	}
	rt.sessions.RunAsync(r, func(context.Context) {
		described.Decode()
		if findStalled != nil {
			described.Stalled = findStalled()
		}
		if rt.addPods != nil {
			rt.addPods(described)
		}
		text, _ := json.Marshal(described)
		result.ErrorMessage = new(string(text))
	}, func() { rt.loop.Confirm(time.Now(), r, reply) })
}

func parseCommand(req *kmsg.IncrementalAlterConfigsRequest) (cmd *group.Command, err error) {
	configs := req.Resources[0].Configs
	if len(req.Resources) != 1 || len(configs) != 1 || configs[0].Value == nil {
		return nil, fmt.Errorf("a request for %s must name one group and set nothing else", command.ControlConfig)
	}
	if err := json.Unmarshal([]byte(*configs[0].Value), &cmd); err != nil {
		return nil, fmt.Errorf("%s: %w", command.ControlConfig, err)
	}
	return cmd, nil
}

// checkControl returns an error if the sidecars' versions, or the group's owner or import state, rule out a command.
// Package group checks the rest.
func (rt *Router) checkControl(now time.Time, id string, cmd *group.Command) (err error) {
	owner, exists := rt.loop.Machine().Owner(id), rt.state().Info(id).Exists
	switch {
	case cmd.Action == group.ResumeAction && exists:
	case rt.allowsControl != nil && !rt.allowsControl():
		return errors.New("some sidecars run an older version, which would ignore the command after a failover; " +
			"finish the upgrade first ('offset-sidecar members' lists the versions)")
	case owner.Phase != ownership.Local:
		return fmt.Errorf("the upstream cluster owns the group, or it is migrating; "+
			"stop its consumers instead, or run 'offset-sidecar adopt %s' first", phrase.ShellQuote(id))
	case owner.Transactional():
		return errors.New("the group commits offsets in transactions, whose outcome the sidecars do not control; " +
			"stop its consumers instead")
	case !exists:
		return errUnusedGroup
	case cmd.Action == group.SeekAction: // an import would replace the offsets
		rt.loop.Update(func(_ time.Time, m *ownership.Machine) {
			switch {
			case m.IsLocal(now, id, &kmsg.OffsetCommitRequest{Group: id}):
			case rt.state().Info(id).InUse:
				err = errImporting
			default:
				err = errUnusedGroup
			}
		})
	}
	return err
}
