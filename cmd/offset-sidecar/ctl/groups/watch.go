package groups

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/observe"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/urfave/cli/v2"
)

// progressLineInterval is how often a watch reports its progress if it cannot overwrite the line.
const progressLineInterval = 10 * time.Second

// observeFlag returns --observe for 'groups list' or 'groups explain'.
func observeFlag(usage, defaultText string) []cli.Flag {
	return []cli.Flag{&cli.DurationFlag{Name: "observe", Usage: usage, DefaultText: defaultText}}
}

// watch is a command's wait for the commits of groups at a broker.
type watch struct {
	stderr io.Writer
	limit  time.Duration
	// isExplicit is set if the limit comes from --observe.
	isExplicit bool
	// cutShortBy is why the watch has ended early, or "".
	cutShortBy string

	// nextLine is when, counted from the start, the next line of progress is due if stderr is not a terminal.
	nextLine time.Duration
	// hasOpenLine is set while a terminal shows the progress, without a newline.
	hasOpenLine bool
}

func newWatch(c *subcommand.Invocation, defaultLimit time.Duration) (*watch, error) {
	w := &watch{stderr: c.Stderr, limit: defaultLimit, isExplicit: c.IsSet("observe")}
	if w.isExplicit {
		w.limit = c.Duration("observe")
	}
	if w.limit < 0 {
		return nil, c.UsageError("--observe must not be negative; try --observe 2m")
	}
	return w, nil
}

func (w *watch) options() observe.Options {
	return observe.Options{Limit: w.limit, Insist: w.isExplicit, Progress: w.showProgress, Messages: w}
}

func (w *watch) showProgress(elapsed time.Duration) {
	line := fmt.Sprintf("Watched %.0f of at most %.0f seconds; Ctrl-C shows what is known so far",
		elapsed.Seconds(), w.limit.Seconds())
	switch {
	case subcommand.IsTerminal(w.stderr):
		fmt.Fprint(w.stderr, "\r", line)
		w.hasOpenLine = true
	case elapsed >= w.nextLine:
		fmt.Fprintln(w.stderr, line)
		w.nextLine += progressLineInterval
	}
}

// Write prints a message in place of the progress line.
func (w *watch) Write(message []byte) (int, error) {
	w.eraseProgress()
	return w.stderr.Write(message)
}

func (w *watch) eraseProgress() {
	if w.hasOpenLine {
		fmt.Fprint(w.stderr, "\r\x1b[K")
		w.hasOpenLine = false
	}
}

// finish erases the progress, and notes whether the watch was cut short. observation may be nil.
func (w *watch) finish(ctx context.Context, observation *report.Observation) {
	w.eraseProgress()
	if ctx.Err() != nil {
		w.cutShortBy = "interrupted"
	} else if observation != nil {
		w.cutShortBy = observation.Failure
	}
}

// err returns the error with which the command exits after it has printed its result.
func (w *watch) err() error {
	if w.cutShortBy == "" {
		return nil
	}
	return exit.PartialError(errors.New(w.cutShortBy + "; the result covers only the time until then"))
}

// explain is the brokerReport of 'groups explain'.
func (w *watch) explain(
	ctx context.Context, c *subcommand.Invocation, client *sidecars.Client, server *sidecars.Server,
) (any, error) {
	if server.Kind != sidecars.Broker {
		return nil, errors.ErrUnsupported
	}

	options := w.options()
	options.Address.Client = remote.AddressArgs(c)
	r, err := observe.Explain(ctx, client.Kafka, c.Args[0], options)
	if err != nil {
		return nil, err
	}
	w.finish(ctx, r.Observation)
	if !r.Known {
		return nil, unknownGroupError(ctx, client.Kafka, r.Group)
	}
	return r, nil
}
