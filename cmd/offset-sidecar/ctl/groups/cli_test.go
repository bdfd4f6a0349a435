package groups_test

import (
	"log/slog"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/groups"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/local"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/migrate"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/sidecar/daemon"
	"github.com/urfave/cli/v2"
)

// program has the subcommands that the tests in the cli_ files type. Package main cannot be imported, so its 'run' is
// reduced to what they need.
var program sidecartest.Program = func(p *subcommand.Program, process daemon.Process) {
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
		return []*cli.Command{
			p.NewCommand("run", "run a sidecar", serve, subcommand.Flags("run")),
			groups.Command(p), migrate.Command(p), local.Handover(p),
		}
	}
}

var (
	start       = program.Start
	call        = program.Call
	expectError = program.ExpectError
	run         = program.Run
	awaitOutput = program.AwaitOutput
	ephemeral   = sidecartest.Ephemeral
)
