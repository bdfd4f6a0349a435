package groups

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/urfave/cli/v2"
)

// liveFlags replace waitFlag in the subcommands that can change a running group.
func liveFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{
			Name:  "live",
			Usage: "change the offsets while the group's consumers keep running, and wait until they have followed",
		},
		&cli.DurationFlag{
			Name: "release-timeout", DefaultText: releaseTimeoutDefault,
			Usage: "with --live, remove any member that keeps the command waiting for `TIME`",
		},
		&cli.DurationFlag{
			Name: "wait", DefaultText: "2m with --live, otherwise 0s",
			Usage: "with --execute, wait up to `TIME` for the consumers to follow or, without --live, " +
				"for the group to become empty; killed consumers remain members until their session times out",
		},
	}
}

// applyLive is apply with --live.
func (r *reset) applyLive(ctx context.Context, plan *offsets.Plan) (err error) {
	c := r.invocation
	seeks := r.printLiveSeeks(ctx, plan)
	defer func() {
		for _, s := range seeks {
			r.result.Running = append(r.result.Running, *s.impact)
		}
	}()

	// A group that the sidecars do not coordinate gets a plain commit, which checks that it has no members.
	succeeded := false
	if plan.HasCommits() {
		succeeded, err = r.applyCommits(ctx, plan)
		if err != nil {
			return err
		}
	}

	if len(seeks) == 0 {
		return r.skips.Err(succeeded)
	}

	// Only 'groups seek' has --save, and it changes a single group.
	saved, err := r.saveSkips(ctx, seeks[0].widest)
	if err != nil {
		return err
	}
	if !r.options.execute {
		phrase.Fprintf(c.Stdout, "%s\n", subcommand.DryRunNotice(true))
		return r.skips.PartialFailure()
	}

	seekErr := r.runLiveSeeks(ctx, plan, seeks, succeeded)
	if err := saved.widen(seeks[0].changes()); err != nil {
		return err
	}
	saved.dropCommitted(ctx, seeks[0])
	saved.printNextStep(ctx)
	return seekErr
}

// printLiveSeeks prints the seeks of a plan, and returns them ready to be sent.
func (r *reset) printLiveSeeks(ctx context.Context, plan *offsets.Plan) (seeks []*liveSeek) {
	for _, planned := range plan.Seeks {
		seek := newLiveSeek(newProgress(r.invocation, planned.Group), planned)
		for _, topic := range planned.Changelogs {
			seek.announce(topic, "leaving out the changelog "+topic+", whose offsets the application does not use")
		}
		writeRows(r.invocation.Stdout, r.result.putRows(seek.plannedRows()), "RECORDS")
		seek.printPlan(ctx, r)
		seek.printStarts(planned.State, &planned.Command)
		seek.warnOfSkipRisk(newSkipRisk(missingIn(planned.State.Starts), planned.State.Starts.Hidden))
		seeks = append(seeks, seek)
	}
	return seeks
}

// runLiveSeeks executes the seeks, follows them to their end and reports the result. succeeded means that the command
// has already changed another group.
func (r *reset) runLiveSeeks(ctx context.Context, plan *offsets.Plan, seeks []*liveSeek, succeeded bool) error {
	c := r.invocation
	fmt.Fprintln(c.Stdout)
	deadline := time.Now().Add(controlWait(c))
	started, othersMayHaveStarted := startLiveSeeks(ctx, seeks, deadline, r.skips)
	if len(started) == 0 && !othersMayHaveStarted {
		return r.skips.Err(succeeded)
	}
	followLiveSeeks(ctx, r.client, started, deadline)

	var changed []offsets.Position
	var riskErr error
	for _, s := range started {
		s.stopWaiting(ctx)
		s.printResult(r.result.putRows(s.finalRows()))
		anySucceeded := s.collectOutcomes(r.skips)
		succeeded = succeeded || anySucceeded
		changed = append(changed, offsets.NewPositions(s.changes())...)
		for _, row := range s.impact.Starts {
			changed = append(changed, offsets.Position{Group: row.Group, Topic: row.Topic, Partition: row.Partition, Offset: row.To})
		}
		riskErr = errors.Join(riskErr, s.skipRiskError())
	}
	*r.skips = append(*r.skips, plan.AwaitMirrored(ctx, changed)...)

	// Offsets may have changed even where no consumer has followed, so the error must not say that nothing was done.
	switch {
	case len(*r.skips) == 0:
		return exit.PartialError(riskErr)
	case succeeded:
		return exit.PartialError(errors.Join(r.skips.List("not every partition has followed:"), riskErr))
	}
	return errors.Join(r.skips.List("no partition is known to have followed:"), riskErr)
}

// startLiveSeeks sends the seeks, returns those that were accepted, and adds the others to skips. Of the others, one
// that got no response may have started too.
func startLiveSeeks(
	ctx context.Context, seeks []*liveSeek, deadline time.Time, skips *offsets.Skipped,
) (started []*liveSeek, othersMayHaveStarted bool) {
	for _, s := range seeks {
		if ctx.Err() != nil {
			skips.AddGroup(s.group, errors.New("not attempted: interrupted"))
			continue
		}

		if err := s.start(ctx, deadline); err != nil {
			skips.AddGroup(s.group, err)
			if !sidecars.IsRefusal(err) {
				othersMayHaveStarted = true
			}
			continue
		}
		s.noteStoredStarts(s.state)
		started = append(started, s)
	}
	return started, othersMayHaveStarted
}

// followLiveSeeks polls the seeks until none is open, the deadline has passed, or the command is interrupted.
func followLiveSeeks(ctx context.Context, client *sidecars.Client, seeks []*liveSeek, deadline time.Time) {
	var states []*group.Description
	for _, s := range seeks {
		states = append(states, s.state)
	}

	for slices.ContainsFunc(seeks, (*liveSeek).isOpen) && time.Now().Before(deadline) {
		if !nextPoll(ctx, states...) {
			return
		}
		for _, s := range seeks {
			if s.isOpen() {
				s.refresh(ctx, client)
			}
		}
	}
}
