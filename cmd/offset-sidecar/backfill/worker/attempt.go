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
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/batch"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

const (
	observeInterval    = 100 * time.Millisecond
	topicCheckInterval = 2 * time.Second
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
	status      Status       // the last one written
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
	if len(a.command) > 0 {
		stopWithLauncher(stop)
	}

	// Even a part that has already failed gets its sidecar. Otherwise its pod would never start, and so never end.
	a.startMachine(ctx, c.Stderr)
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

// startMachine checks the part and creates its rules. It keeps checking the topics until ctx is done.
func (a *attempt) startMachine(ctx context.Context, log io.Writer) {
	var k *remote.Kafka
	var failure *part.Failure
	if previous, err := ReadStatus(a.dir); errors.Is(err, fs.ErrNotExist) {
		k, failure = a.awaitPreflight(ctx, log, a.options.StallTimeout)
	} else {
		failure = cmp.Or(previous.Failure, restarted)
	}
	if failure != nil {
		a.filter = filter.New(part.New(a.group, a.ranges, a.options.Options, nil))
		a.filter.Fail(failure)
		return
	}

	a.filter = filter.New(part.New(a.group, a.ranges, a.options.Options, batch.NewDecoder(k.Raw)))
	go a.watchTopics(ctx, k)
}

// watchTopics looks for a recreated topic, which a client that fetches by name would read in place of the old one.
func (a *attempt) watchTopics(ctx context.Context, k *remote.Kafka) {
	defer k.Close()
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(topicCheckInterval):
		}
		began := time.Now()
		_, err := preflight.Identify(ctx, k, a.ranges)
		a.filter.With(func(m *part.Machine) { m.TopicsChecked(began, err) })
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
	if a.sidecar, err = open(a.config, log); err != nil {
		return err
	}

	a.filter.Groups = a.sidecar.Coordinator()
	a.filter.FailOn("storing the group in "+a.dir+" (is the disk full?)", a.prepareGroup(ctx))
	a.report()
	return nil
}

// prepareGroup gives the part's partitions their offsets, and pauses all others.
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

	starts := map[group.Partition]int64{}
	pauses := group.Pauses{filter.PauseAll}
	for _, r := range a.ranges {
		starts[group.Partition{Topic: r.Topic, Index: r.Partition}] = r.Start
		pauses = append(pauses, group.Pause{Topic: r.Topic, Partition: r.Partition, Resumed: true})
	}
	if err := groups.AddPauses(a.group, pauses); err != nil {
		return err
	}
	return groups.StartAt(a.group, starts)
}

// runWithChild runs the application until the part has a result. The launcher prints the reason for a failure.
func (a *attempt) runWithChild(ctx context.Context, c *subcommand.Invocation) error {
	if !a.status.Phase.IsFinal() {
		var err error
		a.application, err = startApplication(c, a.command, a.sidecar)
		a.filter.FailOn("starting the application", err)
		a.report()
	}
	a.follow(ctx)

	if a.application != nil {
		a.application.stop(a.sidecar.Logger(), a.config.MaxDrain)
		a.application = nil
		a.report()
	}
	code, _ := exit.Code(exitError(a.status.Failure))
	return exit.WithCode(code, nil)
}

// follow runs the rules until the part has a result.
func (a *attempt) follow(ctx context.Context) {
	_, tracer := a.sidecar.Telemetry()
	span := tracer.StartRoot(tracing.SpanBackfill, time.Now(), true)
	defer span.End()
	span.Set(tracing.AttrGroup.String(a.group), tracing.AttrPart.Int(a.index), tracing.AttrOffsets.Int64(a.status.Total))

	for !a.status.Phase.IsFinal() {
		select {
		case <-ctx.Done():
			a.filter.Fail(stopped)
		case <-a.application.done():
			a.filter.With(func(m *part.Machine) { m.Exited(a.application.ProcessState.String()) })
		case <-time.After(observeInterval):
			a.observe()
		}

		phase := a.filter.Progress().Phase
		hasChanged := phase != a.status.Phase
		if hasChanged && phase == part.Revoking {
			a.filter.Pause(a.group)
		}
		if hasChanged || time.Since(a.status.Written) >= statusInterval {
			a.report()
		}
	}

	if failure := a.status.Failure; failure != nil {
		span.Fail(string(failure.Cause))
	}
}

func (a *attempt) observe() {
	_, err := os.Stat(filepath.Join(a.dir, startedFile))
	hasStarted := err == nil || a.application != nil
	described := a.filter.Groups.Describe(a.group)

	a.filter.With(func(m *part.Machine) {
		if hasStarted {
			m.Started(time.Now())
		}
		m.Observe(time.Now(), &described)
	})
}

// report publishes the part's progress in the log, the metrics and the state directory.
func (a *attempt) report() {
	status := Status{Progress: a.filter.Progress(), Written: time.Now(), HTTP: a.sidecar.HTTPAddr()}
	if a.application != nil {
		status.ProcessGroup = a.application.Process.Pid
	}
	if status.Phase != a.status.Phase {
		a.sidecar.Logger().Info("backfill part entered a phase", "group", a.group, "part", a.index, "phase", status.Phase)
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
