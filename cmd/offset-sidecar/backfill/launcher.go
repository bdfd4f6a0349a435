package backfill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/worker"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

const (
	pollInterval     = 200 * time.Millisecond
	progressInterval = 5 * time.Second
	// retryDelay is the wait before a part's second attempt. The third waits twice as long, and so on.
	retryDelay = time.Second
	// duplicateSignalWindow is the time in which a second signal does not count. timeout(1) sends two.
	duplicateSignalWindow = 100 * time.Millisecond
)

// queuedPart is a part that waits for a worker.
type queuedPart struct {
	index     int
	notBefore time.Time
}

// launcher runs the parts of a plan. Only output and exits are used by other goroutines.
type launcher struct {
	*plan
	invocation *subcommand.Invocation
	dir        string // temporary
	output     output
	exits      chan *process

	queue    []queuedPart
	running  map[int]*process // by worker number
	failures map[int]int      // by part
	warned   map[string]bool
	// joinedAt is when the application first joined through a worker. Until then it may be joining production, so only
	// one copy runs.
	joinedAt time.Time
	// problem is the first reason why the backfill cannot succeed.
	problem error
	// isHalted means that no more workers are started. Those that run may still finish their parts.
	isHalted bool

	doneParts   int
	doneRecords int64
	pace        pace
}

// launch runs the workers, and returns nil only if every part is done.
func launch(ctx context.Context, c *subcommand.Invocation, p *plan) error {
	dir, err := os.MkdirTemp("", "offset-sidecar-backfill-")
	if err != nil {
		return fmt.Errorf("%w; set TMPDIR to a writable directory", err)
	}
	defer os.RemoveAll(dir)

	l := &launcher{
		plan: p, invocation: c, dir: dir, exits: make(chan *process),
		running: map[int]*process{}, failures: map[int]int{}, warned: map[string]bool{},
	}
	if err := rangefile.Write(l.rangesPath(), rangefile.File{Group: p.group, Ranges: p.remaining}); err != nil {
		return err
	}
	for index := range p.parts {
		l.queue = append(l.queue, queuedPart{index: index})
	}

	began := time.Now()
	l.loop(ctx)
	if l.doneParts < len(p.parts) {
		return fmt.Errorf("%w\nNot done: %d of %s, with %s. The next run continues with those", l.problem,
			len(p.parts)-l.doneParts, phrase.Quantity(len(p.parts), "part"), records(p.remaining.Count()-l.doneRecords))
	}
	fmt.Fprintf(c.Stdout, "Done: %s delivered and committed in %s.\n",
		records(l.doneRecords), phrase.Duration(time.Since(began)))
	return nil
}

// rangesPath returns the file that the workers split. Unlike the user's, it does not change.
func (l *launcher) rangesPath() string { return filepath.Join(l.dir, "ranges.json") }

func (l *launcher) logf(format string, args ...any) {
	l.output.printf(l.invocation.Stderr, format, args...)
}

// loop returns once no worker runs, and none is to be started.
func (l *launcher) loop(ctx context.Context) {
	poll := time.Tick(pollInterval)
	progress := time.Tick(progressInterval)
	for len(l.running) > 0 || (len(l.queue) > 0 && !l.isHalted) {
		l.startWorkers()

		select {
		case p := <-l.exits:
			l.finish(p)
		case <-poll:
			for _, p := range l.running {
				l.refresh(p)
				p.killIfFrozen()
			}
		case now := <-progress:
			l.logf("%s", l.describeProgress(now))
		case <-ctx.Done():
			l.interrupt()
		}
	}
}

func (l *launcher) startWorkers() {
	limit := l.workers
	if l.joinedAt.IsZero() {
		limit = 1
	}

	for number := range limit {
		if l.isHalted || len(l.queue) == 0 || time.Now().Before(l.queue[0].notBefore) {
			return
		}
		if l.running[number] != nil {
			continue
		}
		p, err := l.startProcess(l.queue[0].index, number)
		if err != nil {
			l.halt(fmt.Errorf("starting a worker: %w", err))
			return
		}
		l.running[number] = p
		l.queue = l.queue[1:]
	}
}

func (l *launcher) halt(problem error) {
	l.problem = cmp.Or(l.problem, problem)
	l.isHalted = true
}

// refresh reads a worker's status, and prints what is new in it.
func (l *launcher) refresh(p *process) {
	status, err := worker.ReadStatus(p.dir)
	if err != nil {
		return
	}

	if status.Joined && !p.status.Joined {
		l.joinedAt = cmp.Or(l.joinedAt, time.Now())
		l.logf("Part %d is running in worker %d (pid %d, http://%s/metrics).",
			p.index, p.number, p.cmd.Process.Pid, status.HTTP)
	}
	for _, warning := range status.Warnings {
		if !l.warned[warning] {
			l.warned[warning] = true
			l.logf("Warning: %s.", warning)
		}
	}
	if !status.Written.Equal(p.status.Written) {
		p.heardAt = time.Now()
	}
	p.status = status
}

// finish cleans up after a worker that has exited, and acts on its result.
func (l *launcher) finish(p *process) {
	l.refresh(p)
	p.killApplication()
	_ = os.RemoveAll(p.dir)
	delete(l.running, p.number)

	if err := l.output.loss(); err != nil {
		l.halt(fmt.Errorf("writing the application's output: %w", err))
		return
	}
	if failure := p.failure(); failure != nil {
		l.retryOrGiveUp(p.index, failure)
		return
	}
	if err := l.ledger.add(l.parts[p.index]); err != nil {
		l.halt(fmt.Errorf("recording part %d: %w", p.index, err))
		return
	}
	l.doneParts++
	l.doneRecords += l.parts[p.index].Count()
	l.logf("Part %d is done.", p.index)
}

func (l *launcher) retryOrGiveUp(index int, failure *part.Failure) {
	l.failures[index]++
	count := l.failures[index]
	if !failure.IsPermanent() && count <= l.retries && !l.isHalted {
		l.logf("Part %d failed, and starts again (retry %d of %d): %v.", index, count, l.retries, failure)
		l.queue = slices.Insert(l.queue, 0, queuedPart{index, time.Now().Add(time.Duration(count) * retryDelay)})
		return
	}

	// A record that crashes the application holds up only its own part.
	l.problem = cmp.Or(l.problem, fmt.Errorf("part %d failed: %w", index, failure))
	if failure.IsPermanent() || l.joinedAt.IsZero() {
		l.isHalted = true
	}
	if !l.joinedAt.IsZero() {
		l.logf("Part %d is not done: %v.", index, failure)
	}
}

// interrupt stops the workers and waits for them. A second signal kills them.
func (l *launcher) interrupt() {
	l.halt(errors.New("interrupted"))
	l.logf("Stopping the workers. Press Ctrl-C again to kill them.")
	for _, p := range l.running {
		_ = p.lifeline.Close()
	}

	began := time.Now()
	for len(l.running) > 0 {
		select {
		case p := <-l.exits:
			l.finish(p)
		case <-l.invocation.Signals:
			if time.Since(began) < duplicateSignalWindow {
				continue
			}
			for _, p := range l.running {
				_ = p.cmd.Process.Kill()
				p.killApplication()
			}
		}
	}
}
