package groups

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The sidecars execute a live seek, a pause or a resume on their own. The CLI sends the command, and then only watches.

const defaultControlWait = 2 * time.Minute

// sidecarDenialPrefix starts the message with which a sidecar denies a command. A broker uses the same error code.
const sidecarDenialPrefix = "not authorized: "

// errNoControl is wrapped by the error for a response that does not come from a sidecar of this version.
var errNoControl = errors.New("unexpected response")

// controlWait returns how long to wait for the members to follow a command.
func controlWait(c *subcommand.Invocation) time.Duration {
	if c.IsSet("wait") {
		return c.Duration("wait")
	}
	return defaultControlWait
}

// controlMode is what the sidecars are to do with a command.
type controlMode int

const (
	validateOnly controlMode = iota
	carryOut
)

// control sends a command once and returns the group's state, whose Control is never nil. A nil cmd only asks for the
// state. An error is a refusal (isRefusal), or wraps errNoControl, or else is worth a retry.
func (k *kafkaClient) control(
	ctx context.Context, id string, cmd *group.Command, mode controlMode,
) (*group.Description, error) {
	if k.isKnownBroker(ctx) {
		return nil, errNoControl
	}

	ctx, cancel := context.WithTimeout(ctx, remote.RetryTimeout)
	defer cancel()

	// Any sidecar will do, and the callers retry sooner than the client would.
	response, err := k.Raw.AskSeed(ctx, command.ControlRequest(id, cmd, mode == validateOnly))
	if err != nil {
		return nil, k.WrapErr("group "+phrase.Group(id), err)
	}
	results := response.(*kmsg.IncrementalAlterConfigsResponse).Resources
	if len(results) != 1 {
		return nil, errNoControl
	}

	code := kerr.ErrorForCode(results[0].ErrorCode)
	var text string
	if results[0].ErrorMessage != nil {
		text = *results[0].ErrorMessage
	}

	// The response has no field for a result, so a sidecar puts the state into the error message.
	if code == nil {
		var state group.Description
		if err := json.Unmarshal([]byte(text), &state); err == nil {
			state.Control = cmp.Or(state.Control, &group.Control{})
			return &state, nil
		}
	}

	switch {
	case kerr.IsRetriable(code) && text != "":
		return nil, fmt.Errorf("%s: %s; try again shortly", k.Label, phrase.Escape(text))
	case kerr.IsRetriable(code):
		return nil, k.WrapErr("group "+phrase.Group(id), code)
	case meansRefusal(code, text, cmd):
		return nil, remote.SidecarError{Reason: phrase.Escape(text), Code: code}
	}
	return nil, fmt.Errorf("%w from %s: %s", errNoControl, k.Label, phrase.Escape(cmp.Or(text, fmt.Sprint(code))))
}

// meansRefusal reports whether an error code and its text refuse cmd, rather than show that it was not understood.
func meansRefusal(code error, text string, cmd *group.Command) bool {
	switch code {
	case kerr.GroupIDNotFound, kerr.GroupAuthorizationFailed, kerr.TopicAuthorizationFailed:
		return true
	case kerr.InvalidRequest:
		// A server that does not know the request uses this code too. To one that does, only a command can be invalid.
		return cmd != nil && !remote.IsKafkaRejection(code, text)
	}
	return false
}

// isRefusal reports whether an error from control is the sidecars' decision, which a retry does not change.
func isRefusal(err error) bool { return errors.As(err, new(remote.SidecarError)) }

// isSidecarDenial reports whether an error from control is a denial by a sidecar, not by a broker.
func isSidecarDenial(err error) bool { return strings.HasPrefix(err.Error(), sidecarDenialPrefix) }

// controlUntil repeats a command through broken connections and failovers, until it has a response or the deadline has
// passed. The command's id makes that safe.
func (k *kafkaClient) controlUntil(
	ctx context.Context, deadline time.Time, id string, cmd *group.Command, mode controlMode,
) (*group.Description, error) {
	for {
		d, err := k.control(ctx, id, cmd, mode)
		isFinal := err == nil || isRefusal(err) || errors.Is(err, errNoControl)
		if isFinal || time.Now().After(deadline) {
			return d, err
		}
		if !nextPoll(ctx) {
			return d, err
		}
	}
}

// groupState asks the sidecars once for a group's state.
func (k *kafkaClient) groupState(ctx context.Context, id string) (*group.Description, error) {
	return k.control(ctx, id, nil, validateOnly)
}

// groupStateWithRetries is like groupState, but outlasts a broken connection or a failover.
func (k *kafkaClient) groupStateWithRetries(ctx context.Context, id string) (*group.Description, error) {
	return k.validate(ctx, id, nil)
}

// validate returns the group's state if the sidecars would accept the command.
func (k *kafkaClient) validate(ctx context.Context, id string, cmd *group.Command) (*group.Description, error) {
	return k.controlUntil(ctx, time.Now().Add(remote.RetryTimeout), id, cmd, validateOnly)
}

// execute sends a command. An error other than a refusal says that the outcome is unknown.
func (k *kafkaClient) execute(
	ctx context.Context, deadline time.Time, id string, cmd *group.Command,
) (*group.Description, error) {
	d, err := k.controlUntil(ctx, deadline, id, cmd, carryOut)
	if err != nil && !isRefusal(err) {
		err = fmt.Errorf("%w; the %s may have been accepted: check 'offset-sidecar groups describe %s'",
			err, cmd.Action, phrase.GroupArgs(id))
	}
	return d, err
}
