package groups

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/audit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// origin is where the wanted positions come from.
type origin int

const (
	fromSeek     origin = iota // a target that the user has named
	fromHistory                // the group's own past
	fromBackfill               // the ends of the ranges that a backfill has finished
	fromGroup                  // another group of the same cluster
	fromImport                 // a file or another cluster, which may have different topics with the same names
)

// isCopy reports whether the positions are the present offsets of a group.
func (o origin) isCopy() bool { return o == fromGroup || o == fromImport }

// eventCommand returns the subcommand that a group's event names beside its action, or "".
func (o origin) eventCommand() string {
	return map[origin]string{fromHistory: "undo", fromGroup: "clone", fromImport: "import"}[o]
}

// reset is one run of a subcommand that changes offsets.
type reset struct {
	invocation *subcommand.Invocation
	client     *sidecars.Client
	from       origin
	result     *resetResult
	// skips is the result's list of failures, which also end up in the subcommand's error.
	skips *offsets.Skipped
}

func newReset(c *subcommand.Invocation, client *sidecars.Client, from origin, result *resetResult) *reset {
	return &reset{invocation: c, client: client, from: from, result: result, skips: &result.Skipped}
}

// resetGroup commits the positions that find returns. It calls find only after waiting for the group to become empty,
// because members can still commit until then.
func resetGroup(
	c *subcommand.Invocation, group string, from origin, result *resetResult,
	find func(context.Context, *sidecars.Client, *offsets.Skipped) ([]offsets.Position, error),
) error {
	use := sidecars.AdminIfNamed
	if from == fromHistory {
		use = sidecars.AdminIfConfigured
	}
	ctx, client, done, err := connect(c, use)
	if err != nil {
		return err
	}
	defer done()

	if err := waitUntilEmpty(ctx, c, client.Kafka, group); err != nil {
		return err
	}

	r := newReset(c, client, from, result)
	wanted, err := find(ctx, client, r.skips)
	if err != nil {
		return err
	}
	return r.apply(ctx, wanted)
}

// apply commits the wanted positions and verifies them or, without --execute, prints what would change.
func (r *reset) apply(ctx context.Context, wanted []offsets.Position) error {
	wanted, err := dropInvalid(ctx, r.client.Kafka, wanted, r.from, r.skips)
	if err != nil {
		return err
	}
	if err := clampToLogStart(ctx, r.client.Kafka, wanted, r.from, r.invocation.Stderr); err != nil {
		return err
	}

	if r.invocation.Bool("live") {
		return r.applyLive(ctx, wanted)
	}
	succeeded, err := r.applyStopped(ctx, wanted)
	return cmp.Or(err, r.skips.Err(succeeded))
}

// applyStopped is apply for valid positions of groups without members. It reports whether any succeeded.
func (r *reset) applyStopped(ctx context.Context, wanted []offsets.Position) (succeeded bool, err error) {
	c := r.invocation
	plan, err := planChanges(ctx, c, r.client, wanted, r.skips)
	if err != nil {
		return false, err
	}
	r.result.putRows(rowsOf(plan.changes, stateBefore(c)))
	r.result.AlreadyCorrect = plan.alreadyCorrect
	r.result.NewGroups = slices.Concat(plan.newGroups, plan.lookalikes)
	printNewGroups(ctx, c, r.client.Kafka, plan.newGroups)

	// A seek that is refused skips nothing.
	isRefused := len(plan.unblocked()) == 0 && len(*r.skips) > 0
	if !isRefused {
		saved, err := r.saveSkips(ctx, plan.unblocked())
		if err != nil {
			return false, err
		}
		defer saved.printNextStep(ctx, r.client)
	}

	if !c.Bool("execute") {
		r.printPlan(ctx, plan)
		return len(plan.unblocked()) > 0 || plan.alreadyCorrect > 0, nil
	}

	done, err := r.executePlan(ctx, plan, wanted)

	// The offsets that were already correct are awaited too: an earlier run may have ended before they were mirrored.
	awaitMirrored(ctx, c, r.client, slices.Concat(plan.recommits, offsets.NewPositions(done)), r.skips)
	return len(done) > 0 || plan.alreadyCorrect > 0, err
}

// executePlan commits a plan, and prints the result and how to undo it. It returns the changes that took effect, even
// with an error.
func (r *reset) executePlan(ctx context.Context, plan *changePlan, wanted []offsets.Position) (done []offsets.Change, err error) {
	c := r.invocation
	if err := recommit(ctx, c, r.client.Kafka, plan.recommits, r.skips); err != nil {
		return nil, err
	}
	changes := plan.unblocked()
	if len(changes) == 0 {
		r.printPlan(ctx, plan)
		return nil, nil
	}

	before := undoPoint()
	done, err = commit(ctx, r.client.Kafka, changes, offsets.ByGroup(wanted), r.skips, c.Progress("groups committed"))
	r.record(ctx, done)

	writeRows(c.Stdout, r.result.putRows(rowsOf(done, rowChanged)), "")
	phrase.Fprintf(c.Stdout, "%s changed and verified, %d already correct.\n",
		phrase.Quantity(len(done), "offset"), plan.alreadyCorrect)
	printUndo(ctx, c, r.client, done, plan.newGroups, before)
	if err != nil {
		return done, fmt.Errorf("stopped after %d of %s: %w", len(done), phrase.Quantity(len(changes), "offset"), err)
	}
	return done, nil
}

// record adds an event to each group whose offsets were changed.
func (r *reset) record(ctx context.Context, done []offsets.Change) {
	groups := offsets.ByGroup(offsets.NewPositions(done))
	var events []audit.Change
	for _, id := range slices.Sorted(maps.Keys(groups)) {
		event := audit.Change{Group: id, Command: r.from.eventCommand()}
		for _, p := range groups[id] {
			event.Targets = append(event.Targets, group.Target{Topic: p.Topic, Partition: p.Partition, Offset: p.Offset})
		}
		events = append(events, event)
	}
	audit.Record(ctx, r.invocation, r.client, group.ResetAction, events...)
}

// printPlan prints what would change. That includes the blocked changes, for which the user may stop the consumers.
func (r *reset) printPlan(ctx context.Context, plan *changePlan) {
	c := r.invocation
	writeRows(c.Stdout, rowsOf(plan.changes, stateBefore(c)), "")
	previewSkipped(ctx, c, r.client.Kafka, plan.changes)
	printSaveHint(c, r.from, plan.changes)

	unblocked := len(plan.unblocked())
	summary := phrase.Quantity(unblocked, "offset") + " to change"
	if blocked := len(plan.changes) - unblocked; blocked > 0 {
		summary += fmt.Sprintf(", %d blocked by active members", blocked)
	}
	phrase.Fprintf(c.Stdout, "%s, %d already correct. %s\n",
		summary, plan.alreadyCorrect, subcommand.DryRunNotice(unblocked > 0))
}

// offsetText formats an offset for a table, with "-" for a negative one.
func offsetText(offset int64) string {
	if offset < 0 {
		return "-"
	}
	return fmt.Sprint(offset)
}

// printNewGroups lists the groups that would be created. For a single group it also suggests a similar existing name.
func printNewGroups(ctx context.Context, c *subcommand.Invocation, k *remote.Kafka, newGroups []string) {
	if len(newGroups) == 0 {
		return
	}
	if len(newGroups) > 1 {
		phrase.Fprintf(c.Stdout, "%d new groups: %s\n\n", len(newGroups), phrase.ShortList(newGroups, " and "))
		return
	}

	// An error only costs the suggestion. A group that the user has named, such as a clone's source, is not suggested.
	listed, _, _ := k.FindGroups(ctx, newGroups[0])
	others := slices.DeleteFunc(listed.Groups(), func(name string) bool { return slices.Contains(c.Args, name) })
	phrase.Fprintf(c.Stdout, "New group: %s does not exist at %s%s\n\n",
		phrase.Group(newGroups[0]), k.Label, phrase.DidYouMean(newGroups[0], others))
}
