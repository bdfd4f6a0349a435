package backfill

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/preflight"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/tuning"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// Production waits at the end of the range file during a backfill by key. If it continued before that has succeeded, it
// would skip whatever is unfinished.

// holdProduction waits until production has had the time to finish the records that it had when it was paused.
func (p *plan) holdProduction(ctx context.Context, log io.Writer) error {
	k, err := preflight.Connect(ctx, p.config)
	if err != nil {
		return err
	}
	defer k.Close()

	fmt.Fprintf(log, "Waiting for --final-wait (%v), in which production can finish the records that it has fetched.\n",
		p.options.FinalWait)
	err = p.options.HoldProduction(ctx, k, p.remainingFile())
	if ctx.Err() != nil {
		return errors.New("interrupted")
	}
	return err
}

// printResume prints the step after a backfill by key that has succeeded.
func (p *plan) printResume(w io.Writer) {
	switch {
	case p.production.Stillness == preflight.Paused || p.options.AssumePaused:
		fmt.Fprintf(w, "Now resume the group:\n  %s\n", tuning.ResumeCommand(p.group))
	case p.production.Stillness == preflight.Stopped:
		fmt.Fprintf(w, "Now start the consumers of group %s again.\n", phrase.Group(p.group))
	}
}

// describeResult returns what a backfill by key that is done promises, on top of any other.
func (p *plan) describeResult() string {
	text := "Each key's records were delivered in order, while production stood still."
	if p.options.AssumePaused {
		text = "Nothing has checked that production stood still."
	}
	return strings.TrimSpace(text + " " + tuning.DescribeGaps(p.file))
}

// adviseOnRefusal returns what to do about a group that does not stand still at the end of the file.
func (p *plan) adviseOnRefusal() string {
	stop := fmt.Sprintf("'groups pause %s --execute', or stop its consumers if they have no sidecars", phrase.ShellQuote(p.group))
	const exceptions = "Add --assume-paused only if the group does stand still, and has processed nothing after the file. " +
		"That is needed for private offsets, for a login that may not describe __consumer_offsets, where pauses are " +
		"saved, and for a file whose last record you have cut out"

	isAhead := func(r rangefile.Range) bool {
		return p.production.Committed[group.Partition{Topic: r.Topic, Index: r.Partition}] <= r.Start
	}
	passed := slices.DeleteFunc(p.remaining.Spans(), isAhead)
	if len(passed) == 0 {
		return "A backfill by key needs these steps: " + stop + "; then 'groups seek --to latest --save FILE'; " +
			"then the backfill of that file.\n" + exceptions
	}
	return fmt.Sprintf("First run %s. If the group is still at the end of the file, then repeat this command. Otherwise it "+
		"may have processed newer records: to read everything in order, %s\n%s", stop, p.describeSeekBack(passed), exceptions)
}

// withChoices adds to the error of a backfill by key what the operator can do now. p is nil if there is no plan.
func withChoices(err error, p *plan) error {
	isAtEnd := p != nil && (p.production.Stillness != preflight.Unchecked || p.options.AssumePaused)
	if !isAtEnd {
		return fmt.Errorf("%w\nA group that has been moved to the end of the file skips its offsets, "+
			"unless this command succeeds or the group is moved back", err)
	}

	unfinished := p.remaining.Subtract(p.ledger.done).Subtract(p.missing.ranges)
	if len(unfinished) == 0 {
		return fmt.Errorf("%w\nAll other offsets are done. Correct the range file and repeat this command, "+
			"which then prints the last step", err)
	}

	if failure, isFailure := errors.AsType[*part.Failure](err); isFailure && failure.Cause == part.Unordered {
		return fmt.Errorf("%w\nOrder is no longer certain, and the group is past the unfinished offsets. To read them "+
			"and everything after them in order, pause or stop the group, %s", err, p.describeSeekBack(unfinished))
	}
	return fmt.Errorf("%w\nThe group is past the unfinished offsets, and would skip them. Either repeat this command, or %s",
		err, p.describeSeekBack(unfinished))
}

// describeSeekBack returns the end of a sentence, and the commands that leave some ranges to the group.
func (p *plan) describeSeekBack(ranges rangefile.Ranges) string {
	const separator = " &&\n  "
	if p.production.HasSidecars || p.options.AssumePaused {
		commands := append(tuning.SeekBackCommands(p.group, ranges, " --live"), tuning.ResumeCommand(p.group))
		return "move it back, and only then resume it:\n  " + strings.Join(commands, separator)
	}

	flags := " --bootstrap " + phrase.ShellQuote(strings.Join(p.config.Upstream.Seeds, ","))
	if p.config.IsSet("upstream-config") {
		flags += " --command-config " + phrase.ShellQuote(p.config.Origins["upstream-config"].Value)
	}
	commands := tuning.SeekBackCommands(p.group, ranges, flags)
	return "move it back, and only then start its consumers:\n  " + strings.Join(commands, separator)
}
