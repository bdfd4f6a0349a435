package sidecars

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
)

// The methods in this file return a group's state, whose Control is never nil. Their error is a [Refusal], or wraps
// [ErrNotServed], or else is an [Unavailable].

// maxCommandBytes leaves space for the request's header.
const maxCommandBytes = wire.MaxCommand - 1024

// ErrOutdated is the Code of the [Refusal] to command a sidecar that would treat members differently than a plan says.
var ErrOutdated = errors.New("the active sidecar is too old for this command; upgrade all sidecars first, " +
	"or use that sidecar's own binary")

// Refusal is a decision that a retry does not change. Its Code is a Kafka error code, or [ErrOutdated].
type Refusal struct {
	Code   error
	reason string
}

func (e Refusal) Error() string { return cmp.Or(phrase.Escape(e.reason), e.Code.Error()) }
func (e Refusal) Unwrap() error { return e.Code }

func (e Refusal) isSidecarDenial() bool { return strings.HasPrefix(e.reason, sidecarDenialPrefix) }

// IsRefusal reports whether err is a [Refusal].
func IsRefusal(err error) bool { return errors.As(err, new(Refusal)) }

// Unavailable is a failure that is worth a retry.
type Unavailable struct {
	// Cause is the Kafka error code or the connection's error, without the address and the group.
	Cause     error
	explained error
}

func (e Unavailable) Error() string { return e.explained.Error() }
func (e Unavailable) Unwrap() error { return e.explained }

// Mode is what the sidecars are to do with a command.
type Mode int

// The modes of a command.
const (
	ValidateOnly Mode = iota
	CarryOut
)

// State asks once for a group's state.
func (c *Client) State(ctx context.Context, id string) (*group.Description, error) {
	return c.Send(ctx, id, nil, ValidateOnly)
}

// Validate returns the group's state if the sidecars would accept the command, which may be nil. It outlasts a broken
// connection or a failover.
func (c *Client) Validate(ctx context.Context, id string, cmd *group.Command) (*group.Description, error) {
	return retryUntil(ctx, time.Now().Add(remote.RetryTimeout), func() (*group.Description, error) {
		return c.Send(ctx, id, cmd, ValidateOnly)
	})
}

// Execute repeats a command until it has a response or the deadline has passed. The command's id makes that safe. An
// error other than a [Refusal] says that the outcome is unknown.
func (c *Client) Execute(
	ctx context.Context, deadline time.Time, id string, cmd *group.Command,
) (*group.Description, error) {
	state, err := retryUntil(ctx, deadline, func() (*group.Description, error) { return c.Send(ctx, id, cmd, CarryOut) })
	if err != nil && !IsRefusal(err) {
		err = fmt.Errorf("%w; the %s may have been accepted: check %s",
			err, cmd.Action, phrase.NewCommand("groups", "describe").With(c.Kafka.AddressArgs...).ForGroups(id).Inline())
	}
	return state, err
}

// Send sends a command once.
func (c *Client) Send(ctx context.Context, id string, cmd *group.Command, mode Mode) (*group.Description, error) {
	ctx, cancel := context.WithTimeout(ctx, remote.RetryTimeout)
	defer cancel()

	req := command.ControlRequest(id, cmd, mode == ValidateOnly)
	req.Version = req.MaxVersion() // to measure it; the client negotiates the version
	if len(wire.Unlimited(req).AppendTo(nil)) > maxCommandBytes {
		return nil, Refusal{kerr.MessageTooLarge, "too many partitions for one command; select some topics with --topic"}
	}
	r, err := c.ask(ctx, req)
	if errors.Is(err, ErrNotServed) {
		return nil, err
	}
	if err != nil {
		return nil, Unavailable{err, c.wrapErr(id, err)}
	}

	var state group.Description
	label := c.Kafka.Label
	switch {
	case r.code == nil && json.Unmarshal([]byte(r.text), &state) == nil:
		// The response to a command that is only recorded is empty.
		isDescription := cmd == nil || !cmd.Action.IsRecordOnly()
		if isDescription && !state.KnowsFrameworks {
			return nil, Refusal{Code: ErrOutdated}
		}
		state.Control = cmp.Or(state.Control, &group.Control{})
		return &state, nil
	case kerr.IsRetriable(r.code) && r.text != "":
		return nil, Unavailable{r.code, fmt.Errorf("%s: %s; try again shortly", label, phrase.Escape(r.text))}
	case kerr.IsRetriable(r.code):
		return nil, Unavailable{r.code, c.wrapErr(id, r.code)}
	case r.refuses(cmd):
		return nil, Refusal{r.code, r.text}
	}
	return nil, fmt.Errorf("%w from %s: %s", ErrNotServed, label, phrase.Escape(cmp.Or(r.text, fmt.Sprint(r.code))))
}

// refuses reports whether r refuses cmd, rather than shows that it was not understood.
func (r groupResponse) refuses(cmd *group.Command) bool {
	switch r.code {
	case kerr.GroupIDNotFound, kerr.GroupAuthorizationFailed, kerr.TopicAuthorizationFailed:
		return true
	case kerr.InvalidRequest:
		// A server that does not know the request uses this code too. To one that does, only a command can be invalid.
		return cmd != nil && !r.isKafkaRejection()
	}
	return false
}

func (c *Client) wrapErr(id string, err error) error {
	return c.Kafka.WrapErr("group "+phrase.Group(id), err)
}

// maxStalledBytes limits the member ids in a command, so that the sidecars do not refuse it as too large.
const maxStalledBytes = 32 << 10

// AddStalled names the group's stalled members in a command, and returns them. The command replaces an unfinished one,
// so it also names the members that were named there.
func AddStalled(cmd *group.Command, d *group.Description) (names []group.MemberName) {
	stalled := d.Stalled
	if earlier := d.Control.Removal; earlier != nil {
		stalled = slices.Concat(stalled, earlier.Stalled)
	}

	size := 0
	for _, m := range d.Members {
		if slices.Contains(stalled, m.ID) && size+len(m.ID) <= maxStalledBytes {
			size += len(m.ID)
			names = append(names, m.MemberName)
			cmd.Stalled = append(cmd.Stalled, m.ID)
		}
	}
	return names
}
