package groups

import (
	"context"
	"fmt"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/production"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/urfave/cli/v2"
)

func advanceCommand(p *subcommand.Program) *cli.Command {
	cmd := p.NewCommand("advance GROUP TOPIC:PARTITION:FIRST-LAST…",
		"move a stopped group past the offsets that a backfill by key has finished (dry run without --execute)",
		subcommand.WithResult(groupsAdvance), changeFlags(), liveFlags())
	cmd.Description = "'wait-job' and 'backfill' print this command. It moves the group only if that is still at the first\n" +
		"offset of every range, and has no members. With --live, members are accepted if those partitions are paused."
	return cmd
}

// groupsAdvance implements 'groups advance'.
func groupsAdvance(c *subcommand.Invocation, result *resetResult) error {
	spans, err := parseSpans(c)
	if err != nil {
		return err
	}
	options, err := parseResetOptions(c, offsets.FromBackfill)
	if err != nil {
		return err
	}

	var state *production.State
	positions := func(ctx context.Context, client *sidecars.Client, _ *offsets.Skipped) ([]offsets.Position, error) {
		reader := productionClient(ctx, c, client)
		state, err = reader.Read(ctx)
		if err != nil {
			return nil, err
		}
		reader.AddSavedPauses(ctx, state)
		return state.PositionsAfter(spans)
	}
	if err := resetGroup(c, c.Args[0], options, result, positions); err != nil || !options.execute {
		return err
	}
	state.PrintNextStep(c, spans, targetsToResume(state, spans))
	return nil
}

// targetsToResume returns the partitions of spans, or nil if the whole group is paused. Another pause may have its own reason.
func targetsToResume(state *production.State, spans rangefile.Ranges) (targets []group.Target) {
	if state.Pauses.WithoutAwaiting().Has(group.Partition{Index: group.AllPartitions}) {
		return nil
	}
	for _, r := range spans {
		targets = append(targets, group.Target{Topic: r.Topic, Partition: r.Partition})
	}
	return targets
}

func parseSpans(c *subcommand.Invocation) (spans rangefile.Ranges, err error) {
	if len(c.Args) < 2 {
		return nil, c.UsageError("expected GROUP, and at least one range")
	}
	for _, text := range c.Args[1:] {
		r, err := rangefile.ParseArgument(text)
		if err != nil {
			return nil, c.UsageError(fmt.Sprintf("%q: %v", text, err))
		}
		spans = append(spans, r)
	}
	if len(spans.Spans()) < len(spans) {
		return nil, c.UsageError("expected at most one range for each partition")
	}
	return spans, nil
}
