package migrate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/audit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/checks"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/urfave/cli/v2"
)

const (
	migrationPollInterval = 250 * time.Millisecond
	slowMigrationAfter    = 10 * time.Second // when to print a hint
)

// errEmptyGroupID rejects the migration of the group "". Kafka lets clients commit to that group but not join it.
var errEmptyGroupID = errors.New(`group "": the empty group id cannot be migrated because consumers cannot join it; ` +
	"to copy its offsets, see 'offset-sidecar groups import --help'")

// Command returns the subcommand 'adopt'.
func Command(p *subcommand.Program) *cli.Command {
	return p.NewCommand("adopt GROUP…",
		"migrate groups to the sidecars without stopping their consumers; without --execute, show their owners",
		adopt, checks.AdoptFlag, audit.Flags(), remote.BootstrapFlag, subcommand.OutputFlag,
		subcommand.Flags("run", "upstream", "upstream-config", "upstream-offsets", "admin"))
}

// adopt implements 'adopt'.
func adopt(c *subcommand.Invocation) error {
	if c.IsSet("check") {
		return checks.AdoptCheck(c)
	}
	if c.IsSet("admin") {
		phrase.Fprintf(c.Stderr, "warning: --admin does not choose the sidecars that adopt a group; "+
			"set --bootstrap to the --listen address of one of them\n")
	}
	return To(c, sidecars.OwnerSidecars)
}

// To migrates the groups in the arguments to sidecars.OwnerSidecars or sidecars.OwnerUpstream, and waits for the result.
// It works through any sidecar of the cluster.
func To(c *subcommand.Invocation, to string) error {
	m := &migration{c: c, to: to, result: newResult(c.Args)}
	return c.Report(&m.result, !c.Bool("execute"), m.run)
}

func (m *migration) run() error {
	c := m.c
	switch {
	case len(c.Args) == 0:
		return c.UsageError("expected at least one GROUP argument")
	case m.to == sidecars.OwnerUpstream && c.IsSet("admin"):
		return exit.UsageError(errors.New(
			"--admin cannot be used with GROUP; set --bootstrap to the --listen address of any sidecar in the cluster"))
	}
	m.groups = slices.DeleteFunc(slices.Clone(c.Args), func(id string) bool { return id == "" })
	if len(m.groups) < len(c.Args) {
		m.refuse("", errEmptyGroupID)
	}
	if len(m.groups) == 0 {
		return m.refused
	}
	ctx, stop := c.Interruptible()
	defer stop()
	client, err := sidecars.Bootstrap(ctx, c)
	if err != nil {
		return err
	}
	defer client.Close()
	m.client = client
	var notices map[string]string
	if m.to == sidecars.OwnerSidecars {
		if notices, err = m.checkAdoptable(ctx); err != nil {
			return err
		}
	}
	mode := sidecars.ValidateOnly
	if c.Bool("execute") {
		mode = sidecars.CarryOut
		if m.to == sidecars.OwnerSidecars {
			m.awaitRebalances(ctx)
		}
	}
	if len(m.groups) > 0 {
		m.update(client.Migrate(ctx, m.to, m.groups, mode))
	}
	if c.Bool("execute") {
		m.record(ctx)
	}
	if m.to == sidecars.OwnerUpstream { // only now, so that a hanging broker cannot delay cancelling an adoption
		notices = m.findUnusedGroups(ctx)
	}
	for _, id := range m.groups {
		if notices[id] != "" {
			m.notify(id, notices[id])
		}
	}
	m.printWhoStops(ctx)
	return m.follow(ctx)
}

// migration is a run of 'adopt' or 'handover'.
type migration struct {
	c       *subcommand.Invocation
	client  *sidecars.Client
	to      string          // sidecars.OwnerSidecars or sidecars.OwnerUpstream
	groups  []string        // those that have not been refused
	owners  sidecars.Owners // each one's owner or migration state
	unused  map[string]bool // groups of a handover that the sidecars do not know
	refused error           // why groups were refused; the remaining ones still migrate
	result  result
}

// update applies a result of Migrate, which omits the groups that it refuses.
func (m *migration) update(owners sidecars.Owners, refused error) {
	m.owners = owners
	m.refused = errors.Join(m.refused, refused)
	for _, id := range m.groups {
		g := m.result.of(id)
		if state, isAccepted := owners[id]; isAccepted {
			g.Owner = state.Home
			g.WaitsFor = state.WaitsFor
		} else if refused != nil {
			g.Error = sidecars.ErrorFor(id, refused).Error()
		}
	}

	m.groups = slices.DeleteFunc(m.groups, func(id string) bool {
		_, accepted := owners[id]
		return !accepted
	})
}

// record adds an event to each group whose migration has been accepted.
func (m *migration) record(ctx context.Context) {
	action := group.HandoverAction
	if m.to == sidecars.OwnerSidecars {
		action = group.AdoptAction
	}

	var changes []audit.Change
	for _, id := range m.groups {
		changes = append(changes, audit.Change{Group: id})
	}
	audit.Record(ctx, m.c, m.client, action, changes...)
}

// waitsForMembers reports whether a group's migration is held up by members, rather than by the upstream cluster.
func (m *migration) waitsForMembers(id string) bool {
	awaited := m.owners[id].WaitsFor
	return awaited != "" && awaited != ownership.AwaitsUpstream
}

// follow prints the groups' states as they change, until all have their new owner. A dry run prints them once.
func (m *migration) follow(ctx context.Context) error {
	if len(m.groups) == 0 {
		return m.refused
	}
	origin, originName := sidecars.OwnerUpstream, "the upstream cluster"
	if m.to == sidecars.OwnerUpstream {
		origin, originName = sidecars.OwnerSidecars, "the sidecars"
	}
	reported := sidecars.Owners{}
	heldUpSince := time.Now()
	hinted := false
	for len(m.groups) > 0 {
		for _, id := range slices.Sorted(slices.Values(m.groups)) {
			if reported[id] == m.owners[id] {
				continue
			}
			if m.owners[id].Home == origin && reported[id].Home != "" {
				return fmt.Errorf("group %s: the migration was canceled; the group is owned by %s again",
					phrase.Group(id), originName)
			}
			reported[id] = m.owners[id]
			phrase.Fprintf(m.c.Stdout, "%s: %s\n", id, m.describe(id))
		}
		pending := slices.DeleteFunc(slices.Clone(m.groups), func(id string) bool { return m.owners[id].Home == m.to })
		if !m.c.Bool("execute") {
			phrase.Fprintf(m.c.Stdout, "%s\n", subcommand.DryRunNotice(len(pending) > 0))
		} else if len(pending) == 0 {
			m.printWarnings(ctx)
			m.printUndo()
		}
		if !m.c.Bool("execute") || len(pending) == 0 {
			return exit.PartialError(m.refused)
		}
		if !slices.ContainsFunc(pending, m.waitsForMembers) {
			heldUpSince = time.Now()
		} else if !hinted && time.Since(heldUpSince) >= slowMigrationAfter && m.to == sidecars.OwnerSidecars {
			hinted = true
			phrase.Fprintf(m.c.Stderr,
				"Consumers that use the sidecars get no partitions until the migration finishes. "+
					"Stop any member that connects directly, or reconnect it through a sidecar. "+
					"'offset-sidecar groups explain GROUP' shows other causes, such as a missing ACL. "+
					"To cancel, run %s.\n",
				phrase.NewCommand("handover").With(remote.ExecuteArgs(m.c)...).ForGroups(pending...).Inline())
		}
		select {
		case <-ctx.Done():
			return errors.New("interrupted; the migration continues in the background")
		case <-time.After(migrationPollInterval):
		}
		switch owners, err := m.client.Migrate(ctx, m.to, m.groups, sidecars.ValidateOnly); {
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
	opposite := map[string]string{sidecars.OwnerSidecars: "handover", sidecars.OwnerUpstream: "adopt"}[m.to]
	phrase.Fprintf(m.c.Stderr, "To undo: %s\n",
		phrase.NewCommand(opposite).With(remote.ExecuteArgs(m.c)...).ForGroups(m.groups...))
}

// printWarnings names the groups whose migration may have skipped records, or did not copy all of their configuration.
func (m *migration) printWarnings(ctx context.Context) {
	warnings := m.client.MigrationWarnings(ctx, m.groups)
	for _, id := range m.groups {
		for warning := range strings.Lines(warnings[id]) {
			m.warn(id, strings.TrimSpace(warning))
		}
	}
}

// describe returns the text to print for a group. An unknown group may be mistyped, so it must not look migrated.
func (m *migration) describe(id string) string {
	switch owner := m.owners[id].Home; {
	case m.unused[id] && owner == sidecars.OwnerUpstream:
		return "unknown group, so nothing was migrated; any future consumers will be relayed upstream"
	case m.unused[id] && owner == sidecars.OwnerSidecars:
		return "unknown group, so there is nothing to migrate"
	}
	return sidecars.DescribeOwner(m.owners[id])
}
