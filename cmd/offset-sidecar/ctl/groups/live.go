package groups

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/urfave/cli/v2"
)

const (
	minRevokeTimeout = time.Second
	maxRevokeTimeout = 30 * time.Minute // the sidecars abandon a seek after an hour
)

// liveFlags replace waitFlag in the subcommands that can change a running group.
func liveFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{
			Name:  "live",
			Usage: "change the offsets while the group's consumers keep running, and wait until they have followed",
		},
		&cli.DurationFlag{
			Name: "release-timeout", Value: group.DefaultSeekDeadline,
			Usage: "with --live, remove members that have not revoked their partitions after `TIME`",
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

func checkReleaseTimeout(c *subcommand.Invocation) error {
	if timeout := c.Duration("release-timeout"); timeout < minRevokeTimeout || timeout > maxRevokeTimeout {
		return exit.UsageError(fmt.Errorf("--release-timeout %v: must be between 1s and 30m", timeout))
	}
	return nil
}

// applyLive is applyPositions with --live. The positions must be valid.
func applyLive(
	ctx context.Context, c *subcommand.Invocation, kafka *kafkaClient, wanted []position, skips *skipped,
) error {
	if len(wanted) == 0 {
		return skips.totalFailure()
	}
	if err := kafka.checkControl(ctx, wanted[0].Group, "--live"); err != nil {
		return err
	}
	var seeks []*liveSeek
	var unused []position // of groups that the sidecars do not coordinate at present
	groups := byGroup(wanted)
	err := eachGroup(ctx, slices.Sorted(maps.Keys(groups)), skips, c.Progress("groups checked"), func(id string) error {
		seek, err := planLiveSeek(ctx, c, kafka, groups[id], skips)
		if errors.Is(err, kerr.GroupIDNotFound) { // commitPositions checks that it has no members
			unused = append(unused, groups[id]...)
			return nil
		}
		if seek != nil {
			seek.printPlan(ctx, kafka)
			seeks = append(seeks, seek)
		}
		return err
	})
	succeeded := false
	if err == nil && len(unused) > 0 {
		succeeded, err = commitPositions(ctx, c, kafka, unused, skips)
	}
	switch {
	case err != nil:
		return err
	case len(seeks) == 0:
		return skips.err(succeeded)
	case !c.Bool("execute"):
		phrase.Fprintf(c.Stdout, "%s\n", subcommand.DryRunNotice(true))
		return skips.partialFailure()
	}
	return runLiveSeeks(ctx, c, kafka, seeks, succeeded, skips)
}

// planLiveSeek validates the seek of one group at the sidecars. It returns nil if no partition can be changed. A
// partition whose committed offset is already correct is included, because its consumer may be further on.
func planLiveSeek(
	ctx context.Context, c *subcommand.Invocation, kafka *kafkaClient, wanted []position, skips *skipped,
) (*liveSeek, error) {
	s := &liveSeek{progress: progress{c: c, group: wanted[0].Group}, subscribedAt: map[string]time.Time{}}
	s.cmd = group.Command{
		ID: rand.Text(), Action: group.SeekAction, DeadlineMillis: int32(c.Duration("release-timeout").Milliseconds()),
	}
	for _, p := range wanted {
		if p.unavailableErr != nil {
			skips.addPartition(p, "%v", p.unavailableErr)
			continue
		}
		target := group.Target{Topic: p.Topic, Partition: p.Partition, Offset: p.Offset, Metadata: p.Metadata}
		s.cmd.Targets = append(s.cmd.Targets, target)
		s.partitions = append(s.partitions, &partitionSeek{Seek: group.Seek{Target: target}, checkedEnd: -1})
	}
	if len(s.partitions) == 0 {
		return nil, nil
	}
	var err error
	if s.state, err = kafka.validate(ctx, s.group, &s.cmd); err != nil {
		if errors.Is(err, kerr.InvalidRequest) {
			err = fmt.Errorf("%w. A group whose consumers have stopped does not need --live", err)
		}
		return nil, err
	}
	committed, err := kafka.CommittedOffsets(ctx, s.group)
	if err != nil {
		return nil, err
	}
	deferred := map[group.Partition]int64{} // commits that a recent backward seek has not stored yet
	for _, seek := range s.state.Control.Seeks {
		deferred[group.Partition{Topic: seek.Topic, Index: seek.Partition}] = seek.Deferred
	}
	for _, p := range s.partitions {
		p.From, p.owner = -1, ownerOf(s.state, p.id())
		if o, exists := committed.Lookup(p.Topic, p.Partition); exists {
			p.From = max(o.At, deferred[p.id()])
		}
		if hasSubscriber(s.state, p.Topic) {
			s.subscribedAt[p.Topic] = time.Now()
		}
	}
	return s, nil
}

// printPlan prints the members that the seek affects, and the records that it replays or skips.
func (s *liveSeek) printPlan(ctx context.Context, kafka *kafkaClient) {
	var forward []change
	var replayed, skippedRecords int64
	out := s.c.Stdout
	s.printTable("RECORDS", func(p *partitionSeek) string {
		switch {
		case p.From < 0:
			return "unknown"
		case p.Offset < p.From:
			replayed += p.From - p.Offset
			return fmt.Sprintf("replay %d", p.From-p.Offset)
		case p.Offset > p.From:
			skippedRecords += p.Offset - p.From
			to := position{Group: s.group, Topic: p.Topic, Partition: p.Partition, Offset: p.Offset}
			forward = append(forward, change{position: to, oldOffset: p.From})
			return fmt.Sprintf("skip %d", p.Offset-p.From)
		}
		return "0"
	})
	kafka.previewSkipped(ctx, s.c, forward)
	phrase.Fprintf(out, "%s to replay and %d to skip, counted from the committed offsets.\n",
		phrase.Quantity(int(replayed), "record"), skippedRecords)
	if slices.ContainsFunc(s.state.Control.Seeks, func(o group.Seek) bool {
		replaces := func(t group.Target) bool { return covers(t, o.Topic, o.Partition) }
		return (o.Deferred != 0 || o.Phase == group.Withheld) && slices.ContainsFunc(s.cmd.Targets, replaces)
	}) {
		phrase.Fprintf(s.c.Stderr, "warning: this replaces a recent seek, so FROM may not be where the consumers are\n")
	}

	isAssigned := slices.ContainsFunc(s.partitions, func(p *partitionSeek) bool { return p.owner != nil })
	switch {
	case len(s.state.Members) == 0:
		phrase.Fprintf(out, "The group has no members.\n")
	case s.state.Protocol == quirks.StreamsAssignor:
		phrase.Fprintf(s.c.Stderr, "warning: %s is a Kafka Streams group: all its members are removed and rejoin, "+
			"and its state stores are not rewound\n", phrase.Group(s.group))
	case !isAssigned && s.state.State == "Stable":
		phrase.Fprintf(out, "None of these partitions is assigned at present.\n")
	default:
		printImpact(out, s.state, s.cmd.Targets)
		printDeadline(out, "Any member", s.cmd.Action, s.c.Duration("release-timeout"))
	}
}

// printTable prints the partitions, with a last column that text fills.
func (s *liveSeek) printTable(heading string, text func(*partitionSeek) string) {
	t := tabwriter.NewWriter(s.c.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "GROUP\tTOPIC\tPARTITION\tFROM\tTO\tMEMBER\t"+heading)
	for _, p := range s.partitions {
		owner := cmp.Or(p.owner, &group.MemberName{Client: "-"})
		phrase.Fprintf(t, "%s\t%s\t%d\t%s\t%d\t%s\t%s\n",
			phrase.Group(s.group), p.Topic, p.Partition, offsetText(p.From), p.Offset, owner.String(), text(p))
	}
	_ = t.Flush()
	fmt.Fprintln(s.c.Stdout)
}

// runLiveSeeks executes the seeks, follows them to their end and reports the result. succeeded means that the command
// has already changed another group.
func runLiveSeeks(
	ctx context.Context, c *subcommand.Invocation, kafka *kafkaClient,
	seeks []*liveSeek, succeeded bool, skips *skipped,
) error {
	fmt.Fprintln(c.Stdout)
	deadline, unconfirmed := time.Now().Add(controlWait(c)), false
	seeks = slices.DeleteFunc(seeks, func(s *liveSeek) bool {
		if ctx.Err() != nil {
			skips.add(phrase.Group(s.group), errors.New("not attempted: interrupted"))
			return true
		}
		err := s.start(ctx, kafka, deadline)
		if err != nil {
			skips.add(phrase.Group(s.group), err)
			unconfirmed = unconfirmed || !isRefusal(err)
		}
		return err != nil
	})
	pending := func(s *liveSeek) bool { return len(s.pending()) > 0 }
	for slices.ContainsFunc(seeks, pending) && time.Now().Before(deadline) && nextPoll(ctx) {
		for _, s := range seeks {
			if pending(s) {
				s.refresh(ctx, kafka)
			}
		}
	}
	var changed []position
	for _, s := range seeks {
		succeeded = s.finish(ctx.Err() != nil, skips) || succeeded
		for _, t := range s.cmd.Targets {
			changed = append(changed, position{Group: s.group, Topic: t.Topic, Partition: t.Partition, Offset: t.Offset})
		}
	}
	kafka.awaitMirrored(ctx, c, changed)
	switch {
	case len(*skips) == 0, len(seeks) == 0 && !unconfirmed:
		return skips.err(succeeded)
	case succeeded:
		return exit.PartialError(skips.list("not every partition has followed:"))
	}
	return skips.list("no partition is known to have followed:")
}
