package groups

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/urfave/cli/v2"
)

func pauseFlags() []cli.Flag {
	return slices.Concat(addressFlags(), subcommand.ExecuteFlag, limitFlags(), []cli.Flag{
		&cli.DurationFlag{
			Name: "release-timeout", DefaultText: "15s, for stalled members only",
			Usage: "remove any member that keeps the command waiting for `TIME`",
		},
		&cli.DurationFlag{
			Name: "wait", Value: defaultControlWait,
			Usage: "with --execute, wait up to `TIME` for the consumers to follow",
		},
	})
}

var untilFlag = []cli.Flag{&cli.StringFlag{
	Name: "until", Usage: "resume automatically at `TIME`: " + phrase.FutureTimeHelp, DefaultText: "never",
}}

// pauseChange is a pause or resume of one group.
type pauseChange struct {
	progress
	kafka   *kafkaClient
	cmd     group.Command
	resumed []group.Partition // the partitions that the members should get back
	before  group.Pauses
	stalled []group.MemberName // those in cmd.Stalled
}

// groupsPause returns the implementation of 'groups pause' or 'groups resume'.
func groupsPause(action group.Action) func(*subcommand.Invocation) error {
	return func(c *subcommand.Invocation) error {
		id, err := groupArg(c)
		if err != nil {
			return err
		}
		targets, err := parseSelection(c)
		if err != nil {
			return err
		}
		p := &pauseChange{progress: newProgress(c, id)}
		p.cmd = group.Command{ID: rand.Text(), Action: action, Targets: targets}
		if len(p.cmd.Targets) == 0 {
			p.cmd.Targets = []group.Target{{Partition: group.AllPartitions}}
		}
		if c.IsSet("until") {
			if p.cmd.Until, err = phrase.ParseFutureTime(c.String("until"), time.Now()); err != nil {
				return exit.UsageError(fmt.Errorf("--until: %w", err))
			}
		}
		if c.IsSet("release-timeout") {
			if err := checkReleaseTimeout(c); err != nil {
				return err
			}
			p.cmd.DeadlineMillis = int32(c.Duration("release-timeout").Milliseconds())
		}
		ctx, kafka, done, err := connectGroups(c)
		if err != nil {
			return err
		}
		defer done()
		p.kafka = kafka
		if pending, err := p.plan(ctx); err != nil {
			return err
		} else if !pending || !c.Bool("execute") {
			phrase.Fprintf(c.Stdout, "%s\n", subcommand.DryRunNotice(pending))
			return nil
		}
		return p.run(ctx)
	}
}

// plan validates the command and prints its effect. It reports whether there is one.
func (p *pauseChange) plan(ctx context.Context) (bool, error) {
	action, out := string(p.cmd.Action), p.invocation.Stdout
	if err := p.kafka.checkControl(ctx, p.group, "'groups "+action+"'"); err != nil {
		return false, err
	}
	d, err := p.kafka.validate(ctx, p.group, &p.cmd)
	if errors.Is(err, kerr.GroupIDNotFound) {
		if known, _, _ := p.kafka.FindGroups(ctx, p.group); known[p.group].Group == "" {
			err = fmt.Errorf("%w%s", err, phrase.DidYouMean(p.group, known.Groups()))
		}
	}
	if err != nil {
		return false, fmt.Errorf("cannot %s group %s: %w", action, phrase.Group(p.group), err)
	}
	if err := p.checkTargets(ctx, d); err != nil {
		return false, err
	}

	p.before = d.Control.Pauses
	p.addStalled(d)
	if p.cmd.Action == group.ResumeAction {
		return p.planResume(ctx, d)
	}

	phrase.Fprintf(out, "Pausing %s %s.\n", p.describe(p.cmd.Targets), p.until())
	if d.Protocol == quirks.StreamsAssignor {
		phrase.Fprintf(p.invocation.Stderr, "warning: %s is a Kafka Streams group: its members stop at their next heartbeat, "+
			"are kept out until it is resumed, and then repeat the work that they had not committed\n",
			phrase.Group(p.group))
	} else if len(d.Members) > 0 {
		printImpact(out, d, p.cmd.Targets)
		p.printRemoval(d)
	}
	return true, nil
}

// checkTargets returns an error if a topic or partition does not exist, unless it was deleted while paused.
func (p *pauseChange) checkTargets(ctx context.Context, d *group.Description) error {
	for _, t := range p.cmd.Targets {
		isRule := func(r group.Pause) bool { return r.Topic == t.Topic && covers(t, r.Topic, r.Partition) }
		if t.Topic == "" || p.cmd.Action == group.ResumeAction && slices.ContainsFunc(d.Control.Pauses, isRule) {
			continue
		}
		topics, err := p.kafka.DescribeTopics(ctx, []string{t.Topic})
		if err == nil {
			err = p.kafka.checkTarget(ctx, t, topics[t.Topic])
		}
		if err != nil {
			return err
		}
		if p.cmd.Action == group.PauseAction && len(d.Members) > 0 && !hasSubscriber(d, t.Topic) {
			p.announce(t.Topic, "warning: no member subscribes to topic "+t.Topic)
		}
	}
	return nil
}

// planResume drops the targets that are not paused, and finds the partitions for which to wait.
func (p *pauseChange) planResume(ctx context.Context, d *group.Description) (bool, error) {
	pauses := d.Control.Pauses

	// An earlier resume may still be waiting for a member that this one can remove.
	endsWait := d.Control.Reassign && p.cmd.Removal() != nil
	p.cmd.Targets = slices.DeleteFunc(p.cmd.Targets, func(t group.Target) bool {
		within := func(r group.Pause) bool { return !r.Resumed && covers(t, r.Topic, r.Partition) }
		paused := pauses.Has(group.Partition{Topic: t.Topic, Index: t.Partition}) || slices.ContainsFunc(pauses, within)
		if paused || endsWait {
			return false
		}
		phrase.Fprintf(p.invocation.Stdout, "Not paused: %s.\n", p.describe([]group.Target{t}))
		return true
	})
	if len(p.cmd.Targets) == 0 {
		return false, nil
	}
	phrase.Fprintf(p.invocation.Stdout, "Resuming %s.\n", p.describe(p.cmd.Targets))
	if len(d.Members) > 0 {
		printImpact(p.invocation.Stdout, d, nil)
		p.printRemoval(d)
	}

	var subscribed []string
	for _, m := range d.Members {
		subscribed = append(subscribed, m.Topics...)
	}
	topics, err := p.kafka.DescribeTopics(ctx, slices.Compact(slices.Sorted(slices.Values(subscribed))))
	for name, topic := range topics {
		for index := range topic.Partitions {
			if at := (group.Partition{Topic: name, Index: index}); pauses.Has(at) && p.covers(name, index) {
				p.resumed = append(p.resumed, at)
			}
		}
	}
	return true, err
}

// run executes the command and waits until the members have followed.
func (p *pauseChange) run(ctx context.Context) error {
	action, name := p.cmd.Action, phrase.Group(p.group)
	hintAt := time.Now().Add(removalHintAfter)
	deadline := time.Now().Add(controlWait(p.invocation))
	d, err := p.kafka.execute(ctx, deadline, p.group, &p.cmd)
	if err != nil {
		return fmt.Errorf("cannot %s group %s: %w", action, name, err)
	}
	defer p.printUndo()
	d = p.awaitCopy(ctx, d)
	for {
		switch {
		case p.isReplaced(d):
			return fmt.Errorf("group %s: --until or a newer command has ended the %s before the members followed it",
				name, action)
		case p.hasTakenEffect(d):
			p.printResult(d)
			return nil
		case time.Now().After(deadline):
			p.announce("hint", p.removalHint(d))
			why := "the rebalance has not finished"
			if waiting := blockers(d); len(waiting) > 0 {
				why = "the group still waits for " + memberNames(waiting) + "; restart any that is blocked"
			}
			return fmt.Errorf("group %s: the %s is stored and stays in force, but after --wait %v %s "+
				"(see 'offset-sidecar groups explain %s')",
				name, action, controlWait(p.invocation), why, phrase.GroupArgs(p.group))
		}

		p.announceBlockers(d)
		if time.Now().After(hintAt) {
			p.announce("hint", p.removalHint(d))
		}
		if !nextPoll(ctx) {
			return fmt.Errorf("interrupted, which does not cancel the %s", action)
		}
		next, err := p.poll(ctx, p.kafka)
		if err != nil {
			return err
		}

		// The other members may be asked to rejoin only now.
		if next != nil && p.printDeparted(d, next) {
			hintAt = time.Now().Add(removalHintAfter)
		}
		d = cmp.Or(next, d)
	}
}

// awaitCopy waits until the upstream cluster has the group's pauses, or prints a warning. It returns the latest state.
func (p *pauseChange) awaitCopy(ctx context.Context, d *group.Description) *group.Description {
	ctx, cancel := context.WithTimeout(ctx, min(copyWait, controlWait(p.invocation)))
	defer cancel()
	for d.PauseCopy != nil && d.PauseCopy.Pending && nextPoll(ctx) {
		next, _ := p.poll(ctx, p.kafka) // the caller's next poll reports a lasting error
		d = cmp.Or(next, d)
	}
	problem := cmp.Or(d.PauseCopy, &group.PauseCopy{Problem: "the active sidecar runs an older version"}).Problem
	if problem != "" {
		phrase.Fprintf(p.invocation.Stderr, "warning: the %s is stored only in the sidecars, and is lost if they all lose "+
			"their disks: %s\n", p.cmd.Action, problem)
	}
	if d.PauseCopy != nil && d.PauseCopy.Leftover {
		phrase.Fprintf(p.invocation.Stderr, "warning: the sidecars lack the Delete ACL on the group, so it keeps an empty "+
			"offset in %[1]s, which some tools count as lag. To remove it, run: kafka-consumer-groups.sh "+
			"--bootstrap-server BROKER --delete-offsets --group %[2]s --topic %[1]s:0\n",
			group.OffsetsTopic, phrase.ShellQuote(p.group))
	}
	return d
}

// isReplaced reports whether a target is no longer in the state that the command has put it in.
func (p *pauseChange) isReplaced(d *group.Description) bool {
	return slices.ContainsFunc(p.resumed, d.Control.Pauses.Has) ||
		slices.ContainsFunc(p.cmd.Targets, func(t group.Target) bool {
			return d.Control.Pauses.Has(group.Partition{Topic: t.Topic, Index: t.Partition}) !=
				(p.cmd.Action == group.PauseAction)
		})
}

func (p *pauseChange) hasTakenEffect(d *group.Description) bool {
	if p.cmd.Action == group.PauseAction {
		return !d.Control.Reassign && len(d.Control.Holding) == 0
	}
	return !d.Control.Reassign && !slices.ContainsFunc(p.resumed, func(at group.Partition) bool {
		return hasSubscriber(d, at.Topic) && ownerOf(d, at) == nil
	})
}

func (p *pauseChange) printResult(d *group.Description) {
	switch what := p.describe(p.cmd.Targets); {
	case p.cmd.Action == group.PauseAction:
		phrase.Fprintf(p.invocation.Stdout, "Paused %s. Its lag will grow, which can trigger an autoscaler.\n", what)
	case len(d.Members) == 0:
		phrase.Fprintf(p.invocation.Stdout, "Resumed %s. The group has no members at present.\n", what)
	case len(p.resumed) == 0:
		phrase.Fprintf(p.invocation.Stdout, "Resumed %s.\n", what)
	default:
		phrase.Fprintf(p.invocation.Stdout, "Resumed %s. The members have their partitions again.\n", what)
	}
	if len(p.stalled) > 0 {
		phrase.Fprintf(p.invocation.Stdout, "A %s does not unblock a consumer that hangs: check %s, and restart any that does.\n",
			p.cmd.Action, memberNames(p.stalled))
	}
}

// printUndo prints the commands that bring back the earlier pauses.
func (p *pauseChange) printUndo() {
	var commands []string
	add := func(action group.Action, flags string) {
		commands = append(commands,
			fmt.Sprintf("offset-sidecar groups %s%s%s %s",
				action, flags, remote.ExecuteFlags(p.invocation), phrase.GroupArgs(p.group)))
	}
	if p.cmd.Action == group.PauseAction {
		add(group.ResumeAction, topicArgs(p.cmd.Targets...))
	}
	overlaps := func(r group.Pause) bool {
		return p.covers(r.Topic, r.Partition) || slices.ContainsFunc(p.cmd.Targets, func(t group.Target) bool {
			return covers(group.Target{Topic: r.Topic, Partition: r.Partition}, t.Topic, t.Partition)
		})
	}
	if first := slices.IndexFunc(p.before, overlaps); first >= 0 {
		for _, r := range p.before[first:] { // later rules override earlier ones
			switch flags := topicArgs(group.Target{Topic: r.Topic, Partition: r.Partition}); {
			case r.Resumed:
				add(group.ResumeAction, flags)
			case r.Until.IsZero():
				add(group.PauseAction, flags)
			default:
				add(group.PauseAction, flags+" --until "+r.Until.Format(time.RFC3339))
			}
		}
	}
	phrase.Fprintf(p.invocation.Stdout, "To undo: %s\n", strings.Join(commands, " && "))
}

func (p *pauseChange) until() string {
	if p.cmd.Until.IsZero() {
		return "until 'offset-sidecar groups resume'"
	}
	return fmt.Sprintf("until %s (in %v)", p.cmd.Until.Format(time.RFC3339), time.Until(p.cmd.Until).Round(time.Second))
}

// describe names targets for a message.
func (p *pauseChange) describe(targets []group.Target) string {
	var names []string
	for _, t := range targets {
		switch {
		case t.Topic == "":
			return "group " + phrase.Group(p.group)
		case t.Partition == group.AllPartitions:
			names = append(names, "topic "+t.Topic)
		default:
			names = append(names, phrase.Partition(t.Topic, t.Partition))
		}
	}
	return phrase.ShortList(names, " and ") + " in group " + phrase.Group(p.group)
}

// covers reports whether one of the command's targets includes a partition.
func (p *pauseChange) covers(topic string, partition int32) bool {
	return slices.ContainsFunc(p.cmd.Targets, func(t group.Target) bool { return covers(t, topic, partition) })
}
