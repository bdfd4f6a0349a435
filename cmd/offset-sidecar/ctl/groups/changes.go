package groups

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/audit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// maxRaisedNotices is how many raised offsets a command lists one by one.
const maxRaisedNotices = 20

// resetOptions has the flags of a subcommand that changes offsets.
type resetOptions struct {
	offsets.Options
	execute bool
	// hasLiveFlag is set if the subcommand has --live, whether or not that is given.
	hasLiveFlag bool
	// emptyWait is how long to wait for groups to become empty. A dry run and a live seek do not need that.
	emptyWait time.Duration

	// save and target are the values of --save and --to. Only 'groups seek' sets them.
	save   string
	target seekTarget
}

// parseResetOptions parses the changeFlags, and the liveFlags or waitFlag.
func parseResetOptions(c *subcommand.Invocation, from offsets.Origin) (resetOptions, error) {
	author := audit.Author(c)
	o := resetOptions{execute: c.Bool("execute")}
	o.Options = offsets.Options{
		Origin: from, User: author.User, Reason: author.Reason, ReleaseTimeout: c.Duration("release-timeout"),
		Progress: c.Progress,
	}
	o.Live, o.hasLiveFlag = c.Value("live").(bool)
	if o.execute && !o.Live {
		o.emptyWait = max(0, c.Duration("wait"))
	}

	if c.IsSet("release-timeout") && !o.Live {
		return o, c.UsageError("--release-timeout requires --live")
	}
	return o, checkReleaseTimeout(c)
}

// reset is one run of a subcommand that changes offsets. Package offsets decides, and a reset prints.
type reset struct {
	invocation *subcommand.Invocation
	client     *sidecars.Client
	options    resetOptions
	result     *resetResult
	// skips is the result's list of failures, which also end up in the subcommand's error.
	skips *offsets.Skipped
}

func newReset(c *subcommand.Invocation, client *sidecars.Client, options resetOptions, result *resetResult) *reset {
	return &reset{invocation: c, client: client, options: options, result: result, skips: &result.Skipped}
}

// resetGroup commits the positions that find returns. It calls find only after waiting for the group to become empty,
// because members can still commit until then.
func resetGroup(
	c *subcommand.Invocation, group string, options resetOptions, result *resetResult,
	find func(context.Context, *sidecars.Client, *offsets.Skipped) ([]offsets.Position, error),
) error {
	use := sidecars.AdminIfNamed
	if options.Origin == offsets.FromHistory {
		use = sidecars.AdminIfConfigured
	}
	ctx, client, done, err := connect(c, use)
	if err != nil {
		return err
	}
	defer done()

	r := newReset(c, client, options, result)
	if err := r.awaitEmpty(ctx, group); err != nil {
		return err
	}
	wanted, err := find(ctx, client, r.skips)
	if err != nil {
		return err
	}
	return r.apply(ctx, wanted)
}

// apply plans the change to the wanted positions, and executes it or, without --execute, prints it.
func (r *reset) apply(ctx context.Context, wanted []offsets.Position) error {
	plan, err := offsets.NewPlan(ctx, r.client, wanted, r.options.Options)
	r.printRaised(plan.Raised)
	r.addSkips(ctx, plan)
	if err != nil {
		return err
	}

	if r.options.Live {
		return r.applyLive(ctx, plan)
	}
	succeeded, err := r.applyCommits(ctx, plan)
	return cmp.Or(err, r.skips.Err(succeeded))
}

// applyCommits is apply for the groups that get a plain commit. It reports whether any position has succeeded.
func (r *reset) applyCommits(ctx context.Context, plan *offsets.Plan) (succeeded bool, err error) {
	c := r.invocation
	r.result.putRows(rowsOf(plan.Changes, stateBefore(c)))
	r.result.AlreadyCorrect = plan.AlreadyCorrect
	r.result.NewGroups = slices.Clone(plan.NewGroups)
	for _, l := range plan.Lookalikes {
		c.Warnf("new group %s differs from existing group %s only in case or Unicode form\n", l.Group, l.Existing)
		r.result.NewGroups = append(r.result.NewGroups, l.Group)
	}
	printNewGroups(ctx, c, r.client.Kafka, plan.NewGroups)

	// A seek that is refused skips nothing.
	isRefused := len(plan.Unblocked()) == 0 && len(*r.skips) > 0
	if !isRefused {
		saved, err := r.saveSkips(ctx, plan.Unblocked())
		if err != nil {
			return false, err
		}
		defer saved.printNextStep(ctx)
	}

	if !r.options.execute {
		r.printPlan(ctx, plan)
		return len(plan.Unblocked()) > 0 || plan.AlreadyCorrect > 0, nil
	}

	before := undoPoint()
	committed, err := plan.Commit(ctx)
	*r.skips = append(*r.skips, committed.Skipped...)
	if committed.HasBegun {
		r.printCommitted(ctx, plan, committed, before)
	} else if err == nil {
		r.printPlan(ctx, plan)
	}

	*r.skips = append(*r.skips, plan.AwaitMirrored(ctx, committed.Stored)...)
	return len(committed.Done) > 0 || plan.AlreadyCorrect > 0, err
}

func (r *reset) printRaised(raised []offsets.Raised) {
	out := r.invocation.Stderr
	for _, p := range raised[:min(len(raised), maxRaisedNotices)] {
		phrase.Fprintf(out, "%s: offset %d is before the start of the log; using %d\n",
			phrase.Partition(p.Topic, p.Partition), p.Wanted, p.Offset)
	}
	if more := len(raised) - maxRaisedNotices; more > 0 {
		phrase.Fprintf(out, "using the start of the log for %s\n", phrase.Quantity(more, "more offset"))
	}
}

// printCommitted prints the changes that were made after the given time, and how to undo them.
func (r *reset) printCommitted(ctx context.Context, plan *offsets.Plan, committed offsets.Committed, before time.Time) {
	c := r.invocation
	audit.WarnIfLost(c, committed.EventErr)
	writeRows(c.Stdout, r.result.putRows(rowsOf(committed.Done, rowChanged)), "")
	phrase.Fprintf(c.Stdout, "%s changed and verified, %d already correct.\n",
		phrase.Quantity(len(committed.Done), "offset"), plan.AlreadyCorrect)
	printUndo(ctx, c, r.client, committed.Done, plan.NewGroups, before)
}

// printPlan prints what would change. That includes the blocked changes, for which the user may stop the consumers.
func (r *reset) printPlan(ctx context.Context, plan *offsets.Plan) {
	c := r.invocation
	writeRows(c.Stdout, rowsOf(plan.Changes, stateBefore(c)), "")
	r.previewSkipped(ctx, plan.Changes)
	r.printSaveHint(plan.Changes)

	unblocked := len(plan.Unblocked())
	summary := phrase.Quantity(unblocked, "offset") + " to change"
	if blocked := len(plan.Changes) - unblocked; blocked > 0 {
		summary += fmt.Sprintf(", %d blocked by active members", blocked)
	}
	phrase.Fprintf(c.Stdout, "%s, %d already correct. %s\n",
		summary, plan.AlreadyCorrect, subcommand.DryRunNotice(unblocked > 0))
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
