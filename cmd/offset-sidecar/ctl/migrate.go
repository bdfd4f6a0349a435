package ctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/coordinator/router"
	"github.com/offset-sidecar/offset-sidecar/phrase"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

const (
	migrationPollInterval = 250 * time.Millisecond
	slowMigrationAfter    = 10 * time.Second // when to print a hint
)

// The owners of a group, as the sidecars name them in requests and responses.
const (
	ownerSidecars = "here"
	ownerUpstream = "upstream"
)

// kafkaUnknownResourceType is part of the message with which Kafka before 4.0 rejects a config resource of type GROUP.
// It has no error code of its own: a sidecar also uses INVALID_REQUEST to refuse a migration.
const kafkaUnknownResourceType = "resource type"

// errEmptyGroupID rejects the migration of the group "". Kafka lets clients commit to that group but not join it.
var errEmptyGroupID = errors.New(`group "": the empty group id cannot be migrated because consumers cannot join it; ` +
	"to copy its offsets, see 'offset-sidecar groups import --help'")

// migrate returns a subcommand that migrates groups to ownerSidecars or ownerUpstream and waits for the result. It
// works through any sidecar of the cluster.
func migrate(to string) func(*subcommand.Invocation) error {
	return func(c *subcommand.Invocation) error {
		if len(c.Args) == 0 {
			return usageError(c, "expected at least one GROUP argument")
		}
		var refused error // refusals do not stop the other groups
		groups := slices.DeleteFunc(slices.Clone(c.Args), func(group string) bool { return group == "" })
		if len(groups) < len(c.Args) {
			refused = errEmptyGroupID
		}
		if len(groups) == 0 {
			return refused
		}
		ctx, kafka, done, err := connectBootstrap(c)
		if err != nil {
			return err
		}
		defer done()
		var warnings []string
		if to == ownerSidecars {
			var upstreamOnly error
			groups, warnings, upstreamOnly = kafka.checkAdoptable(ctx, groups)
			if refused = errors.Join(refused, upstreamOnly); len(groups) == 0 {
				return refused
			}
		}
		owners, err := kafka.requestOwners(ctx, to, groups, !c.Bool("execute"))
		if refused, groups = errors.Join(refused, err), acceptedGroups(groups, owners); len(groups) == 0 {
			return refused
		}
		for _, warning := range warnings {
			phrase.Fprintf(c.Stderr, "%s\n", warning)
		}
		if known, complete, _ := kafka.listForMigration(ctx, groups); complete {
			for _, group := range groups {
				if _, exists := known[group]; !exists {
					phrase.Fprintf(c.Stderr, "%s\n", describeUnusedGroup(ctx, c, kafka, group, known.Groups()))
				}
			}
		}
		origin, originName := ownerUpstream, "the upstream cluster"
		if to == ownerUpstream {
			origin, originName = ownerSidecars, "the sidecars"
		}
		out := newMigrationOutput(c)
		reported, started, hinted := map[string]string{}, time.Now(), false
		for {
			finished := true
			for _, group := range slices.Sorted(slices.Values(groups)) {
				finished = finished && owners[group] == to
				if reported[group] != owners[group] {
					if owners[group] == origin && reported[group] != "" && c.Bool("execute") {
						return fmt.Errorf("group %s: the migration was canceled; the group is owned by %s again",
							phrase.Group(group), originName)
					}
					reported[group] = owners[group]
					phrase.Fprintf(out.progress, "%s: %s\n", group, describeOwner(owners[group]))
				}
			}
			switch {
			case !c.Bool("execute"):
				phrase.Fprintf(out.progress, "%s\n", dryRunNotice(!finished))
				return cmp.Or(out.finish(groups, owners), exit.PartialError(refused))
			case finished:
				return cmp.Or(out.finish(groups, owners), exit.PartialError(refused))
			}
			if !hinted && time.Since(started) >= slowMigrationAfter && to == ownerSidecars {
				hinted = true
				pending := slices.DeleteFunc(slices.Clone(groups), func(id string) bool { return owners[id] == to })
				phrase.Fprintf(c.Stderr,
					"Consumers that use the sidecars get no partitions until the migration finishes. "+
						"Stop the members that it waits for, or reconnect them through a sidecar. "+
						"To cancel, run 'offset-sidecar handover --execute %s'.\n", phrase.GroupArgs(pending...))
			}
			select {
			case <-ctx.Done():
				return errors.New("interrupted; the migration continues in the background")
			case <-time.After(migrationPollInterval):
			}
			switch next, err := kafka.requestOwners(ctx, to, groups, true); {
			case err == nil:
				owners = next
			case errors.Is(err, kerr.InvalidRequest):
				// A precondition failed during the migration, so the group keeps its owner.
				refused, groups, owners = errors.Join(refused, err), acceptedGroups(groups, next), next
				if len(groups) == 0 {
					return refused
				}
			case ctx.Err() == nil: // transient: the migration continues without us
				phrase.Fprintf(c.Stderr, "%v; retrying while the migration continues\n", err)
			}
		}
	}
}

// GroupOwner is an element of the JSON output of 'adopt'. The keys mean the same as in a group's report.
type GroupOwner struct {
	Group    string `json:"group"`
	Owner    string `json:"home"`
	WaitsFor string `json:"awaits,omitempty"`
}

// migrationOutput prints a migration in the format that --output selects.
type migrationOutput struct {
	c        *subcommand.Invocation
	format   string
	progress io.Writer // stderr if stdout is reserved for JSON
}

func newMigrationOutput(c *subcommand.Invocation) migrationOutput {
	out := migrationOutput{c: c, format: c.String("output"), progress: c.Stdout}
	switch out.format {
	case "json":
		out.progress = c.Stderr
	case "table", "": // 'handover' has no --output
	default: // not an error, because released versions accept any value
		phrase.Fprintf(c.Stderr, "warning: ignoring --output %q: expected table or json\n", out.format)
	}
	return out
}

// finish prints the groups' final owners if the format is JSON. Otherwise the progress already shows them.
func (out migrationOutput) finish(groups []string, owners map[string]string) error {
	var all []GroupOwner
	for _, id := range slices.Compact(slices.Sorted(slices.Values(groups))) {
		state := owners[id]
		o := router.ParseOwnership(&state)
		all = append(all, GroupOwner{Group: id, Owner: o.Home, WaitsFor: o.WaitsFor})
	}
	return out.c.Show(out.format, all, func(io.Writer) error { return nil })
}

// describeOwner returns the text to print for an owner or migration state from requestOwners.
func describeOwner(state string) string {
	o := router.ParseOwnership(&state)
	var text string
	switch o.Home {
	case ownerSidecars:
		text = "owned by the sidecars"
	case ownerUpstream:
		text = "owned by the upstream cluster"
	case ownership.Adopting.String():
		text = "migrating to the sidecars"
	case ownership.Returning.String(), ownership.Writing.String(), ownership.Vacating.String():
		text = "migrating to the upstream cluster (step: " + o.Home + ")"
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

// acceptedGroups returns the groups that have an entry in owners. Refused groups have none.
func acceptedGroups(groups []string, owners map[string]string) []string {
	return slices.DeleteFunc(slices.Clone(groups), func(group string) bool {
		_, exists := owners[group]
		return !exists
	})
}

// checkAdoptable returns the groups that can be adopted, a warning for each transactional one, and an error for the
// share and streams groups, which must stay upstream.
func (k *kafkaClient) checkAdoptable(ctx context.Context, groups []string) (adoptable, warnings []string, err error) {
	listed, _, listErr := k.listForMigration(ctx, groups)
	if listErr != nil {
		return groups, nil, nil // the next request will report the error
	}
	for _, id := range groups {
		if kind := listed[id].ProtocolType; kind == report.ReasonShare || kind == report.ReasonStreams {
			err = errors.Join(err, fmt.Errorf("group %s: %s", phrase.Group(id), upstreamOnlyReason(kind)))
			continue
		}
		adoptable = append(adoptable, id)
		if k.isTransactional(ctx, id) {
			warnings = append(warnings,
				fmt.Sprintf("warning: group %s commits offsets in transactions. %s.", id, transactionalWarning))
		}
	}
	return adoptable, warnings, err
}

// listForMigration returns just the given groups if they all exist in the sidecars, and otherwise calls listGroups. It
// avoids the full list because that blocks while a broker hangs.
func (k *kafkaClient) listForMigration(
	ctx context.Context, groups []string,
) (listed kadm.ListedGroups, complete bool, err error) {
	owners, _ := k.requestOwners(ctx, ownerSidecars, groups, true) // migrate reports the errors
	listed = kadm.ListedGroups{}
	for _, id := range groups {
		if owners[id] != ownerSidecars || !k.groupExists(ctx, id) {
			return k.listGroups(ctx, &skipped{})
		}
		listed[id] = kadm.ListedGroup{Group: id}
	}
	return listed, true, nil
}

// groupExists reports whether a classic or KIP-848 group exists. It reports false on any error.
func (k *kafkaClient) groupExists(ctx context.Context, id string) bool {
	classic, _ := k.DescribeGroups(ctx, id)
	if g, ok := classic[id]; ok && g.Err == nil && g.State != report.DeadState {
		return true
	}
	kip848, _ := k.DescribeConsumerGroups(ctx, id)
	g, ok := kip848[id]
	return ok && g.Err == nil
}

// upstreamOnlyReason explains why a group of the given type, share or streams, cannot be adopted.
func upstreamOnlyReason(groupType string) string {
	return "only the upstream cluster can coordinate a " + groupType + " group; " +
		"its members can still connect through a sidecar"
}

// transactionalWarning describes the effect of adopting a transactional group in release f95a1aa. Later sidecars keep
// such a group, and never report it as transactional.
const transactionalWarning = "If it is adopted, its next transaction migrates it back to the upstream cluster; " +
	"each migration causes a rebalance and aborts any open transaction"

// isTransactional reports whether the upstream cluster owns the group because it commits offsets in transactions.
func (k *kafkaClient) isTransactional(ctx context.Context, id string) bool {
	resp, err := router.HomesRequest(ownerSidecars, []string{id}, true).RequestWith(ctx, k.raw)
	return err == nil && len(resp.Resources) == 1 && router.ParseOwnership(resp.Resources[0].ErrorMessage).Transactional
}

// isKafkaRejection reports whether the error of a migration request comes from a Kafka broker rather than a sidecar.
// Kafka 4 rejects the config name, and older versions the resource type.
func isKafkaRejection(err error, message string) bool {
	return errors.Is(err, kerr.InvalidConfig) ||
		errors.Is(err, kerr.InvalidRequest) && (message == "" || strings.Contains(message, kafkaUnknownResourceType))
}

// sidecarError is a Kafka error code with the sidecar's own message in place of the generic one.
type sidecarError struct {
	reason string
	code   error
}

func (e sidecarError) Error() string { return cmp.Or(e.reason, e.code.Error()) }
func (e sidecarError) Unwrap() error { return e.code }

// requestOwners returns each group's owner or migration state and, unless queryOnly is set, starts migrating the
// groups. Refused groups are reported in the error, and the map still holds the others.
func (k *kafkaClient) requestOwners(
	ctx context.Context, to string, groups []string, queryOnly bool,
) (owners map[string]string, refused error) {
	resp, err := router.HomesRequest(to, groups, queryOnly).RequestWith(ctx, k.raw)
	if err != nil {
		return nil, k.wrapErr("migrating groups", err)
	}
	owners = map[string]string{}
	for _, r := range resp.Resources {
		text := ""
		if r.ErrorMessage != nil {
			text = *r.ErrorMessage
		}
		if err := kerr.ErrorForCode(r.ErrorCode); err != nil {
			if isKafkaRejection(err, text) {
				return nil, fmt.Errorf("%s is a Kafka broker, not a sidecar; "+
					"set --bootstrap to a sidecar's --listen address", k.label)
			}
			refused = errors.Join(refused, k.wrapErr("group "+r.ResourceName, sidecarError{phrase.Escape(text), err}))
			continue
		}
		if owner := router.ParseOwnership(r.ErrorMessage).Home; owner == ownerSidecars || owner == ownerUpstream {
			text = owner // drop any leftover details of the migration
		}
		owners[r.ResourceName] = text
	}
	return owners, refused
}
