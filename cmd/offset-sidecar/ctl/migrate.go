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
	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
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

var errKafkaBroker = errors.New("a Kafka broker, not a sidecar")

// errEmptyGroupID rejects the migration of the group "". Kafka lets clients commit to that group but not join it.
var errEmptyGroupID = errors.New(`group "": the empty group id cannot be migrated because consumers cannot join it; ` +
	"to copy its offsets, see 'offset-sidecar groups import --help'")

// migrate migrates the groups in the arguments to ownerSidecars or ownerUpstream, and waits for the result. It works
// through any sidecar of the cluster.
func migrate(c *subcommand.Invocation, to string) error {
	if len(c.Args) == 0 {
		return usageError(c, "expected at least one GROUP argument")
	}
	m := &migration{c: c, to: to}
	m.groups = slices.DeleteFunc(slices.Clone(c.Args), func(id string) bool { return id == "" })
	if len(m.groups) < len(c.Args) {
		m.refused = errEmptyGroupID
	}
	if len(m.groups) == 0 {
		return m.refused
	}
	ctx, kafka, done, err := connectBootstrap(c)
	if err != nil {
		return err
	}
	defer done()
	m.kafka = kafka
	var notices map[string]string
	if to == ownerSidecars {
		if notices, err = m.checkAdoptable(ctx); err != nil {
			return err
		}
	}
	if len(m.groups) > 0 {
		m.update(kafka.requestOwners(ctx, to, m.groups, !c.Bool("execute")))
	}
	if to == ownerUpstream { // only now, so that a hanging broker cannot delay cancelling an adoption
		notices = m.findUnusedGroups(ctx)
	}
	for _, id := range m.groups {
		if notices[id] != "" {
			phrase.Fprintf(c.Stderr, "%s\n", notices[id])
		}
	}
	return m.follow(ctx)
}

// migration is a run of 'adopt' or 'handover'.
type migration struct {
	c       *subcommand.Invocation
	kafka   *kafkaClient
	to      string            // ownerSidecars or ownerUpstream
	groups  []string          // those that have not been refused
	owners  map[string]string // each one's owner or migration state
	unused  map[string]bool   // groups of a handover that the sidecars do not know
	refused error             // why groups were refused; the remaining ones still migrate
}

// update applies a result of requestOwners, which omits the groups that it refuses.
func (m *migration) update(owners map[string]string, refused error) {
	m.owners, m.refused = owners, errors.Join(m.refused, refused)
	m.groups = slices.DeleteFunc(m.groups, func(id string) bool {
		_, accepted := owners[id]
		return !accepted
	})
}

// waitsForMembers reports whether a group's migration is held up by members, rather than by the upstream cluster.
func (m *migration) waitsForMembers(id string) bool {
	awaited := command.ParseOwnership(new(m.owners[id])).WaitsFor
	return awaited != "" && awaited != ownership.AwaitsUpstream
}

// follow prints the groups' states as they change, until all have their new owner. A dry run prints them once.
func (m *migration) follow(ctx context.Context) error {
	if len(m.groups) == 0 {
		return m.refused
	}
	origin, originName := ownerUpstream, "the upstream cluster"
	if m.to == ownerUpstream {
		origin, originName = ownerSidecars, "the sidecars"
	}
	out := newMigrationOutput(m.c)
	reported, heldUpSince, hinted := map[string]string{}, time.Now(), false
	for len(m.groups) > 0 {
		for _, id := range slices.Sorted(slices.Values(m.groups)) {
			if reported[id] == m.owners[id] {
				continue
			}
			if m.owners[id] == origin && reported[id] != "" {
				return fmt.Errorf("group %s: the migration was canceled; the group is owned by %s again",
					phrase.Group(id), originName)
			}
			reported[id] = m.owners[id]
			phrase.Fprintf(out.progress, "%s: %s\n", id, m.describe(id))
		}
		pending := slices.DeleteFunc(slices.Clone(m.groups), func(id string) bool { return m.owners[id] == m.to })
		if !m.c.Bool("execute") {
			phrase.Fprintf(out.progress, "%s\n", dryRunNotice(len(pending) > 0))
		} else if len(pending) == 0 {
			m.printWarnings(ctx)
			m.printUndo()
		}
		if !m.c.Bool("execute") || len(pending) == 0 {
			return cmp.Or(out.finish(m.groups, m.owners), exit.PartialError(m.refused))
		}
		if !slices.ContainsFunc(pending, m.waitsForMembers) {
			heldUpSince = time.Now()
		} else if !hinted && time.Since(heldUpSince) >= slowMigrationAfter && m.to == ownerSidecars {
			hinted = true
			phrase.Fprintf(m.c.Stderr,
				"Consumers that use the sidecars get no partitions until the migration finishes. "+
					"Stop any member that connects directly, or reconnect it through a sidecar. "+
					"'offset-sidecar groups explain GROUP' shows other causes, such as a missing ACL. "+
					"To cancel, run 'offset-sidecar handover --execute %s'.\n", phrase.GroupArgs(pending...))
		}
		select {
		case <-ctx.Done():
			return errors.New("interrupted; the migration continues in the background")
		case <-time.After(migrationPollInterval):
		}
		switch owners, err := m.kafka.requestOwners(ctx, m.to, m.groups, true); {
		case err == nil, errors.Is(err, kerr.InvalidRequest): // if a precondition has failed, the group keeps its owner
			m.update(owners, err)
		case ctx.Err() == nil:
			phrase.Fprintf(m.c.Stderr, "%v; retrying while the migration continues\n", err)
		}
	}
	return m.refused
}

// printUndo prints the command for the opposite migration.
func (m *migration) printUndo() {
	opposite := map[string]string{ownerSidecars: "handover", ownerUpstream: "adopt"}[m.to]
	phrase.Fprintf(m.c.Stderr, "To undo: offset-sidecar %s%s %s\n",
		opposite, executeFlags(m.c), phrase.GroupArgs(m.groups...))
}

// printWarnings names the groups whose last migration did not copy all of their configuration. It ignores errors, which
// older sidecars return.
func (m *migration) printWarnings(ctx context.Context) {
	resp, err := command.HomesRequest(command.WarningQuery, m.groups, true).RequestWith(ctx, m.kafka.raw)
	if err != nil {
		return
	}
	for _, r := range resp.Resources {
		if r.ErrorCode == 0 && r.ErrorMessage != nil && *r.ErrorMessage != "" {
			phrase.Fprintf(m.c.Stderr, "warning: group %s: %s\n", phrase.Group(r.ResourceName), *r.ErrorMessage)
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
	default: // not an error, because older versions accept any value
		phrase.Fprintf(c.Stderr, "warning: ignoring --output %q: expected table or json\n", out.format)
	}
	return out
}

// finish prints the groups' final owners if the format is JSON. Otherwise the progress already shows them.
func (out migrationOutput) finish(groups []string, owners map[string]string) error {
	var all []GroupOwner
	for _, id := range slices.Compact(slices.Sorted(slices.Values(groups))) {
		state := owners[id]
		o := command.ParseOwnership(&state)
		all = append(all, GroupOwner{Group: id, Owner: o.Home, WaitsFor: o.WaitsFor})
	}
	return out.c.Show(out.format, all, func(io.Writer) error { return nil })
}

// describe returns the text to print for a group. An unknown group may be mistyped, so it must not look migrated.
func (m *migration) describe(id string) string {
	switch owner := m.owners[id]; {
	case m.unused[id] && owner == ownerUpstream:
		return "unknown group, so nothing was migrated; any future consumers will be relayed upstream"
	case m.unused[id] && owner == ownerSidecars:
		return "unknown group, so there is nothing to migrate"
	}
	return describeOwner(m.owners[id])
}

// describeOwner returns the text to print for an owner or migration state from requestOwners.
func describeOwner(state string) string {
	o := command.ParseOwnership(&state)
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
	resp, err := command.HomesRequest(to, groups, queryOnly).RequestWith(ctx, k.raw)
	if err != nil && queryOnly {
		return nil, k.wrapErr("looking up the owners of groups", err)
	} else if err != nil {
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
				return nil, fmt.Errorf("%s is %w; set --bootstrap to a sidecar's --listen address", k.label, errKafkaBroker)
			}
			refused = errors.Join(refused, k.wrapErr("group "+r.ResourceName, sidecarError{phrase.Escape(text), err}))
			continue
		}
		if owner := command.ParseOwnership(r.ErrorMessage).Home; owner == ownerSidecars || owner == ownerUpstream {
			text = owner // drop any leftover details of the migration
		}
		owners[r.ResourceName] = text
	}
	return owners, refused
}
