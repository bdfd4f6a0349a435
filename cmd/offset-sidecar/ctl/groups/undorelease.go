package groups

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

// errNothingToUndo ends an undo that has no offset to change.
var errNothingToUndo = errors.New("nothing to undo")

// undoRelease implements 'groups undo --release'.
func undoRelease(c *subcommand.Invocation, result *resetResult) error {
	if err := rejectBesideRelease(c, "to", "source"); err != nil {
		return err
	}
	selected, err := parseHistoryQuery(c)
	if err != nil {
		return err
	}
	options, err := parseResetOptions(c, offsets.FromHistory)
	if err != nil {
		return err
	}

	deadline := time.Now().Add(controlWait(c))
	var doubts offsets.Skipped
	positions := func(ctx context.Context, client *sidecars.Client, _ *offsets.Skipped) ([]offsets.Position, error) {
		q := &rangeQuery{historyQuery: selected, invocation: c, client: client}
		releases, err := q.releasesToUndo(ctx, deadline)
		if err != nil {
			return nil, err
		}
		doubts = releases.unrecorded()
		return q.releasePositions(ctx, releases, result)
	}
	err = resetGroup(c, selected.group, options, result, positions)
	if errors.Is(err, errNothingToUndo) {
		err = result.Skipped.Err(false)
	}
	if len(doubts) == 0 {
		return err
	}

	result.Skipped = append(result.Skipped, doubts...)
	incomplete := doubts.List("the undo may be incomplete:")
	if err != nil {
		return fmt.Errorf("%w\n%v", err, incomplete)
	}
	return exit.PartialError(incomplete)
}

// releasesToUndo returns the releases that --release names, once they have left and if all their records are known.
func (q *rangeQuery) releasesToUndo(ctx context.Context, deadline time.Time) (foundReleases, error) {
	releases, err := q.findReleases(ctx)
	if err == nil && releases.firstIncomplete() == nil {
		releases, err = q.awaitRewindable(ctx, releases, deadline)
	}
	if err != nil {
		return nil, err
	}

	switch incomplete := releases.firstIncomplete(); {
	case incomplete == nil:
		return releases, nil
	case len(releases) > 1:
		return nil, fmt.Errorf("%w\nThen repeat this command with only the other releases", q.incompleteError(incomplete))
	default:
		return nil, q.incompleteError(incomplete)
	}
}

// releasePositions returns the first record of the releases in each partition where the group has got that far.
func (q *rangeQuery) releasePositions(
	ctx context.Context, r foundReleases, result *resetResult,
) (wanted []offsets.Position, err error) {
	c := q.invocation
	found, err := q.rangesOfAll(ctx, r)
	if err != nil {
		return nil, err
	}
	committed, err := q.client.Kafka.CommittedOffsets(ctx, q.group)
	if err != nil {
		return nil, err
	}
	result.Skipped = append(append(result.Skipped, found.unknown...), found.lost...)
	q.reportUnknownInUndo(found.unknownParts, r[0].history, result)

	var replayed rangefile.Ranges
	var behind []group.Partition
	for _, span := range found.ranges.Spans() {
		p := group.Partition{Topic: span.Topic, Index: span.Partition}
		target := q.positionOf(p)
		target.Offset = span.Start
		target.OnlyBack = true

		switch current := offsets.In(committed, p.Topic, p.Index); {
		case current == offsets.None:
			seek := seekCommand(c, q.group, selection{{Topic: p.Topic, Partition: p.Index}}, fmt.Sprint(span.Start))
			result.Skipped.AddPartition(target, "the group has no offset, so this could move it forward. To start there anyway, run: %s",
				c.AddNext("start_at_release", seek))
		case current < span.Start:
			behind = append(behind, p)
		default:
			wanted = append(wanted, target)
			span.Stop = current
			replayed = append(replayed, span)
		}
	}

	for _, warning := range found.warnings {
		c.Warnf("%s: %s\n", warning.What, warning.Why)
	}
	q.printConcurrent(r)
	phrase.Fprintf(c.Stdout, "In group %s, %s has processed %s.\n", phrase.Group(q.group), r, describeRanges(found.ranges))
	if len(behind) > 0 {
		phrase.Fprintf(c.Stdout, "The group has yet to read those in %s, which stay unchanged.\n", listPartitions(behind))
	}
	if len(wanted) == 0 {
		fmt.Fprintln(c.Stdout, "There is nothing to rewind.")
		if len(found.unknownParts) > 0 {
			return nil, result.Skipped.PartialFailure()
		}
		return nil, errNothingToUndo
	}

	fmt.Fprint(c.Stdout, "A rewind to the first of them also repeats the later records of those partitions:\n\n")
	result.RecordedSkips = r.skipsIn(replayed)
	warnOfSkips(c, q.group, result.RecordedSkips)
	return wanted, nil
}
