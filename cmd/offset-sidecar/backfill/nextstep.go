package backfill

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/preflight"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/tuning"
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
	err = p.options.HoldProduction(ctx, k, p.rangeFile())
	if ctx.Err() != nil {
		return errors.New("interrupted")
	}
	return err
}

// printResume prints the step after a backfill by key that has succeeded.
func (p *plan) printResume(w io.Writer) {
	switch {
	case p.stillness == preflight.Stopped:
		fmt.Fprintf(w, "Now start the consumers of group %s again.\n", phrase.Group(p.group))
	case p.stillness == preflight.Paused || p.options.AssumePaused:
		fmt.Fprintf(w, "Now resume the group:\n  %s\n", tuning.ResumeCommand(p.group))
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

// withChoices adds to the error of a backfill by key what the operator can do now. p is nil if there is no plan.
func withChoices(err error, p *plan) error {
	isAtEnd := p != nil && (p.stillness != preflight.Unchecked || p.options.AssumePaused)
	if !isAtEnd {
		return fmt.Errorf("%w\nIf the group has been moved to the end of the file, keep it paused or stopped until this "+
			"command has succeeded. Otherwise it skips the file's offsets", err)
	}

	unfinished := p.remaining.Subtract(p.ledger.done).Subtract(p.missing.ranges)
	if len(unfinished) == 0 {
		return fmt.Errorf("%w\nAll other offsets are done. Correct the range file and repeat this command, "+
			"which then prints the last step", err)
	}

	commands := tuning.SeekBackCommands(p.group, unfinished, p.seekFlags())
	then := "and only then start its consumers"
	if p.stillness != preflight.Stopped {
		then = "and only then resume it"
		commands = append(commands, tuning.ResumeCommand(p.group))
	}

	choices := "The group is past the unfinished offsets, and would skip them. " +
		"Either repeat this command, or move the group back, " + then
	if failure, isFailure := errors.AsType[*part.Failure](err); isFailure && failure.Cause == part.Unordered {
		choices = "Order is no longer certain, and the group is past the unfinished offsets. To read them and " +
			"everything after them in order, pause or stop the group, move it back, " + then
	}
	return fmt.Errorf("%w\n%s:\n  %s", err, choices, strings.Join(commands, " &&\n  "))
}

// seekFlags returns the flags with which a seek reaches the group.
func (p *plan) seekFlags() string {
	if p.stillness != preflight.Stopped {
		return " --live"
	}
	flags := " --bootstrap " + phrase.ShellQuote(strings.Join(p.config.Upstream.Seeds, ","))
	if p.config.IsSet("upstream-config") {
		flags += " --command-config " + phrase.ShellQuote(p.config.Origins["upstream-config"].Value)
	}
	return flags
}
