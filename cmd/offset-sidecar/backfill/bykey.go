package backfill

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/production"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
)

// By key, the group stays at the start of its backlog while the copies run, and moves last. So whatever happens to this
// process, starting production skips nothing.

// stopPollInterval is how often the launcher looks whether production has stopped.
const stopPollInterval = 500 * time.Millisecond

var errInterrupted = errors.New("interrupted")

// backlog is what a backfill by key starts from.
type backlog struct {
	client *production.Client
	state  *production.State
	readAt time.Time
	// spans lead from the group's offsets to those that it gets in the end. ranges has the offsets in them to process.
	spans, ranges rangefile.Ranges
	// isCut is set if --first has shortened the spans.
	isCut bool
	// isWhole is set unless the operator has selected the partitions.
	isWhole bool
}

func (r *request) conditionFor(b *backlog) production.Condition {
	return production.Condition{Spans: b.spans, AssumesPaused: r.options.AssumePaused}
}

// runByKey implements --by-key. file has only the group if there is no range file.
func runByKey(c *subcommand.Invocation, r *request, file rangefile.File) error {
	ctx, stop := c.Interruptible()
	defer stop()
	client, err := production.Connect(ctx, c, r.config, file.Group)
	if err != nil {
		return err
	}
	defer client.Close()
	if err := client.RefusePrivate(ctx, c); err != nil {
		return err
	}

	if !c.Bool("execute") {
		b, err := r.readBacklog(ctx, client, file)
		if err != nil {
			return err
		}
		p, err := makeKeyPlan(ctx, r, b)
		if err != nil {
			return err
		}
		return p.printDryRun(c)
	}

	b, err := r.awaitBacklog(ctx, c.Stderr, client, file)
	if err != nil {
		return err
	}
	defer r.lock.Close()
	p, err := makeKeyPlan(ctx, r, b)
	if err != nil {
		return err
	}
	p.report(c)
	if len(p.objections) > 0 {
		return errors.Join(p.objections...)
	}
	return p.executeByKey(ctx, c)
}

// readBacklog reads the group, and selects the offsets to process.
func (r *request) readBacklog(ctx context.Context, client *production.Client, file rangefile.File) (b *backlog, err error) {
	b = &backlog{client: client, isWhole: file.Origin == rangefile.FromWholeBacklog || (r.path == "" && len(r.selected) == 0)}
	if b.state, err = client.Read(ctx); err != nil {
		return nil, err
	}
	b.readAt = time.Now()

	if r.path == "" {
		b.spans, err = client.Backlog(ctx, b.state, r.selected)
	} else {
		b.spans, err = b.state.Remaining(file)
	}
	if err != nil {
		return nil, err
	}
	if r.first > 0 {
		first := b.spans.First(r.first)
		b.isCut = first.Count() < b.spans.Count()
		b.spans = first
	}

	// The gaps in a file from a seek lie between two incidents, and nobody has chosen to leave them out.
	b.ranges = b.spans
	if r.path != "" && file.Origin != rangefile.FromSeek {
		b.ranges = b.spans.Intersect(file.Ranges)
	}
	b.ranges = b.ranges.Without(r.options.LeftOut)
	return b, nil
}

// awaitBacklog returns the backlog once production has stopped and no other backfill has it. It sets r.lock.
func (r *request) awaitBacklog(
	ctx context.Context, log io.Writer, client *production.Client, file rangefile.File,
) (*backlog, error) {
	deadline := time.Now().Add(r.wait)
	var reported string
	for {
		b, err := r.readBacklog(ctx, client, file)
		if err != nil {
			return nil, err
		}

		obstacle := r.conditionFor(b).CheckStopped(b.state)
		remedy := b.state.HowToStop()
		if obstacle == nil {
			r.lock, obstacle = lockPartitions(client.Group, b.spans)
			if !errors.Is(obstacle, errLocked) {
				return b, obstacle
			}
			remedy = "Let that finish, or stop it"
		}

		if !time.Now().Before(deadline) {
			return nil, fmt.Errorf("%w. %s. Nothing was changed", obstacle, remedy)
		}
		if reported == "" {
			if err := r.refuseEarly(ctx, b); err != nil {
				return nil, err
			}
		}
		if remedy != reported {
			reported = remedy
			phrase.Fprintf(log, "Waiting up to %v (--wait), because %v. %s.\n", r.wait, obstacle, remedy)
		}
		if !sleep.For(ctx, stopPollInterval) {
			return nil, errInterrupted
		}
	}
}

// refuseEarly returns what the plan for a backlog objects to, so that nobody stops production for a backfill that will not run.
func (r *request) refuseEarly(ctx context.Context, b *backlog) error {
	p, err := makeKeyPlan(ctx, r, b)
	if err != nil {
		return err
	}
	r.result.Objections = textsOf(p.objections)
	return errors.Join(p.objections...)
}

// executeByKey runs the copies, and then moves the group past what they have all finished.
func (p *plan) executeByKey(ctx context.Context, c *subcommand.Invocation) error {
	b := p.backlog
	if len(p.parts) > 0 {
		if err := b.client.StartEmptyLogs(ctx, b.state, nil, b.isWhole); err != nil {
			return err
		}
		if err := p.awaitProduction(ctx, c.Stderr); err != nil {
			return fmt.Errorf("%w. No copy was started, and the group was not moved", err)
		}
		err := launch(ctx, c, p)
		if err != nil {
			return p.endAfterFailure(c, err)
		}
	}

	if len(b.spans) > 0 {
		if err := p.advance(c, b.spans); err != nil {
			return err
		}
	}
	if b.isCut {
		fmt.Fprintln(c.Stdout, firstNotice)
	}
	b.client.AddSavedPauses(ctx, b.state)
	b.state.PrintNextStep(c, b.spans, p.selected)
	return nil
}

// awaitProduction waits until production has had the time to finish the records that it had when it stopped.
func (p *plan) awaitProduction(ctx context.Context, log io.Writer) error {
	fmt.Fprintf(log, "Waiting for --final-wait (%v), in which production can finish the records that it has fetched.\n",
		p.options.FinalWait)
	b := p.backlog
	err := b.client.Await(ctx, p.conditionFor(b), b.readAt.Add(p.options.FinalWait), p.options.StallTimeout)
	if ctx.Err() != nil {
		return errInterrupted
	}
	return err
}

// finishedSpans returns the start of each span, up to the first offset that some part has left.
func (p *plan) finishedSpans() rangefile.Ranges {
	spans := p.backlog.spans
	finished := spans.Subtract(spans.From(slices.Concat(p.parts...)))
	if len(finished.Intersect(p.backlog.ranges)) == 0 {
		return nil
	}
	return finished
}
