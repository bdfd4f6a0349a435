package backfill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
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

// launcher runs the parts of a plan, and removes from them what is settled or missing. Only output and the channels are
// used by other goroutines.
type launcher struct {
	*plan
	invocation   *subcommand.Invocation
	dir          string // temporary
	output       output
	exits        chan *process
	strays       chan error         // a copy has joined production
	stopWatching func()             // ends the search for that
	breaches     chan *part.Failure // by key, production has not stayed stopped

	queue    []queuedPart
	running  map[int]*process        // by worker number
	failures map[int][]*part.Failure // by part
	warned   map[string]bool
	// joinedAt is when the application first joined through a worker. Until then it may be joining production, so only
	// one copy runs.
	joinedAt time.Time
	// problem is the first reason why the backfill cannot succeed.
	problem error
	// isHalted means that no more workers are started. Those that run may still finish their parts.
	isHalted bool

	doneParts   int
	doneOffsets int64 // summed over the parts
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
		plan: p, invocation: c, dir: dir, exits: make(chan *process), strays: make(chan error, 1),
		breaches: make(chan *part.Failure, 1),
		running:  map[int]*process{}, failures: map[int][]*part.Failure{}, warned: map[string]bool{},
	}
	file := rangefile.File{Group: p.group, Ranges: p.file}
	if p.backlog != nil && p.backlog.isWhole {
		file.Origin = rangefile.FromWholeBacklog
	}
	if err := rangefile.Write(l.rangesPath(), file); err != nil {
		return err
	}
	for index := range p.parts {
		l.queue = append(l.queue, queuedPart{index: index})
	}

	watchCtx, stopWatching := context.WithCancel(ctx)
	defer stopWatching()
	l.stopWatching = stopWatching
	if err := watchProduction(watchCtx, p.config, p.group, l.strays); err != nil {
		l.warn(fmt.Sprint("only --join-timeout will stop a copy that joins production's group: ", err))
	}

	if p.options.ByKey {
		defer l.watchBacklog(ctx)()
	}

	began := time.Now()
	l.loop(ctx)
	l.reportWork()
	if isUnordered(l.problem) {
		return l.problem
	}
	if err := errors.Join(l.missing.err(), l.unfinished()); err != nil {
		return err
	}
	result := p.options.DescribeLimit()
	if p.options.ByKey {
		result = p.describeResult() + " " + result
	}
	fmt.Fprintf(c.Stdout, "Done: %s delivered and committed in %s. %s\n",
		offsets(l.doneOffsets/l.passes()), phrase.Duration(time.Since(began)), result)
	return nil
}

// watchBacklog sends to l.breaches if production starts or its offsets change. Only stop ends that, because the copies
// outlast an interruption.
func (l *launcher) watchBacklog(ctx context.Context) (stop func()) {
	ctx, stop = context.WithCancel(context.WithoutCancel(ctx))
	client := l.backlog.client
	condition := l.conditionFor(l.backlog)
	go func() {
		if breach := client.AwaitBreach(ctx, condition); breach != nil {
			l.breaches <- breach
		}
	}()
	return stop
}

// passes returns how many parts have each offset.
func (l *launcher) passes() int64 {
	if l.options.ByKey {
		return int64(len(l.parts))
	}
	return 1
}

// unfinished returns an error if some part has offsets left.
func (l *launcher) unfinished() error {
	count := 0
	for _, ranges := range l.parts {
		if len(ranges) > 0 {
			count++
		}
	}
	if count == 0 {
		return nil
	}
	left := slices.Concat(l.parts...).Count()
	err := fmt.Errorf("%w\nNot done: %d of %s, with %s", l.problem, count, phrase.Quantity(len(l.parts), "part"), offsets(left))
	if l.options.ByKey {
		return err
	}
	return fmt.Errorf("%w. The next run continues with those", err)
}

// rangesPath returns the workers' copy of the range file. Unlike the user's, it does not change.
func (l *launcher) rangesPath() string { return filepath.Join(l.dir, "ranges.json") }

func (l *launcher) logf(format string, args ...any) {
	l.output.printf(l.invocation.Stderr, format, args...)
}

// warn prints a warning, unless it has done so before.
func (l *launcher) warn(warning string) {
	if !l.warned[warning] {
		l.warned[warning] = true
		l.invocation.AddWarning(warning)
		l.logf("Warning: %s.", warning)
	}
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
		case err := <-l.strays:
			if l.options.ByKey {
				l.abort(part.Failuref(part.Unordered, "%v", err))
			} else {
				l.problem = err
				l.stopWorkers()
			}
		case breach := <-l.breaches:
			l.abort(breach)
		case <-ctx.Done():
			l.halt(errInterrupted)
			l.stopWorkers()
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

// abort kills the copies, because production is running. An orderly stop would let them overwrite more of its work.
func (l *launcher) abort(breach *part.Failure) {
	l.isHalted = true
	for _, p := range l.running {
		p.kill()
	}
	if isUnordered(l.problem) {
		return
	}

	l.problem = fmt.Errorf("%w, so the copies were killed", breach)
	if l.joinedAt.IsZero() {
		l.problem = fmt.Errorf("%w. Unless production has started, that member is the first copy: "+
			"make it take its brokers from KAFKA_BOOTSTRAP_SERVERS", l.problem)
	}
}

// refresh reads a worker's status, and prints what is new in it.
func (l *launcher) refresh(p *process) {
	status, err := worker.ReadStatus(p.dir)
	if err != nil {
		return
	}

	if status.Joined && !p.status.Joined {
		l.joinedAt = cmp.Or(l.joinedAt, time.Now())
		l.stopWatching()
		l.logf("Part %d is running in worker %d (pid %d, http://%s/metrics).",
			p.index, p.number, p.cmd.Process.Pid, status.HTTP)
		if topics := status.Unread.Topics(); len(topics) > 0 {
			l.giveUp(l.remaining.OfTopics(topics...), fmt.Sprintf("the application did not subscribe to %s within "+
				"--join-timeout (%v); remove the topics that it does not read from the range file",
				phrase.ShortList(topics, " and "), l.options.JoinTimeout))
		}
	}
	for _, warning := range status.Warnings {
		l.warn(warning)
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

	failure := p.failure()
	if failure != nil && failure.Cause == part.Unordered {
		l.abort(failure)
	}
	if isUnordered(l.problem) {
		return
	}
	if err := l.output.loss(); err != nil {
		l.halt(fmt.Errorf("writing the application's output: %w", err))
		return
	}

	finished := p.status.Settled
	if failure == nil {
		finished = p.ranges.Subtract(p.status.Unread)
	}
	if err := l.record(p.index, finished); err != nil {
		l.halt(fmt.Errorf("recording part %d: %w", p.index, err))
		return
	}

	switch {
	case len(l.parts[p.index]) > 0:
		l.retryOrGiveUp(p, failure)
	case len(finished) > 0:
		l.doneParts++
		l.logf("Part %d is done.", p.index)
	}
}

// record takes finished offsets out of a part. By offset, the ledger gets them.
func (l *launcher) record(index int, finished rangefile.Ranges) error {
	if len(finished) == 0 {
		return nil
	}
	if !l.options.ByKey {
		if err := l.ledger.add(finished); err != nil {
			return err
		}
	}
	l.parts[index] = l.parts[index].Subtract(finished)
	l.doneOffsets += finished.Count()
	return nil
}

// giveUp takes offsets that cannot be processed out of all parts.
func (l *launcher) giveUp(ranges rangefile.Ranges, reason string) {
	l.logf("Continuing without %s: %s.", offsets(ranges.Count()), reason)
	l.missing.add(ranges, reason)
	for i := range l.parts {
		l.parts[i] = l.parts[i].Subtract(ranges)
	}
	l.queue = slices.DeleteFunc(l.queue, func(queued queuedPart) bool { return len(l.parts[queued.index]) == 0 })
}

// missingAfter returns the offsets that a failure shows to be missing. Each part would otherwise wait for a deleted topic.
func (l *launcher) missingAfter(failure *part.Failure) rangefile.Ranges {
	if !failure.IsTopicGone {
		return failure.Missing
	}

	var missing rangefile.Ranges
	for _, ranges := range l.parts {
		missing = missing.Union(ranges.OfTopics(failure.Missing.Topics()...))
	}
	return missing
}

// retryOrGiveUp decides what becomes of a part whose attempt has failed.
func (l *launcher) retryOrGiveUp(p *process, failure *part.Failure) {
	repeated := offsets(max(0, p.status.Delivered-p.status.Settled.Count()))
	if l.options.ByKey {
		repeated = "its keys in " + repeated
	}
	if len(failure.Missing) > 0 && l.options.ByKey {
		l.halt(worker.ExplainByKey(failure))
		return
	}
	if len(failure.Missing) > 0 {
		if missing := l.missingAfter(failure); len(missing) > 0 {
			l.giveUp(missing, failure.Message)
		}
		if len(l.parts[p.index]) > 0 {
			l.logf("Part %d starts again with the rest, and will repeat up to %s.", p.index, repeated)
			l.queue = slices.Insert(l.queue, 0, queuedPart{index: p.index})
		}
		return
	}

	l.failures[p.index] = append(l.failures[p.index], failure)
	count := len(l.failures[p.index])
	isStuck := count > 1 && failure.Position != "" && failure.Position == l.failures[p.index][count-2].Position
	hasJoined := !l.joinedAt.IsZero()
	isSlowStart := failure.Cause == part.NotJoined && hasJoined
	mayPass := (!failure.IsPermanent() || isSlowStart) && !isStuck
	if mayPass && count <= l.retries && !l.isHalted {
		l.logf("Part %d failed, and starts again (retry %d of %d), which will repeat %s: %v.",
			p.index, count, l.retries, repeated, failure)
		l.queue = slices.Insert(l.queue, 0, queuedPart{p.index, time.Now().Add(time.Duration(count) * retryDelay)})
		return
	}

	// A record that crashes the application holds up only its own part.
	how := "failed"
	if isStuck {
		how = "failed twice at the same offsets"
	}
	l.problem = cmp.Or(l.problem, fmt.Errorf("part %d %s: %w", p.index, how, failure))
	causesOfAllParts := []part.Cause{part.Unsupported, part.Unwatchable, part.Skipped, part.OtherGroup, part.Keyed}
	if !hasJoined || slices.Contains(causesOfAllParts, failure.Cause) {
		l.isHalted = true
	}
	switch {
	case hasJoined && l.options.ByKey:
		l.logf("Part %d is not done, and the next run will repeat all keys in up to %s: %v.",
			p.index, offsets(l.parts[p.index].Count()), failure)
	case hasJoined:
		l.logf("Part %d is not done, and the next run will repeat %s: %v.", p.index, repeated, failure)
	}
}

// stopWorkers stops the workers and waits for them. A signal kills them.
func (l *launcher) stopWorkers() {
	l.isHalted = true
	l.logf("Stopping the workers, which can take a minute. Press Ctrl-C again to kill them, and lose their progress.")
	for _, p := range l.running {
		_ = p.cmd.Process.Signal(syscall.SIGTERM)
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
				p.kill()
			}
		case breach := <-l.breaches:
			l.abort(breach)
		}
	}
}
