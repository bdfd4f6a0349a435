package sidecartest

import (
	"log/slog"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/sidecar/daemon"
	"github.com/urfave/cli/v2"
)

// ProgramWith returns a program for tests outside package main, which cannot be imported. It has the given subcommands,
// and a 'run' without a child process.
func ProgramWith(subcommands func(*subcommand.Program) []*cli.Command) Program {
	return func(p *subcommand.Program, process daemon.Process) {
		serve := func(c *subcommand.Invocation) error {
			config, err := c.Config("run")
			if err != nil {
				return err
			}
			if err := config.Validate(true); err != nil {
				return err
			}
			return process.Serve(config, slog.New(slog.NewJSONHandler(c.Stderr, nil)))
		}

		p.Version = "0.0.0-test"
		p.Subcommands = func(p *subcommand.Program) []*cli.Command {
			return append(subcommands(p), p.NewCommand("run", "run a sidecar", serve, subcommand.Flags("run")))
		}
	}
}
