package groups

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/audit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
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

func checkLiveFlags(c *subcommand.Invocation) error {
	if c.IsSet("release-timeout") && !c.Bool("live") {
		return c.UsageError("--release-timeout requires --live")
	}
	return checkReleaseTimeout(c)
}

// applyLive is apply with --live. The positions must be valid.
func (r *reset) applyLive(ctx context.Context, wanted []offsets.Position) error {
	c := r.invocation
	if len(wanted) == 0 {
		return r.skips.TotalFailure()
	}
	if err := r.client.CheckControl(ctx, wanted[0].Group, "--live"); err != nil {
		return err
	}
	seeks, uncoordinated, err := r.planLiveSeeks(ctx, wanted)
	defer func() {
		for _, s := range seeks {
			r.result.Running = append(r.result.Running, *s.impact)
		}
	}()
	if err != nil {
		return err
	}

	// A group that the sidecars do not coordinate gets a plain commit, which checks that it has no members.
	succeeded := false
	if len(uncoordinated) > 0 {
		succeeded, err = r.applyStopped(ctx, uncoordinated)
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
	if !c.Bool("execute") {
		phrase.Fprintf(c.Stdout, "%s\n", subcommand.DryRunNotice(true))
		return r.skips.PartialFailure()
	}

	seekErr := r.runLiveSeeks(ctx, seeks, succeeded)
	if err := saved.widen(seeks[0].changes()); err != nil {
		return err
	}
	saved.printNextStep(ctx, r.client)
	return seekErr
}

// planLiveSeeks plans and prints a seek for each group that the sidecars coordinate at present. It also returns the
// positions of the other groups.
func (r *reset) planLiveSeeks(
	ctx context.Context, wanted []offsets.Position,
) (seeks []*liveSeek, uncoordinated []offsets.Position, err error) {
	c := r.invocation
	groups := offsets.ByGroup(wanted)
	err = offsets.EachGroup(ctx, slices.Sorted(maps.Keys(groups)), r.skips, c.Progress("groups checked"), func(id string) error {
		targets := commandTargets(groups[id], r.skips)
		if len(targets) == 0 {
			return nil
		}

		seek, err := r.planLiveSeek(ctx, id, targets)
		if errors.Is(err, kerr.GroupIDNotFound) {
			uncoordinated = append(uncoordinated, groups[id]...)
			return nil
		}
		if err != nil {
			return err
		}

		writeRows(c.Stdout, r.result.putRows(seek.plannedRows()), "RECORDS")
		seek.printPlan(ctx, r.client.Kafka, r.from)
		seeks = append(seeks, seek)
		return nil
	})
	return seeks, uncoordinated, err
}

// commandTargets returns the targets for the available positions, and adds the others to skips. A partition whose
// committed offset is already correct is included, because its consumer may be further on.
func commandTargets(wanted []offsets.Position, skips *offsets.Skipped) (targets []group.Target) {
	for _, p := range wanted {
		if p.UnavailableErr != nil {
			skips.AddPartition(p, "%v", p.UnavailableErr)
			continue
		}
		target := group.Target{Topic: p.Topic, Partition: p.Partition, Offset: p.Offset, Metadata: p.Metadata}
		targets = append(targets, target)
	}
	return targets
}

// planLiveSeek validates the seek of one group at the sidecars.
func (r *reset) planLiveSeek(ctx context.Context, id string, targets []group.Target) (*liveSeek, error) {
	c := r.invocation
	cmd := group.Command{
		Author:         audit.Author(c),
		ID:             rand.Text(),
		Action:         group.SeekAction,
		Targets:        targets,
		DeadlineMillis: releaseTimeoutMillis(c),
	}
	cmd.Command = r.from.eventCommand()
	state, err := r.client.Validate(ctx, id, &cmd)
	if errors.Is(err, kerr.InvalidRequest) {
		return nil, fmt.Errorf("%w. A group whose consumers have stopped does not need --live", err)
	}
	if err != nil {
		return nil, err
	}

	output := newProgress(c, id)
	if err := output.fitSeekToFramework(state, &cmd); err != nil {
		return nil, err
	}
	committed, err := r.client.Kafka.CommittedOffsets(ctx, id)
	if err != nil {
		return nil, err
	}
	if err := markForward(ctx, r.client.Kafka, c.String("to"), cmd.Targets, committed); err != nil {
		return nil, err
	}
	return newLiveSeek(output, cmd, state, committed), nil
}

// markForward keeps a seek to the log's end, or by a positive distance, from moving back a consumer that gets further
// before the offset is written. An offset beyond the end of its log must still move back.
func markForward(
	ctx context.Context, k *remote.Kafka, to string, targets []group.Target, committed kadm.OffsetResponses,
) error {
	if to != "latest" && !strings.HasPrefix(to, "+") {
		return nil
	}

	var selected selection
	for _, t := range targets {
		selected.add(t.Topic, t.Partition)
	}

	// The ends are read after the commits, so a healthy consumer's commit cannot be beyond them.
	endOf, err := k.ListOffsets(ctx, remote.LogEnd, selected.topics()...)
	if err != nil {
		return err
	}
	for i, t := range targets {
		end, err := endOf(t.Topic, t.Partition)
		targets[i].OnlyForward = err == nil && offsets.In(committed, t.Topic, t.Partition) <= end
	}
	return nil
}

// runLiveSeeks executes the seeks, follows them to their end and reports the result. succeeded means that the command
// has already changed another group.
func (r *reset) runLiveSeeks(ctx context.Context, seeks []*liveSeek, succeeded bool) error {
	c := r.invocation
	fmt.Fprintln(c.Stdout)
	deadline := time.Now().Add(controlWait(c))
	started, othersMayHaveStarted := startLiveSeeks(ctx, r.client, seeks, deadline, r.skips)
	if len(started) == 0 && !othersMayHaveStarted {
		return r.skips.Err(succeeded)
	}
	followLiveSeeks(ctx, r.client, started, deadline)

	var changed []offsets.Position
	for _, s := range started {
		s.stopWaiting(ctx)
		s.printResult(r.result.putRows(s.finalRows()))
		anySucceeded := s.collectOutcomes(r.skips)
		succeeded = succeeded || anySucceeded
		changed = append(changed, offsets.NewPositions(s.changes())...)
	}
	awaitMirrored(ctx, c, r.client, changed, r.skips)

	// Offsets may have changed even where no consumer has followed, so the error must not say that nothing was done.
	switch {
	case len(*r.skips) == 0:
		return nil
	case succeeded:
		return exit.PartialError(r.skips.List("not every partition has followed:"))
	}
	return r.skips.List("no partition is known to have followed:")
}

// startLiveSeeks sends the seeks, returns those that were accepted, and adds the others to skips. Of the others, one
// that got no response may have started too.
func startLiveSeeks(
	ctx context.Context, client *sidecars.Client, seeks []*liveSeek, deadline time.Time, skips *offsets.Skipped,
) (started []*liveSeek, othersMayHaveStarted bool) {
	for _, s := range seeks {
		if ctx.Err() != nil {
			skips.AddGroup(s.group, errors.New("not attempted: interrupted"))
			continue
		}

		if err := s.start(ctx, client, deadline); err != nil {
			skips.AddGroup(s.group, err)
			if !sidecars.IsRefusal(err) {
				othersMayHaveStarted = true
			}
			continue
		}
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
