package worker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os/exec"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/preflight"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/tuning"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/keysearch"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/production"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/input"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/urfave/cli/v2"
)

// exitPermanent is the exit code of a part that must not be run again.
const exitPermanent = 4

// Command returns the 'worker' subcommands.
func Command(p *subcommand.Program, open Opener) *cli.Command {
	partFlags := []cli.Flag{
		&cli.IntFlag{Name: "parts", Value: 1, Usage: "split the range file into `N` parts"},
		&cli.IntFlag{Name: "index", Usage: "the part's number `I`, from 0"},
		&cli.BoolFlag{
			Name:  "watch-pod",
			Usage: "without COMMAND, the application is all other visible processes, as in a pod with shareProcessNamespace",
		},
	}
	launcherFlags := []cli.Flag{
		&cli.StringFlag{Name: "ranges", Usage: "process the range file `PART` instead of a computed part of FILE"},
		&cli.BoolFlag{
			Name:  "skip-unread-topics",
			Usage: "at --join-timeout, continue without the topics that the application does not read, and exit with 1",
		},
	}
	stateFlag := []cli.Flag{&cli.StringFlag{
		Name: "state-dir", Usage: "`DIR` that 'worker run' and 'worker wait' share; use a new one for each attempt",
	}}
	waitFlags := []cli.Flag{&cli.StringFlag{
		Name: "logs", Value: "POD -c CONTAINER", Usage: "`ARGUMENTS` of 'kubectl logs' for the application, to print after a crash",
	}}
	guardFlags := []cli.Flag{
		&cli.DurationFlag{Name: "timeout", Value: 5 * time.Minute, Usage: "`TIME` within which 'worker wait' must start"},
		&cli.StringFlag{Name: "evict-dir", Usage: "`DIR` of an emptyDir volume with a sizeLimit of 1Mi"},
	}

	return subcommand.CommandGroup("worker", "run one part of a backfill; 'backfill' and 'manifest --backfill' use this",
		p.NewCommand("check FILE",
			"check that a part can run, and with --by-key wait for --final-wait; exits with 4 if it never will",
			check, partFlags, tuning.Flags, subcommand.Flags("run", SharedSettings...)),
		p.NewCommand("run FILE [-- COMMAND…]",
			"run a part's sidecar until SIGTERM; with COMMAND, run that too, until the part ends or stdin closes",
			func(c *subcommand.Invocation) error { return run(c, open) },
			partFlags, launcherFlags, production.AddressFlags, stateFlag, tuning.Flags,
			subcommand.Flags("run", slices.Concat(SharedSettings, listenSettings)...)),
		p.NewCommand("wait",
			"wait for the result of 'worker run'; exits with 1 if the part should be run again, or 4 if that is useless",
			waitForResult, stateFlag, waitFlags),
		p.NewCommand("guard",
			"in a pod, run until SIGTERM, and have the pod evicted if 'worker wait' does not start, or fails without ending it",
			guard, stateFlag, guardFlags))
}

// SplitArgs returns the range file on a command line, and the command after "--", which may be empty.
func SplitArgs(c *subcommand.Invocation) (path string, command []string, err error) {
	before, command, err := SplitCommand(c)
	switch {
	case len(before) == 0:
		return "", nil, c.UsageError("the range FILE is missing; 'groups range' and 'groups seek --save' write one")
	case len(before) > 1:
		return "", nil, c.UsageError(fmt.Sprintf("unexpected argument %q; put the application's command after --", before[1]))
	}
	return before[0], command, err
}

// SplitCommand returns the arguments before "--", and the command after it. It fails if that cannot be started.
func SplitCommand(c *subcommand.Invocation) (before, command []string, err error) {
	if !c.AfterDashes {
		return c.Args, nil, nil
	}
	command = c.Context.Args().Slice()
	before = c.Args[:len(c.Args)-len(command)]
	if len(command) > 0 {
		if _, err := exec.LookPath(command[0]); err != nil {
			return before, nil, exit.UsageError(fmt.Errorf("cannot start command %q: %w", command[0], errors.Unwrap(err)))
		}
	}
	return before, command, nil
}

// task is the part that a command line names.
type task struct {
	part.Task
	file    rangefile.File
	index   int
	command []string
	options tuning.Options
	config  *settings.Config
	watch   *groupWatch // only by key

	watchesPod bool
}

func readTask(c *subcommand.Invocation) (*task, error) {
	path, command, err := SplitArgs(c)
	if err != nil {
		return nil, err
	}
	file, err := rangefile.Read(path)
	if err != nil {
		return nil, exit.UsageError(err)
	}
	t := &task{file: file, index: c.Int("index"), command: command, watchesPod: c.Bool("watch-pod")}
	t.Task = part.Task{
		Group: file.Group, FileTopics: map[string]rangefile.TopicID{},
		SeesExit: len(command) > 0, SkipsUnreadTopics: c.Bool("skip-unread-topics"),
	}
	if t.SkipsUnreadTopics && !t.SeesExit {
		return nil, c.UsageError("--skip-unread-topics needs the application's command, after --")
	}
	for _, r := range file.Ranges {
		t.FileTopics[r.Topic] = r.TopicID
	}
	if t.options, err = tuning.Parse(c); err != nil {
		return nil, err
	}

	if err := input.Parts.Check("parts", c.Int("parts")); err != nil {
		return nil, c.UsageError(err.Error())
	}
	if t.options.ByKey {
		err = t.chooseKeys(c)
	} else {
		t.Ranges, err = choosePart(c, path, file)
	}
	if err != nil {
		return nil, err
	}
	t.config, err = LoadSettings(c)
	return t, err
}

// choosePart returns the ranges that the flags select.
func choosePart(c *subcommand.Invocation, path string, file rangefile.File) (rangefile.Ranges, error) {
	if partPath := c.String("ranges"); partPath != "" {
		given, err := rangefile.Read(partPath)
		if err != nil {
			return nil, exit.UsageError(fmt.Errorf("--ranges: %w", err))
		}
		parts := given.Ranges.Split(1)
		if len(parts) != 1 {
			return nil, c.UsageError("--ranges: " + partPath + " must have ranges, and at most one for each partition")
		}
		return parts[0], nil
	}

	parts := file.Ranges.Slice(c.Int("parts"))
	index := c.Int("index")
	if index < 0 || index >= len(parts) {
		return nil, c.UsageError(fmt.Sprintf("--index %d: %s has %s, numbered from 0",
			index, path, phrase.Quantity(len(parts), "part")))
	}
	return parts[index], nil
}

// check implements 'worker check'. It does not wait long for the upstream cluster, so that a wrong address or login
// shows soon.
func check(c *subcommand.Invocation) error {
	const patience = time.Minute
	t, err := readTask(c)
	if err != nil {
		return err
	}
	ctx, stop := c.Interruptible()
	defer stop()

	k, failure := t.awaitPreflight(ctx, c.Stderr, min(patience, t.options.StallTimeout))
	if failure != nil {
		return exitError(failure)
	}
	defer k.Close()
	if t.IsByKey() {
		return t.checkByKey(ctx, c.Stdout, k)
	}
	if !t.options.AnyOrder {
		search, err := keysearch.Search(ctx, k, t.Ranges)
		if err != nil {
			return err
		}
		if search.Found != nil {
			return exitError(search.Found.Failure())
		}
	}
	for _, r := range t.Ranges {
		fmt.Fprintf(c.Stdout, "Part %d has %v.\n", t.index, r)
	}
	return nil
}

// awaitPreflight repeats preflight while the upstream cluster is unavailable, so that an outage uses up few attempts.
func (t *task) awaitPreflight(ctx context.Context, log io.Writer, limit time.Duration) (*remote.Kafka, *part.Failure) {
	deadline := time.Now().Add(limit)
	var loggedAt time.Time
	for ctx.Err() == nil {
		k, err := t.preflight(ctx)
		if failure, isFailure := errors.AsType[*part.Failure](err); isFailure || err == nil {
			return k, failure
		}
		if time.Now().After(deadline) {
			if absent, isAbsent := errors.AsType[preflight.Absent](err); isAbsent {
				return nil, absent.Failure
			}
			return nil, part.Failuref(part.Unavailable, "%v", err)
		}
		if time.Since(loggedAt) >= time.Minute && ctx.Err() == nil {
			loggedAt = time.Now()
			fmt.Fprintf(log, "Part %d is waiting for Kafka: %s\n", t.index, phrase.Escape(err.Error()))
		}

		sleep.For(ctx, topicCheckInterval)
	}
	return nil, stopped
}

// preflight checks the part against the upstream cluster, and completes its topic ids. The caller closes the client.
func (t *task) preflight(ctx context.Context) (_ *remote.Kafka, err error) {
	k, err := remote.ConnectBySettings(ctx, t.config)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			k.Close()
		}
	}()

	identified, err := preflight.Identify(ctx, k, t.Ranges)
	if err != nil {
		return nil, err
	}
	t.Ranges = identified

	// Newer clients fetch by id, and must get nothing of the file's other topics either.
	table := quirks.TableOf(t.Group)
	topics, err := k.DescribeTopics(ctx, slices.AppendSeq([]string{table}, maps.Keys(t.FileTopics)))
	if err != nil {
		return nil, err
	}
	for name, topic := range topics {
		t.HasTable = t.HasTable || (name == table && topic.Err == nil)
		if _, isInFile := t.FileTopics[name]; isInFile && topic.Err == nil {
			t.FileTopics[name] = rangefile.TopicID(topic.ID)
		}
	}

	if err := preflight.CheckOffsets(ctx, k, t.Ranges); err != nil {
		return nil, t.explain(err)
	}
	if t.IsByKey() {
		if err := t.preflightByKey(ctx, k); err != nil {
			return nil, err
		}
	}
	return k, nil
}

// exitError returns the error with which a command reports a part's result. failure is nil if the part is done.
func exitError(failure *part.Failure) error {
	switch {
	case failure == nil:
		return nil
	case failure.IsPermanent():
		return exit.WithCode(exitPermanent, failure)
	}
	return failure
}
