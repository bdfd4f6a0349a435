package groups

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/audit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/urfave/cli/v2"
)

const noRate = "off"

func throttleFlags() []cli.Flag {
	return slices.Concat([]cli.Flag{
		&cli.StringFlag{
			Name: "rate", Usage: "deliver at most `N` records a second to all members together, or off to end the limit",
		},
		&cli.StringFlag{
			Name: "until", Usage: "end the limit automatically at `TIME`: " + phrase.FutureTimeHelp, DefaultText: "never",
		},
		&cli.BoolFlag{
			Name:  "force",
			Usage: "set the limit even if it would slow another group with the same client id, or miss an older sidecar's pod",
		},
	}, changeFlags(), followFlags())
}

// throttleResult is the JSON output of 'groups throttle'.
type throttleResult struct {
	subcommand.Outcome
	memberImpact
	// The new limit, in records per second, or null for `--rate off`.
	Rate *int64 `json:"rate"`
	// When it ends by itself.
	Until time.Time `json:"until,omitzero"`
	// The limit that it replaces or ends, with its user and reason.
	Replaced *group.Limit `json:"replaced,omitempty"`
	// Whether the members revoke their partitions once, to drop the records that they have prefetched.
	Revokes bool `json:"revokes"`
	// Whether the sidecars have accepted the command. It then stays in force, even if the members have not followed.
	Accepted bool `json:"accepted"`
	// Whether the members have finished that revocation, if there is one.
	Followed bool `json:"followed"`
}

// throttleChange sets, changes or ends the rate limit of one group.
type throttleChange struct {
	controlChange
	result *throttleResult
	// prefetchErr is set if a partition without an offset prevents the revocation.
	prefetchErr error
}

func groupsThrottle(c *subcommand.Invocation, result *throttleResult) error {
	id, err := groupArg(c)
	if err != nil {
		return err
	}
	result.Group = id
	cmd, err := parseThrottleCommand(c)
	if err != nil {
		return err
	}
	result.Until = cmd.Until
	if cmd.Rate > 0 {
		result.Rate = &cmd.Rate
	}

	ctx, client, done, err := connect(c, sidecars.AdminIfNamed)
	if err != nil {
		return err
	}
	defer done()

	t := &throttleChange{progress: newProgress(c, id), client: client, cmd: cmd, result: result}
	t.impact = &result.memberImpact
	hasEffect, err := t.plan(ctx)
	if err != nil {
		return err
	}
	if hasEffect && c.Bool("execute") {
		return t.run(ctx)
	}

	phrase.Fprintf(c.Stdout, "%s\n", subcommand.DryRunNotice(hasEffect))
	if c.Bool("execute") {
		// An earlier command may have ended before Kafka had it.
		return exit.PartialError(t.copyError(ctx, t.awaitCopy(ctx, t.planned)))
	}
	return nil
}

// parseThrottleCommand returns the command that the flags describe.
func parseThrottleCommand(c *subcommand.Invocation) (cmd group.Command, err error) {
	cmd = group.Command{
		Author: audit.Author(c), ID: rand.Text(), Action: group.ThrottleAction,
		Targets: []group.Target{{Partition: group.AllPartitions}},
		Force:   c.Bool("force"), DeadlineMillis: releaseTimeoutMillis(c),
	}

	if text := c.String("rate"); text != noRate {
		cmd.Rate, err = strconv.ParseInt(text, 10, 64)
		if err != nil || cmd.Rate < 1 || cmd.Rate > group.MaxRate {
			return cmd, c.UsageError(fmt.Sprintf("--rate needs a whole number of records a second from 1 to %d, or off; "+
				"to stop the group, use 'offset-sidecar groups pause'", group.MaxRate))
		}
	} else if c.IsSet("until") {
		return cmd, c.UsageError("--rate off ends the limit at once; remove --until")
	}

	cmd.Until, err = parseUntil(c)
	if err != nil {
		return cmd, err
	}
	return cmd, checkReleaseTimeout(c)
}

// plan validates the command and prints its effect. It reports whether there is one.
func (t *throttleChange) plan(ctx context.Context) (hasEffect bool, err error) {
	if err := t.client.CheckControl(ctx, t.group, "'groups throttle'"); err != nil {
		return false, err
	}

	// 0.9.0 would only say that the command is malformed.
	if d, err := t.client.Validate(ctx, t.group, nil); err == nil && !d.KnowsLimits {
		return false, t.refusal(errors.New("the active sidecar runs 0.9.0 or older, which has no rate limits; " +
			"upgrade all sidecars first ('offset-sidecar members' lists the versions)"))
	}
	d, err := t.validate(ctx)
	if err != nil {
		return false, t.refusal(err)
	}

	t.planned = d
	t.cmd.Replaces = new(d.Control.LimitID())
	t.result.Replaced = d.Control.Limit
	t.printChange(d.Control.Limit)
	if d.Control.Tightens(t.cmd.Rate) && len(d.Members) > 0 {
		t.planRevocation(d)
	}
	return t.cmd.Rate > 0 || d.Control.Limit != nil, nil
}

// printChange prints the new limit, and the one that it replaces. old may be nil.
func (t *throttleChange) printChange(old *group.Limit) {
	out, name := t.invocation.Stdout, phrase.Group(t.group)
	switch {
	case t.cmd.Rate > 0:
		phrase.Fprintf(out, "Limiting group %s to %s, over all its members, %s.\n",
			name, report.FormatLimit(t.cmd.Rate), t.until("groups throttle --rate off"))
	case old == nil:
		phrase.Fprintf(out, "Group %s has no rate limit.\n", name)
	default:
		phrase.Fprintf(out, "Ending the rate limit of group %s. It will read its backlog at full speed.\n", name)
	}
	if old == nil {
		return
	}

	phrase.Fprintf(out, "The previous limit was %s\n", report.DescribeLimit(old))
	if t.cmd.Rate > 0 && old.Outlasts(t.cmd.Until) {
		t.announceWarning("until", fmt.Sprintf("the replaced limit of %s%s would have lasted longer, and does not "+
			"come back: from %s on, the group has no limit", report.FormatLimit(old.Rate),
			group.Author{User: old.User}.Attribution(), t.cmd.Until.Format(time.RFC3339)))
	}
}

// planRevocation prints what happens to the records that the members have prefetched.
func (t *throttleChange) planRevocation(d *group.Description) {
	out := t.invocation.Stdout
	hasPartitions := func(m group.MemberDescription) bool { return len(m.Partitions) > 0 }
	switch {
	case len(d.Control.Pauses) > 0 && !slices.ContainsFunc(d.Members, hasPartitions):
		phrase.Fprintf(out, "The group is paused, so the limit applies from its first record after the resume.\n")
	case d.KeepsPrefetch != "":
		// Without a rebalance, no partition needs an offset.
		t.cmd.Starts = nil
		t.announceWarning("prefetch", "the records that the consumers have prefetched are not slowed, because "+d.KeepsPrefetch)
		if risk := newSkipRisk(missingIn(d.Starts), d.Starts.Hidden); risk.exists() {
			t.prefetchErr = fmt.Errorf("the limit is in force, but does not slow what the consumers have prefetched: %s", risk)
		}
	default:
		t.result.Revokes = true
		stalled := sidecars.AddStalled(&t.cmd, d)
		phrase.Fprintf(out, "The members revoke their partitions once, to drop the records that they have prefetched.\n")
		t.impact.Affected = printImpact(out, d, t.cmd.Targets)
		t.printRemoval(&t.cmd, stalled)
		t.printStarts(d, &t.cmd)
	}
}

// run executes the command, and waits until the members have followed.
func (t *throttleChange) run(ctx context.Context) error {
	deadline := time.Now().Add(controlWait(t.invocation))
	state, err := t.client.Execute(ctx, deadline, t.group, &t.cmd)
	if err != nil {
		return t.refusal(err)
	}

	// The command is now in force, however the wait ends.
	t.result.Accepted = true
	t.noteStoredStarts(state)
	defer t.printUndo()
	if t.result.Revokes {
		if state, err = t.awaitRevocation(ctx, state, deadline); err != nil {
			return err
		}
	}
	t.result.Followed = true

	state = t.awaitCopy(ctx, state)
	if t.cmd.Rate == 0 {
		phrase.Fprintf(t.invocation.Stdout, "Ended the rate limit of group %s.\n", phrase.Group(t.group))
	} else {
		phrase.Fprintf(t.invocation.Stdout, "Limited group %s to %s. If more arrive, its lag will grow, which can trigger "+
			"an autoscaler.\n", phrase.Group(t.group), report.FormatLimit(t.cmd.Rate))
	}
	return exit.PartialError(errors.Join(t.prefetchErr, t.copyError(ctx, state)))
}

// awaitRevocation waits until the members have revoked their partitions and are reading again. It returns the latest state.
func (t *throttleChange) awaitRevocation(
	ctx context.Context, state *group.Description, deadline time.Time,
) (*group.Description, error) {
	t.members = newMemberWatch(t.planned, &t.cmd)
	for t.members.observe(state); state.Control.DropsPrefetch || state.Control.Reassign; t.members.observe(state) {
		if time.Now().After(deadline) {
			return nil, t.timeoutError(state)
		}
		t.announceBlockers(state)

		if !nextPoll(ctx, state) {
			return nil, errors.New("interrupted, which does not cancel the rate limit")
		}
		next, err := t.poll(ctx, t.client)
		if err != nil {
			return nil, err
		}
		if next != nil {
			state = next
		}
	}

	state = t.awaitMembers(ctx, state, deadline)
	return state, t.checkMembers()
}

// printUndo prints the command that restores the earlier limit, or ends the only one.
func (t *throttleChange) printUndo() {
	flags := []string{"--rate", noRate}
	if old := t.result.Replaced; old != nil {
		flags = append([]string{"--rate", fmt.Sprint(old.Rate)}, restoringArgs(old.Until, old.Author)...)
		if old.Forced || t.cmd.Force {
			flags = append(flags, "--force")
		}
	}
	undo := subcommand.Step{Command: t.commandLine(group.ThrottleAction, flags)}
	phrase.Fprintf(t.invocation.Stdout, "To undo: %s\n", t.invocation.AddUndo(undo))
}
