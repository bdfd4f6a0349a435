package backfill

import (
	"errors"
	"fmt"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/audit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/suggest"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

const repeatOrStart = "Repeat this command, or start production: neither skips a record"

func isUnordered(err error) bool {
	failure, isFailure := errors.AsType[*part.Failure](err)
	return isFailure && failure.Cause == part.Unordered
}

// endAfterFailure keeps the progress of a backfill by key that has failed, and adds to its error what to do now.
func (p *plan) endAfterFailure(c *subcommand.Invocation, failure error) error {
	if isUnordered(failure) {
		return p.withRepair(c, failure)
	}

	finished := p.finishedSpans()
	if len(finished) == 0 {
		// Production may have started while the copies were stopping.
		if _, err := p.backlog.client.Verify(c.Context.Context, p.conditionFor(p.backlog)); isUnordered(err) {
			return p.withRepair(c, errors.Join(failure, err))
		}
		return fmt.Errorf("%w\nThe group was not moved. %s", failure, repeatOrStart)
	}
	if err := p.advance(c, finished); err != nil {
		return errors.Join(failure, err)
	}
	return fmt.Errorf("%w\n%s", failure, repeatOrStart)
}

// withRepair adds to the error about a group that has not stayed stopped what restores the order. All copies must have ended.
func (p *plan) withRepair(c *subcommand.Invocation, breach error) error {
	state, err := p.backlog.client.Read(c.Context.Context)
	if err != nil {
		return fmt.Errorf("%w\nThe group was not moved, and cannot be read now: %v\nIf production has run, some keys may be "+
			"stale. Then seek each partition that is past its start back to it:\n%s", breach, err,
			suggest.SeekCommands(p.group, p.backlog.spans, p.backlog.client.Address...))
	}
	return fmt.Errorf("%w\n%s", breach,
		strings.TrimSpace("The group was not moved, so it skips nothing. "+state.DescribeRepair(p.backlog.spans)))
}

// advance moves the group across spans that every part has finished, if it has stayed stopped at their starts. If it cannot,
// it prints the 'groups advance' that does.
func (p *plan) advance(c *subcommand.Invocation, finished rangefile.Ranges) error {
	b := p.backlog
	state, err := b.client.Verify(c.Context.Context, p.conditionFor(b))
	if isUnordered(err) {
		return p.withRepair(c, err)
	}
	if err == nil {
		b.state = state
	}

	command := suggest.AdvanceCommand(p.group, finished, append(audit.AuthorArgs(c), b.state.ChangeFlags()...)...)
	if len(b.state.Claims) > 0 {
		fmt.Fprintf(c.Stdout, "The group is claimed, so only its sidecars can move it past the finished offsets. Run this "+
			"at one of them, or the group repeats those:\n  %s\n", c.AddNext("advance", command))
		return nil
	}

	// A signal may have ended the copies. Only another one interrupts this.
	ctx, stop := c.Interruptible()
	defer stop()
	if err := b.client.Advance(ctx, c, finished); err != nil {
		return fmt.Errorf("the group could not be moved past the finished offsets: %w\n"+
			"It repeats them, unless this succeeds:\n  %s", err, c.AddNext("advance", command))
	}
	p.result.Advanced = finished.ForOutput()
	fmt.Fprintf(c.Stdout, "Moved group %s past %v.\n", phrase.Group(p.group), finished)
	return nil
}
