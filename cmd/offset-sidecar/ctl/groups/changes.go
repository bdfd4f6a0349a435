package groups

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"text/tabwriter"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/audit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// origin is where the wanted positions come from.
type origin int

const (
	fromTarget origin = iota // --to of 'groups seek' or 'groups undo'
	fromGroup                // another group of the same cluster
	fromImport               // a file or another cluster, which may have different topics with the same names
)

// resetGroup commits the positions that find returns. It calls find only after waiting for the group to become empty,
// because members can still commit until then.
func resetGroup(
	c *subcommand.Invocation, group string, from origin,
	find func(context.Context, *kafkaClient, *skipped) ([]position, error),
) error {
	ctx, kafka, done, err := connectGroups(c)
	if err != nil {
		return err
	}
	defer done()

	if err := waitUntilEmpty(ctx, c, kafka, group); err != nil {
		return err
	}

	var skips skipped
	wanted, err := find(ctx, kafka, &skips)
	if err != nil {
		return err
	}
	return applyPositions(ctx, c, kafka, wanted, from, &skips)
}

// applyPositions commits the wanted positions and verifies them or, without --execute, prints what would change.
// Failures are added to skips and reported in the error.
func applyPositions(
	ctx context.Context, c *subcommand.Invocation, kafka *kafkaClient, wanted []position, from origin, skips *skipped,
) error {
	wanted, err := kafka.dropInvalid(ctx, wanted, from, skips)
	if err != nil {
		return err
	}
	if err := kafka.clampToLogStart(ctx, wanted, from, c.Stderr); err != nil {
		return err
	}

	if c.Bool("live") {
		return applyLive(ctx, c, kafka, wanted, skips)
	}
	succeeded, err := commitPositions(ctx, c, kafka, wanted, skips)
	return cmp.Or(err, skips.err(succeeded))
}

// commitPositions is applyPositions for valid positions of groups without members. It reports whether any succeeded.
func commitPositions(
	ctx context.Context, c *subcommand.Invocation, kafka *kafkaClient, wanted []position, skips *skipped,
) (succeeded bool, err error) {
	plan, err := kafka.planChanges(ctx, c, wanted, skips)
	if err != nil {
		return false, err
	}
	printNewGroups(ctx, c, kafka, plan.newGroups)

	// A seek that is refused skips nothing.
	isRefused := len(plan.unblocked()) == 0 && len(*skips) > 0
	if !isRefused {
		saved, err := kafka.saveSkips(ctx, c, plan.unblocked())
		if err != nil {
			return false, err
		}
		defer saved.printNextStep(ctx, kafka)
	}

	if !c.Bool("execute") {
		kafka.printPlan(ctx, c, plan)
		return len(plan.unblocked()) > 0 || plan.alreadyCorrect > 0, nil
	}

	done, err := kafka.executePlan(ctx, c, plan, wanted, skips)

	// The offsets that were already correct are awaited too: an earlier run may have ended before they were mirrored.
	kafka.awaitMirrored(ctx, c, slices.Concat(plan.recommits, newPositions(done)), skips)
	return len(done) > 0 || plan.alreadyCorrect > 0, err
}

// executePlan commits a plan, and prints the result and how to undo it. It returns the changes that took effect, even
// with an error.
func (k *kafkaClient) executePlan(
	ctx context.Context, c *subcommand.Invocation, plan *changePlan, wanted []position, skips *skipped,
) (done []change, err error) {
	if err := k.recommit(ctx, c, plan.recommits, skips); err != nil {
		return nil, err
	}
	changes := plan.unblocked()
	if len(changes) == 0 {
		k.printPlan(ctx, c, plan)
		return nil, nil
	}

	before := undoPoint()
	done, err = k.commit(ctx, changes, byGroup(wanted), skips, c.Progress("groups committed"))
	k.recordResets(ctx, c, done)

	writeChanges(c.Stdout, done)
	phrase.Fprintf(c.Stdout, "%s changed and verified, %d already correct.\n",
		phrase.Quantity(len(done), "offset"), plan.alreadyCorrect)
	k.printUndo(ctx, c, done, plan.newGroups, before)
	if err != nil {
		return done, fmt.Errorf("stopped after %d of %s: %w", len(done), phrase.Quantity(len(changes), "offset"), err)
	}
	return done, nil
}

// recordResets adds an event to each group whose offsets were changed.
func (k *kafkaClient) recordResets(ctx context.Context, c *subcommand.Invocation, done []change) {
	groups := byGroup(newPositions(done))
	var resets []audit.Change
	for _, id := range slices.Sorted(maps.Keys(groups)) {
		reset := audit.Change{Group: id}
		for _, p := range groups[id] {
			reset.Targets = append(reset.Targets, group.Target{Topic: p.Topic, Partition: p.Partition, Offset: p.Offset})
		}
		resets = append(resets, reset)
	}
	audit.Record(ctx, c, k.Kafka, group.ResetAction, resets...)
}

// printPlan prints what would change. That includes the blocked changes, for which the user may stop the consumers.
func (k *kafkaClient) printPlan(ctx context.Context, c *subcommand.Invocation, plan *changePlan) {
	writeChanges(c.Stdout, plan.changes)
	k.previewSkipped(ctx, c, plan.changes)
	printSaveHint(c, plan.changes)

	unblocked := len(plan.unblocked())
	summary := phrase.Quantity(unblocked, "offset") + " to change"
	if blocked := len(plan.changes) - unblocked; blocked > 0 {
		summary += fmt.Sprintf(", %d blocked by active members", blocked)
	}
	phrase.Fprintf(c.Stdout, "%s, %d already correct. %s\n",
		summary, plan.alreadyCorrect, subcommand.DryRunNotice(unblocked > 0))
}

func writeChanges(w io.Writer, changes []change) {
	if len(changes) == 0 {
		return
	}

	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "GROUP\tTOPIC\tPARTITION\tFROM\tTO")
	for _, c := range changes {
		phrase.Fprintf(t, "%s\t%s\t%d\t%s\t%s\n",
			phrase.Group(c.Group), c.Topic, c.Partition, offsetText(c.oldOffset), offsetText(c.Offset))
	}
	_ = t.Flush()
	fmt.Fprintln(w)
}

// offsetText formats an offset for a table, with "-" for a negative one.
func offsetText(offset int64) string {
	if offset < 0 {
		return "-"
	}
	return fmt.Sprint(offset)
}

// printNewGroups lists the groups that would be created. For a single group it also suggests a similar existing name.
func printNewGroups(ctx context.Context, c *subcommand.Invocation, k *kafkaClient, newGroups []string) {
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
