package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/filter"
	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/preflight"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/keysearch"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/batch"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

const (
	observeInterval    = 100 * time.Millisecond
	topicCheckInterval = 2 * time.Second
	// clarifyTimeout limits the search for the reason of a failure.
	clarifyTimeout = 10 * time.Second
)

var (
	stopped   = part.Failuref(part.Interrupted, "the worker was stopped")
	restarted = part.Failuref(part.Interrupted, "the worker's sidecar has restarted, or --state-dir was used before")
)

// Sidecar is a worker's private sidecar (daemon.Sidecar).
type Sidecar interface {
	Addr() string
	HTTPAddr() string
	Coordinator() *coordinator.Coordinator
	Logger() *slog.Logger
	Telemetry() (*tracing.Metrics, *tracing.Tracer)
	Close() error
}

// Opener starts a sidecar.
type Opener func(config *settings.Config, log io.Writer) (Sidecar, error)

// attempt is one run of a part.
type attempt struct {
	*task
	dir         string
	filter      *filter.Filter
	sidecar     Sidecar
	application *application // nil unless a child is running
	pod         *podState    // nil if there is a command
	status      Status       // the last one written
	watcher     watcher

	// aborted is done once a child must not do another thing: by key, production may be running.
	aborted context.Context
	abort   context.CancelFunc
}

// run implements 'worker run'.
func run(c *subcommand.Invocation, open Opener) error {
	t, err := readTask(c)
	if err != nil {
		return err
	}
	if err := t.config.Validate(true); err != nil {
		return exit.UsageError(err)
	}
	a := &attempt{task: t}
	if a.dir, err = stateDir(c); err != nil {
		return err
	}
	ctx, stop := c.Interruptible()
	defer stop()
	a.aborted, a.abort = context.WithCancel(context.Background())
	defer a.abort()
	if len(a.command) > 0 {
		stopWithLauncher(func() {
			if a.IsByKey() {
				a.abort()
			}
			stop()
		})
	}

	// Even a part that has already failed gets its sidecar. Otherwise its pod would never start, and so never end.
	decoder, err := keysearch.NewDecoder(a.IsByKey())
	if err != nil {
		return err
	}
	a.startMachine(ctx, decoder, c.Stderr)
	if len(a.command) == 0 {
		a.watchProduction(ctx)
	}
	if err := a.openSidecar(ctx, open, c.Stderr); err != nil {
		return err
	}
	defer os.RemoveAll(a.config.DataDir)
	defer a.sidecar.Close()

	if len(a.command) > 0 {
		return a.runWithChild(ctx, c)
	}
	a.follow(ctx)
	<-ctx.Done()
	return nil
}

// startMachine checks the part and creates its rules. It keeps checking the topics, also while the application stops.
func (a *attempt) startMachine(ctx context.Context, decoder *batch.Decoder, log io.Writer) {
	var k *remote.Kafka
	var failure *part.Failure
	if previous, err := ReadStatus(a.dir); errors.Is(err, fs.ErrNotExist) {
		k, failure = a.awaitPreflight(ctx, log, a.options.StallTimeout)
	} else {
		failure = cmp.Or(previous.Failure, restarted)
	}

	a.filter = filter.New(part.New(a.Task, a.options.Options, decoder))
	if failure != nil {
		a.filter.Fail(failure)
		return
	}
	go a.watchTopics(a.aborted, k)
}

// watchTopics looks for a recreated topic, which a client that fetches by name would read in place of the old one. By key,
// it also watches production.
func (a *attempt) watchTopics(ctx context.Context, k *remote.Kafka) {
	defer k.Close()
	for {
		began := time.Now()
		_, err := preflight.Identify(ctx, k, a.Ranges)
		if err == nil {
			err = a.checkProduction(ctx, k)
		}
		a.filter.With(func(m *part.Machine) { m.TopicsChecked(began, err) })
		if failure, isFailure := errors.AsType[*part.Failure](err); isFailure && failure.Cause == part.Unordered {
			a.abort()
		}

		if !sleep.For(ctx, topicCheckInterval) {
			return
		}
	}
}

// openSidecar starts an empty sidecar. It serves clients only once a restart would find a status.
func (a *attempt) openSidecar(ctx context.Context, open Opener, log io.Writer) (err error) {
	defer close(a.filter.Prepared)

	a.config.Proxy.Filter = a.filter
	a.config.DataDir = filepath.Join(a.dir, dataDir)
	if err := os.RemoveAll(a.config.DataDir); err != nil {
		return fmt.Errorf("--state-dir: %w", err)
	}
	a.config.Tracing.SharesEnvironment = len(a.command) > 0
	if a.sidecar, err = open(a.config, log); err != nil {
		return err
	}

	a.filter.Groups = a.sidecar.Coordinator()
	a.filter.FailOn("storing the group in "+a.dir+" (is the disk full?)", a.prepareGroup(ctx))
	a.report()
	return nil
}

// prepareGroup sets the offsets of the part's partitions, and pauses all others.
func (a *attempt) prepareGroup(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, MaxSilence)
	defer cancel()
	groups := a.filter.Groups
	for status := groups.Status(); !status.Active; status = groups.Status() {
		select {
		case <-status.Changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}

	pauses := group.Pauses{filter.PauseAll}
	for _, r := range a.Ranges.Spans() {
		pauses = append(pauses, group.Pause{Topic: r.Topic, Partition: r.Partition, Resumed: true})
	}
	if err := groups.AddPauses(a.Group, pauses); err != nil {
		return err
	}
	return groups.StartAt(a.Group, a.Origins())
}

// runWithChild runs the application until the part has a result. The launcher prints the reason for a failure.
func (a *attempt) runWithChild(ctx context.Context, c *subcommand.Invocation) error {
	if !a.status.Phase.IsFinal() {
		var err error
		a.application, err = startApplication(a.aborted, c, a.command, a.config.ChildEnviron(c.Environ()), a.sidecar)
		a.filter.FailOn("starting the application", err)
		a.report()
	}
	a.follow(ctx)

	if a.application != nil {
		a.stopApplication()
	}
	a.clarifyFailure(ctx)
	a.report()

	if a.status.Failure == nil && len(a.status.Unread) > 0 {
		return exit.WithCode(exit.Failed, nil)
	}
	code, _ := exit.Code(exitError(a.status.Failure))
	return exit.WithCode(code, nil)
}

// stopApplication ends what is left of the application, and shows the rules how it has ended.
func (a *attempt) stopApplication() {
	end := a.application.stop(a.config.MaxDrain, a.reportIfDue)
	a.application = nil
	a.filter.With(func(m *part.Machine) { m.Exited(time.Now(), end) })
}

// clarifyFailure looks for lost records after a gap, which could otherwise pass for a seek of the application.
func (a *attempt) clarifyFailure(ctx context.Context) {
	failure := a.status.Failure
	if failure == nil || (failure.Cause != part.Skipped && failure.Cause != part.Unavailable) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, clarifyTimeout)
	defer cancel()
	k, err := remote.ConnectBySettings(ctx, a.config)
	if err != nil {
		return
	}
	defer k.Close()

	if _, err = preflight.Identify(ctx, k, a.Ranges); err == nil {
		err = preflight.CheckOffsets(ctx, k, a.Ranges)
	}
	if absent, isAbsent := errors.AsType[preflight.Absent](err); isAbsent {
		// The next attempt waits to see whether that lasts.
		err = part.Failuref(part.Unavailable, "%v", absent)
	}
	if reason, isFailure := errors.AsType[*part.Failure](err); isFailure {
		a.filter.With(func(m *part.Machine) { m.Clarify(reason) })
	}
}

// follow runs the rules until the part has a result.
func (a *attempt) follow(ctx context.Context) {
	_, tracer := a.sidecar.Telemetry()
	span := tracer.StartRoot(tracing.SpanBackfill, time.Now(), true)
	defer span.End()
	span.Set(tracing.AttrGroup.String(a.Group), tracing.AttrPart.Int(a.index), tracing.AttrOffsets.Int64(a.status.Total))

	isPaused := false
	for !a.status.Phase.IsFinal() {
		select {
		case <-a.application.done():
			a.observe()
			a.stopApplication()
		case <-time.After(observeInterval):
			a.observe()
		}
		if ctx.Err() != nil {
			a.filter.With(func(m *part.Machine) { m.Interrupt(time.Now(), stopped) })
		}

		if a.filter.Progress().Phase == part.Stopping {
			a.stopApplication()
		}
		if a.filter.Progress().Phase.NeedsPause() && !isPaused {
			isPaused = true
			a.filter.Pause(a.Group)
		}
		a.reportIfDue()
	}

	if failure := a.status.Failure; failure != nil {
		span.Fail(string(failure.Cause))
	}
}

func (a *attempt) observe() {
	_, err := os.Stat(filepath.Join(a.dir, startedFile))
	hasStarted := err == nil || a.application != nil

	// The snapshot is taken under the lock, so that it has every member whose requests the rules have seen.
	var hasJoined bool
	a.filter.With(func(m *part.Machine) {
		described := a.filter.Groups.Describe(a.Group)
		if hasStarted {
			m.Started(time.Now())
		}
		if a.watch != nil {
			a.watch.noteTopics(&described)
		}
		m.Observe(time.Now(), &described)
		hasJoined = len(described.Members) > 0
	})
	a.watchCopy(hasJoined)
}

// reportIfDue reports a new phase at once, and other progress at intervals.
func (a *attempt) reportIfDue() {
	if a.filter.Progress().Phase != a.status.Phase || time.Since(a.status.Written) >= statusInterval {
		a.report()
	}
}

// report publishes the part's progress in the log, the metrics and the state directory.
func (a *attempt) report() {
	status := Status{Progress: a.filter.Progress(), Written: time.Now(), HTTP: a.sidecar.HTTPAddr()}
	if a.application != nil {
		status.ProcessGroup = a.application.Process.Pid
	}
	if a.pod != nil {
		a.completeStatus(&status)
	}
	if status.Phase != a.status.Phase {
		a.sidecar.Logger().Info("backfill part entered a phase", "group", a.Group, "part", a.index, "phase", status.Phase)
	}
	a.status = status

	metrics, _ := a.sidecar.Telemetry()
	metrics.Set(tracing.BackfillOffsets, status.Total)
	metrics.Set(tracing.BackfillDelivered, status.Delivered)
	metrics.Set(tracing.BackfillCommitted, status.Committed)

	if err := writeStatus(a.dir, status); err != nil {
		a.sidecar.Logger().Error("cannot write the worker's status", "err", err)
		a.filter.FailOn("writing the status", err)
	}
}
