package sidecars

import (
	"context"
	"errors"
	"fmt"

	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
)

// The owners of a group, as the sidecars name them in requests and responses.
const (
	OwnerSidecars = "here"
	OwnerUpstream = "upstream"
)

// Ownership is a group's owner or migration state.
type Ownership = command.Ownership

// Owners has the Ownership of groups.
type Owners map[string]Ownership

// groupError is why the sidecars refuse to migrate one group.
type groupError struct {
	error
	group string
}

func (e groupError) Unwrap() error { return e.error }

// ErrorFor returns the part of an error from [Client.Migrate] that concerns one group.
func ErrorFor(id string, refused error) error {
	if joined, isJoined := refused.(interface{ Unwrap() []error }); isJoined {
		for _, err := range joined.Unwrap() {
			if own, ok := errors.AsType[groupError](err); ok && own.group == id {
				return own
			}
		}
	}
	return refused
}

// Owners asks who owns groups, with a dry run of their adoption.
func (c *Client) Owners(ctx context.Context, ids ...string) (Owners, error) {
	return c.Migrate(ctx, OwnerSidecars, ids, ValidateOnly)
}

// Migrate starts migrating groups to an owner, and returns their states. The error has a [Refusal] for each refused
// group, and the map still has the others.
func (c *Client) Migrate(ctx context.Context, to string, ids []string, mode Mode) (owners Owners, refused error) {
	response, err := command.HomesRequest(to, ids, mode == ValidateOnly).RequestWith(ctx, c.Kafka.Raw)
	if err != nil && mode == ValidateOnly {
		return nil, c.Kafka.WrapErr("looking up the owners of groups", err)
	}
	if err != nil {
		return nil, c.Kafka.WrapErr("migrating groups", err)
	}

	owners = Owners{}
	var refusals []error
	for _, r := range groupResponsesOf(response) {
		if r.isKafkaRejection() {
			return nil, fmt.Errorf("%s is a Kafka broker, not a sidecar; set --bootstrap to a sidecar's --listen address",
				c.Kafka.Label)
		}
		if r.code != nil {
			refusals = append(refusals, groupError{c.Kafka.WrapErr("group "+r.group, Refusal{r.code, r.text}), r.group})
			continue
		}

		state := command.ParseOwnership(&r.text)
		if state.Home == OwnerSidecars || state.Home == OwnerUpstream {
			// The migration is over, so it waits for nothing.
			state.WaitsFor = ""
		}
		owners[r.group] = state
	}
	return owners, errors.Join(refusals...)
}

// MigrationWarnings returns, by group, the warnings of the last migration, one on each line. It returns none after an
// error.
func (c *Client) MigrationWarnings(ctx context.Context, ids []string) map[string]string {
	response, err := command.HomesRequest(command.WarningQuery, ids, true).RequestWith(ctx, c.Kafka.Raw)
	if err != nil {
		return nil
	}

	warnings := map[string]string{}
	for _, r := range groupResponsesOf(response) {
		if r.code == nil && r.text != "" {
			warnings[r.group] = r.text
		}
	}
	return warnings
}

// DescribeOwner returns the text to print for an owner or migration state.
func DescribeOwner(state Ownership) string {
	var text string
	switch state.Home {
	case OwnerSidecars:
		text = "owned by the sidecars"
	case OwnerUpstream:
		text = "owned by the upstream cluster"
	case ownership.Adopting.String():
		text = "migrating to the sidecars"
	case ownership.Returning.String(), ownership.Writing.String(), ownership.Vacating.String():
		text = "migrating to the upstream cluster (step: " + report.MigrationStep(state.Home) + ")"
	default:
		// A newer sidecar has added this state.
		return state.String()
	}
	if state.WaitsFor != "" {
		text += ", waiting for " + state.WaitsFor
	}
	return text
}
