package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kerr"
)

// The owners of a group, as the sidecars name them in requests and responses.
const (
	OwnerSidecars = "here"
	OwnerUpstream = "upstream"
)

// kafkaUnknownResourceType is part of the message with which Kafka before 4.0 rejects a config resource of type GROUP.
// It has no error code of its own: a sidecar also uses INVALID_REQUEST to refuse a migration.
const kafkaUnknownResourceType = "resource type"

// ErrKafkaBroker means that a broker has rejected a request that only sidecars serve.
var ErrKafkaBroker = errors.New("a Kafka broker, not a sidecar")

// IsKafkaRejection reports whether the error of a migration request comes from a Kafka broker rather than a sidecar.
// Kafka 4 rejects the config name, and older versions the resource type.
func IsKafkaRejection(err error, message string) bool {
	if errors.Is(err, kerr.InvalidRequest) {
		return message == "" || strings.Contains(message, kafkaUnknownResourceType)
	}
	return errors.Is(err, kerr.InvalidConfig)
}

// SidecarError is a Kafka error code with the sidecar's own message in place of the generic one.
type SidecarError struct {
	Reason string
	Code   error
}

func (e SidecarError) Error() string { return cmp.Or(e.Reason, e.Code.Error()) }
func (e SidecarError) Unwrap() error { return e.Code }

// RequestOwners returns each group's owner or migration state and, unless queryOnly is set, starts migrating the
// groups. Refused groups are reported in the error, and the map still holds the others.
func (k *Kafka) RequestOwners(
	ctx context.Context, to string, groups []string, queryOnly bool,
) (owners map[string]string, refused error) {
	resp, err := command.HomesRequest(to, groups, queryOnly).RequestWith(ctx, k.Raw)
	if err != nil && queryOnly {
		return nil, k.WrapErr("looking up the owners of groups", err)
	} else if err != nil {
		return nil, k.WrapErr("migrating groups", err)
	}
	owners = map[string]string{}
	for _, r := range resp.Resources {
		text := ""
		if r.ErrorMessage != nil {
			text = *r.ErrorMessage
		}
		if err := kerr.ErrorForCode(r.ErrorCode); err != nil {
			if IsKafkaRejection(err, text) {
				return nil, fmt.Errorf("%s is %w; set --bootstrap to a sidecar's --listen address",
					k.Label, ErrKafkaBroker)
			}
			refused = errors.Join(refused, k.WrapErr("group "+r.ResourceName, SidecarError{phrase.Escape(text), err}))
			continue
		}
		if owner := command.ParseOwnership(r.ErrorMessage).Home; owner == OwnerSidecars || owner == OwnerUpstream {
			text = owner // drop any leftover details of the migration
		}
		owners[r.ResourceName] = text
	}
	return owners, refused
}

// IsTransactional reports whether the upstream cluster owns the group because it commits offsets in transactions.
func (k *Kafka) IsTransactional(ctx context.Context, id string) bool {
	resp, err := command.HomesRequest(OwnerSidecars, []string{id}, true).RequestWith(ctx, k.Raw)
	return err == nil && len(resp.Resources) == 1 && command.ParseOwnership(resp.Resources[0].ErrorMessage).Transactional
}

// DescribeOwner returns the text to print for an owner or migration state from RequestOwners.
func DescribeOwner(state string) string {
	o := command.ParseOwnership(&state)
	var text string
	switch o.Home {
	case OwnerSidecars:
		text = "owned by the sidecars"
	case OwnerUpstream:
		text = "owned by the upstream cluster"
	case ownership.Adopting.String():
		text = "migrating to the sidecars"
	case ownership.Returning.String(), ownership.Writing.String(), ownership.Vacating.String():
		text = "migrating to the upstream cluster (step: " + report.MigrationStep(o.Home) + ")"
	default: // a state that a newer sidecar has added
		return state
	}
	if o.Transactional {
		text += " because it commits offsets in transactions"
	}
	if o.WaitsFor != "" {
		text += ", waiting for " + o.WaitsFor
	}
	return text
}
