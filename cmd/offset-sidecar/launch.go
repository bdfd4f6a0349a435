package main

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/sidecar/daemon"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
)

// launcher implements run and dev, the subcommands that start a sidecar in this process.
type launcher struct{ process daemon.Process }

// run implements 'run'.
func (l *launcher) run(c *subcommand.Invocation) error {
	c.CaptureSignals()
	config, err := c.Config("run")
	if err != nil {
		return err
	}
	child, err := childCommand(c)
	if err != nil {
		return err
	}
	if err := config.Validate(true); err != nil {
		return exit.UsageError(c.WithEnvHints(err))
	}
	logger := newLogger(c.Stderr, config)
	config.FallBackToClientRole(logger)
	return l.serve(c, child, config, logger, nil)
}

// serve runs a sidecar, and the child command if there is one, until it stops. onReady, which may be nil, is
// called before the process's own OnReady.
func (l *launcher) serve(
	c *subcommand.Invocation, child *daemon.Command, config *settings.Config, logger *slog.Logger,
	onReady func(*daemon.Sidecar) error,
) error {
	if err := c.CheckVariables(); err != nil {
		return exit.UsageError(err)
	}
	if names := settings.UnknownVariables(c.Environ()); names != nil {
		logger.Warn("ignoring unknown environment variables", "names", strings.Join(names, " "),
			"hint", "'offset-sidecar run --help' lists the settings")
	}
	if tz, ok := c.Lookup("TZ"); ok {
		if _, err := subcommand.ParseZone(tz); err != nil {
			logger.Warn("invalid time zone, using UTC", "err", err)
		}
	}
	p := l.process
	p.Command = child
	p.OnReady = inOrder(onReady, l.process.OnReady)
	return p.Serve(config, logger)
}

// inOrder returns a function that calls each hook that is not nil, until one fails.
func inOrder(hooks ...func(*daemon.Sidecar) error) func(*daemon.Sidecar) error {
	return func(s *daemon.Sidecar) error {
		for _, hook := range hooks {
			if hook == nil {
				continue
			}
			if err := hook(s); err != nil {
				return err
			}
		}
		return nil
	}
}

// newLogger returns the process's logger.
func newLogger(w io.Writer, config *settings.Config) *slog.Logger {
	var level slog.Level
	_ = level.UnmarshalText([]byte(config.Log.Level)) // validated when the settings were loaded
	options := &slog.HandlerOptions{Level: level}

	format := config.Log.Format
	if format == "auto" && subcommand.IsTerminal(w) {
		format = "text"
	}
	if format == "text" {
		return slog.New(slog.NewTextHandler(w, options))
	}
	options.ReplaceAttr = durationsAsText
	return slog.New(slog.NewJSONHandler(w, options))
}

// durationsAsText formats durations in JSON logs as "1.5s" instead of 1500000000.
func durationsAsText(_ []string, a slog.Attr) slog.Attr {
	if a.Value.Kind() == slog.KindDuration {
		a.Value = slog.StringValue(a.Value.Duration().String())
	}
	return a
}

// childCommand returns the command after "--", or nil if there is none. It fails early if the executable does not
// exist.
func childCommand(c *subcommand.Invocation) (*daemon.Command, error) {
	line, afterDashes := c.Args, c.AfterDashes
	switch {
	case len(line) == 0 && afterDashes:
		return nil, exit.UsageError(errors.New("missing command after --"))
	case len(line) == 0:
		return nil, nil
	case !afterDashes && c.Command.Name == "run" && settings.PortOf(line[0]) != "":
		return nil, exit.UsageError(fmt.Errorf("unexpected argument %q: did you mean --upstream %s?", line[0], line[0]))
	case !afterDashes:
		return nil, exit.UsageError(fmt.Errorf("unexpected argument %q (see '%s --help'); "+
			"to run a command with the sidecar, put it after --", line[0], c.CommandPath()))
	}
	return daemon.NewCommand(line, c.Stdout, c.Stderr)
}
