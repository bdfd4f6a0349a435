package groups_test

import (
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/groups"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/local"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/migrate"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/urfave/cli/v2"
)

// program has the subcommands that the tests in the cli_ files type.
var program = sidecartest.ProgramWith(func(p *subcommand.Program) []*cli.Command {
	return []*cli.Command{groups.Command(p), migrate.Command(p), local.Handover(p)}
})

var (
	start       = program.Start
	call        = program.Call
	expectError = program.ExpectError
	run         = program.Run
	awaitOutput = program.AwaitOutput
	ephemeral   = sidecartest.Ephemeral
)
