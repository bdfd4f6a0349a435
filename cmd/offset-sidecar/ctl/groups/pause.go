package groups

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/audit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/urfave/cli/v2"
)

func pauseFlags() []cli.Flag {
	return slices.Concat(changeFlags(), limitFlags(), followFlags())
}

// followFlags returns the flags of a command that waits for a rebalance.
func followFlags() []cli.Flag {
	return []cli.Flag{
		&cli.DurationFlag{
			Name: "release-timeout", DefaultText: releaseTimeoutDefault,
			Usage: "remove any member that keeps the command waiting for `TIME`",
		},
		&cli.DurationFlag{
			Name: "wait", Value: defaultControlWait,
			Usage: "with --execute, wait up to `TIME` for the consumers to follow",
		},
	}
}

func pauseOnlyFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{
			Name: "until", Usage: "end this pause automatically at `TIME`: " + phrase.FutureTimeHelp, DefaultText: "never",
		},
		&cli.GenericFlag{
			Name: "except", Value: &subcommand.Values{}, Usage: "leave `TOPIC[:PARTITION,…]` out of this pause; may be repeated",
		},
		&cli.StringFlag{Name: "id", Usage: "give the pause this `ID`, for 'groups resume --id'", DefaultText: "a random one"},
	}
}

var resumeOnlyFlags = []cli.Flag{
	&cli.StringFlag{Name: "id", Usage: "end only the pause with this `ID`", DefaultText: "every pause"},
}

var errPausesOverwrite = errors.New("the active sidecar runs 0.9.0 or older, where this could end other people's pauses; " +
	"upgrade all sidecars first, or use that sidecar's own binary")

// pauseChange is a pause or resume of one group. plan sets its fields, and run only reads them.
type pauseChange struct {
	controlChange
	result *pauseResult

	// assignor is the group's protocol name.
	assignor string
	// resumed has the partitions that the members should get back after a resume.
	resumed []group.Partition
	// stalled has the names of the members in cmd.Stalled.
	stalled []group.MemberName
	// uncommitted has the partitions that a pause takes from the members, or that a resume covers, and that get no offset.
	uncommitted []uncommitted
}

// groupsPause returns the implementation of 'groups pause' or 'groups resume'.
func groupsPause(action group.Action) func(*subcommand.Invocation) error {
	return subcommand.WithResult(func(c *subcommand.Invocation, result *pauseResult) error {
		result.Action = action
		id, err := groupArg(c)
		if err != nil {
			return err
		}
		result.Group = id
		cmd, err := parsePauseCommand(c, action)
		if err != nil {
			return err
		}
		result.Until = cmd.Until

		ctx, client, done, err := connect(c, sidecars.AdminIfNamed)
		if err != nil {
			return err
		}
		defer done()

		p := &pauseChange{progress: newProgress(c, id), client: client, cmd: cmd, result: result}
		p.impact = &result.memberImpact
		hasEffect, err := p.plan(ctx)
		result.addTargets(p.cmd.Targets)
		if err != nil {
			return err
		}
		if hasEffect && c.Bool("execute") {
			return p.run(ctx)
		}

		phrase.Fprintf(c.Stdout, "%s\n", subcommand.DryRunNotice(hasEffect))
		switch {
		case c.Bool("execute"):
			// An earlier resume may have ended before Kafka had it.
			return exit.PartialError(p.copyError(ctx, p.awaitCopy(ctx, p.planned)))
		case action == group.ResumeAction:
			return exit.PartialError(p.awaitingError(p.planned, p.uncommitted))
		}
		return nil
	})
}

// parsePauseCommand returns the pause or resume that the flags describe.
func parsePauseCommand(c *subcommand.Invocation, action group.Action) (group.Command, error) {
	targets, err := parseSelection(c)
	if err != nil {
		return group.Command{}, err
	}
	if len(targets) == 0 {
		wholeGroup := group.Target{Partition: group.AllPartitions}
		targets = selection{wholeGroup}
	}
	cmd := group.Command{Author: audit.Author(c), ID: rand.Text(), Action: action, Targets: targets}

	// An empty variable in a script must not end everybody's pauses.
	cmd.PauseID = c.String("id")
	if c.IsSet("id") && (cmd.PauseID == "" || len(cmd.PauseID) > group.MaxAuthorBytes) {
		return group.Command{}, c.UsageError(fmt.Sprintf("--id must have 1 to %d bytes", group.MaxAuthorBytes))
	}
	if action == group.PauseAction {
		cmd.Except, err = parseExceptions(c, targets)
		if err != nil {
			return group.Command{}, err
		}
	}

	cmd.Until, err = parseUntil(c)
	if err != nil {
		return group.Command{}, err
	}

	cmd.DeadlineMillis = releaseTimeoutMillis(c)
	return cmd, checkReleaseTimeout(c)
}

// parseExceptions returns the topics and partitions of --except.
func parseExceptions(c *subcommand.Invocation, targets selection) ([]group.Target, error) {
	except, err := remote.TopicsIn(c, "except")
	isExcepted := func(t group.Target) bool { return anyCovers(except, t.Topic, t.Partition) }
	if slices.ContainsFunc(targets, isExcepted) {
		return nil, c.UsageError("--except must name only a part of each --topic")
	}
	return except, err
}

// plan validates the command and prints its effect. It reports whether there is one.
func (p *pauseChange) plan(ctx context.Context) (bool, error) {
	action := string(p.cmd.Action)
	if err := p.client.CheckControl(ctx, p.group, "'groups "+action+"'"); err != nil {
		return false, err
	}

	d, err := p.validate(ctx)
	if err == nil && !d.KeepsPausesApart {
		err = p.fitToOverwritingSidecar(d)
	}
	if err != nil {
		return false, p.refusal(err)
	}
	if err := p.checkTargets(ctx, d); err != nil {
		return false, err
	}
	if err := p.fitToFramework(ctx, d); err != nil {
		return false, p.refusal(err)
	}

	p.planned = d
	p.keptOut = d.Control.KeepsOut
	p.assignor = d.Protocol
	p.stalled = sidecars.AddStalled(&p.cmd, d)
	p.members = newMemberWatch(d, &p.cmd)
	if p.cmd.Action == group.ResumeAction {
		return p.planResume(ctx, d)
	}

	out := p.invocation.Stdout
	phrase.Fprintf(out, "Pausing %s %s.\n", p.describeScope(), p.until("groups resume"))
	fmt.Fprintln(out, "Suspend any autoscaler that watches lag, and any probe that fails while a consumer has no partitions.")
	p.result.Others = d.Control.Entries.Within(p.cmd.Targets)
	p.printPauses("Other pauses apply there too, and end on their own terms:", p.result.Others)
	p.warnAboutFramework(d, group.PauseAction)
	if len(d.Members) > 0 && !frameworkOf(d).ChecksAssignment {
		p.impact.Affected = printImpact(out, d, p.cmd.Targets)
		p.printRemoval(&p.cmd, p.stalled)
	}

	p.planPauseStarts(ctx, d)
	return true, nil
}

// fitToOverwritingSidecar lets a command through to 0.9.0 if it means the same there, so that a group can be paused
// during an upgrade.
func (p *pauseChange) fitToOverwritingSidecar(d *group.Description) error {
	d.Control.Entries = d.Control.PauseEntries(nil)
	mayShortenOthers := !p.cmd.Until.IsZero() && len(d.Control.Entries) > 0
	if p.cmd.PauseID != "" || len(p.cmd.Except) > 0 || mayShortenOthers {
		return errPausesOverwrite
	}
	p.cmd.MayOverwrite = true
	return nil
}

// checkTargets returns an error if a topic or partition does not exist, and warns of a pause that affects no member.
func (p *pauseChange) checkTargets(ctx context.Context, d *group.Description) error {
	for _, t := range p.cmd.Targets {
		if isWholeGroup := t.Topic == ""; isWholeGroup {
			continue
		}

		// It must be possible to end the pause of a topic that has since been deleted.
		namesTarget := func(rule group.Pause) bool { return covers(t, rule.Topic, rule.Partition) }
		if p.cmd.Action == group.ResumeAction && slices.ContainsFunc(d.Control.Pauses, namesTarget) {
			continue
		}

		if _, err := describeSelected(ctx, p.client.Kafka, selection{t}); err != nil {
			return err
		}
		if p.cmd.Action == group.PauseAction && len(d.Members) > 0 && !d.HasSubscriber(t.Topic) {
			p.announceWarning(t.Topic, "no member subscribes to topic "+t.Topic)
		}
	}
	return nil
}

// planResume is the rest of plan for a resume.
func (p *pauseChange) planResume(ctx context.Context, d *group.Description) (hasEffect bool, err error) {
	// An earlier resume may still be waiting for a member that this one can remove. It then has an effect even though
	// nothing is paused.
	endsWait := d.Control.Reassign && p.cmd.Removal() != nil
	p.selectPauses(d)
	if !endsWait {
		p.dropUnpausedTargets(d.Control.Pauses)
	}
	if len(p.cmd.Targets) == 0 {
		p.printPauses("These pauses stay in force:", p.result.Others)
		if p.cmd.PauseID != "" && slices.ContainsFunc(p.result.Others, group.PauseEntry.HasLostID) {
			return false, exit.PartialError(errors.New("the group is still paused, by a pause whose id was lost in a " +
				"rollback or a recovery; if that is yours, resume it with the id above"))
		}
		return false, nil
	}

	phrase.Fprintf(p.invocation.Stdout, "Resuming %s.\n", p.describe(p.cmd.Targets))
	p.printPauses("This ends:", p.result.Ended)
	p.printPauses("These pauses stay in force:", p.result.Others)
	if len(d.Members) > 0 {
		p.impact.Affected = printImpact(p.invocation.Stdout, d, nil)
		p.printRemoval(&p.cmd, p.stalled)
	}

	p.printStarts(d, &p.cmd)
	p.warnOfSkipRisk(newSkipRisk(missingIn(d.Starts), d.Starts.Hidden))

	p.resumed, err = p.partitionsToReassign(ctx, d)
	p.uncommitted = pausedWithoutOffset(d, p.resumed)
	if len(d.Members) == 0 {
		p.uncommitted = p.awaitingIn(d)
	}
	return true, err
}

// selectPauses makes a resume name the pauses that its plan shows, so that it ends none that is made later.
func (p *pauseChange) selectPauses(d *group.Description) {
	p.result.Ended = d.Control.Entries.EndedBy(&p.cmd)
	p.cmd.Ends = []group.PauseRef{}
	var targets []group.Target
	for _, e := range p.result.Ended {
		p.cmd.Ends = append(p.cmd.Ends, e.PauseRef)
		targets = append(targets, e.Targets...)
	}

	// By itself, --id stands for that pause's targets.
	if p.cmd.PauseID != "" && !p.invocation.IsSet("topic") && len(targets) > 0 {
		p.cmd.Targets = targets
	}
	p.result.Others = d.Control.Entries.With(&p.cmd, time.Now()).Within(p.cmd.Targets)
}

// dropUnpausedTargets removes from a resume each target in which it has nothing to do, with a notice.
func (p *pauseChange) dropUnpausedTargets(rules group.Pauses) {
	var kept []group.Target
	for _, t := range p.cmd.Targets {
		awaitsOffset := func(rule group.Pause) bool { return rule.AwaitsOffset && overlaps(t, rule) }
		switch {
		case len(p.result.Ended.Within([]group.Target{t})) > 0 || slices.ContainsFunc(rules, awaitsOffset):
			kept = append(kept, t)
		case p.cmd.PauseID != "":
			phrase.Fprintf(p.invocation.Stdout, "No pause of %s has the id %s.\n", p.describe([]group.Target{t}), p.cmd.PauseID)
		default:
			phrase.Fprintf(p.invocation.Stdout, "Not paused: %s.\n", p.describe([]group.Target{t}))
		}
	}
	p.cmd.Targets = kept
}

// partitionsToReassign returns the partitions whose last pause a resume ends, in the topics that have a subscriber.
func (p *pauseChange) partitionsToReassign(ctx context.Context, d *group.Description) ([]group.Partition, error) {
	partitions, err := subscribedPartitions(ctx, p.client.Kafka, d)
	after := p.pausesAfter(d)
	return slices.DeleteFunc(partitions, func(partition group.Partition) bool {
		return !d.Control.Pauses.Has(partition) || after.Has(partition) || p.leavesOut(partition)
	}), err
}

// subscribedPartitions returns the partitions of the topics to which a group's members subscribe.
func subscribedPartitions(ctx context.Context, k *remote.Kafka, d *group.Description) ([]group.Partition, error) {
	topics, err := k.DescribeTopics(ctx, slices.Compact(slices.Sorted(slices.Values(subscribedTopics(d)))))
	if err != nil {
		return nil, err
	}

	var partitions []group.Partition
	for name, topic := range topics {
		for index := range topic.Partitions {
			partitions = append(partitions, group.Partition{Topic: name, Index: index})
		}
	}
	return partitions, nil
}

// run executes the command and waits until the members have followed.
func (p *pauseChange) run(ctx context.Context) error {
	action := p.cmd.Action
	hintAt := time.Now().Add(removalHintAfter)
	deadline := time.Now().Add(controlWait(p.invocation))
	state, err := p.client.Execute(ctx, deadline, p.group, &p.cmd)
	if err != nil {
		return p.refusal(err)
	}

	// The command is now in force, however the wait ends.
	p.result.Accepted = true
	p.noteStoredStarts(state)
	if action == group.PauseAction && !p.cmd.MayOverwrite {
		p.result.ID = p.cmd.NewPauseID()
	}
	defer p.printUndo()
	if action == group.PauseAction {
		defer func() { p.printAwaiting(state, stillWithoutOffset(state, p.uncommitted)) }()
	}
	offsetDeadline := time.Now().Add(min(offsetWait, time.Until(deadline)))

	for {
		p.members.observe(state)
		awaitsOffsets := len(p.awaitingIn(state)) > 0 && time.Now().Before(offsetDeadline)
		switch {
		case p.isReplaced(state):
			p.result.Others = state.Control.Entries.Within(p.cmd.Targets)
			p.printPauses("These pauses are in force:", p.result.Others)
			return fmt.Errorf("group %s: --until or a newer command has ended the %s before the members followed it",
				phrase.Group(p.group), action)
		case p.hasTakenEffect(state) && !awaitsOffsets:
			state = p.awaitCopy(ctx, p.awaitMembers(ctx, state, deadline))
			return p.finish(ctx, state)
		case time.Now().After(deadline):
			p.announce("hint", p.removalHint(state))
			p.printMissing(p.members)
			return p.timeoutError(state)
		}

		p.announceBlockers(state)
		if time.Now().After(hintAt) {
			p.announce("hint", p.removalHint(state))
		}

		if !nextPoll(ctx, state) {
			return fmt.Errorf("interrupted, which does not cancel the %s", action)
		}
		next, err := p.poll(ctx, p.client)
		if err != nil {
			return err
		}
		if next == nil {
			continue
		}

		if departed := departedBlockers(state, next); len(departed) > 0 {
			p.announce("departed", "no longer in the group: "+memberNames(departed)+"; restart any that hangs")

			// The other members may be asked to rejoin only now, so it is too early to suggest removing them.
			hintAt = time.Now().Add(removalHintAfter)
		}
		state = next
	}
}

// finish reports a command that has taken effect.
func (p *pauseChange) finish(ctx context.Context, d *group.Description) error {
	if err := p.checkMembers(); err != nil {
		return err
	}
	p.result.Followed = true
	p.printResult(d)
	return exit.PartialError(errors.Join(p.awaitingError(d, p.awaitingIn(d)), p.skipRiskError(), p.copyError(ctx, d)))
}

// leavesOut reports whether the command does not apply to a partition.
func (p *pauseChange) leavesOut(partition group.Partition) bool {
	isCovered := anyCovers(p.cmd.Targets, partition.Topic, partition.Index)
	isExcepted := anyCovers(p.cmd.Except, partition.Topic, partition.Index)
	return !isCovered || isExcepted || quirks.IsChangelog(p.assignor, p.group, partition.Topic)
}

// isReplaced reports whether a target is no longer in the state that the command has put it in.
func (p *pauseChange) isReplaced(d *group.Description) bool {
	isPause := p.cmd.Action == group.PauseAction
	pauses, planned := d.Control.Pauses.WithoutAwaiting(), p.pausesAfter(p.planned)
	for _, t := range p.cmd.Targets {
		isPaused := pauses.Has(partitionOf(t))
		if isPaused != isPause && isPaused != planned.Has(partitionOf(t)) {
			return true
		}
	}

	// A newer pause may cover only a part of a resumed topic or group.
	return slices.ContainsFunc(p.resumed, pauses.Has)
}

// hasTakenEffect reports whether the members have revoked the paused partitions, or have got the resumed ones back.
func (p *pauseChange) hasTakenEffect(d *group.Description) bool {
	// Until the group has been reassigned, its assignments are those from before the command.
	if d.Control.Reassign {
		return false
	}
	if p.cmd.Action == group.PauseAction {
		return len(d.Control.Holding) == 0
	}

	// A partition whose subscribers have all left will not get an owner.
	owners := ownersIn(d)
	awaitsOwner := func(partition group.Partition) bool {
		return d.HasSubscriber(partition.Topic) && !staysUnassigned(d, partition) && owners[partition] == nil
	}
	return !slices.ContainsFunc(p.resumed, awaitsOwner)
}
