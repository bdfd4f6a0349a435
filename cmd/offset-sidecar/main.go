// Offset-sidecar is a Kafka proxy that also coordinates one application's consumer groups and stores their offsets. See
// README.md for usage and ARCHITECTURE.md for the packages.
//
// This package has the table of subcommands, their examples, and 'run' and 'dev'. Its subpackages are private to it:
//
//	subcommand   declares subcommands, their flags and their help
//	ctl/...      the operators' subcommands, such as 'groups', 'status', 'doctor' and 'adopt', and their clients
//	backfill     'backfill', 'wait-job' and 'worker'
//	manifest     'manifest'
//	demo         the shop of 'dev --demo'
//	incidents    a simulation of applications, operators and faults
//	sidecartest  for tests: the program and whole clusters in the test's process
package main

import (
	"cmp"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"syscall"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/job"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/worker"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/checks"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/groups"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/local"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/migrate"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/manifest"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/sidecar/daemon"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/urfave/cli/v2"
)

func main() {
	subcommand.SetLocalZone(os.LookupEnv)
	memory := limitMemory(os.Args[1:])
	signals := make(chan os.Signal, 2)
	l := &launcher{daemon.Process{Signals: signals, Exit: os.Exit, MemoryLimit: memory}}
	p := subcommand.Program{
		Version:     versionText(),
		Examples:    firstSteps,
		Subcommands: l.commands,
		Stdout:      os.Stdout,
		Stderr:      os.Stderr,
		Lookup:      os.LookupEnv,
		Environ:     os.Environ,
		Signals:     signals,
		Notify:      func() { signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT) },
	}
	os.Exit(p.Run(os.Args))
}

// limitMemory sets Go's memory limit, and returns that of a sidecar. Subcommands that run sidecars have their container
// to themselves. The others may be guests in a sidecar's.
func limitMemory(args []string) int64 {
	if len(args) > 0 && slices.Contains([]string{"run", "dev", "backfill", "worker"}, args[0]) {
		return daemon.ApplyMemoryLimit(os.LookupEnv)
	}
	daemon.ShareMemory(os.LookupEnv, func(err error) {
		fmt.Fprintln(os.Stderr, "offset-sidecar:", err)
		os.Exit(exit.Failed)
	})
	return 0
}

// commands returns all subcommands, in the order of the help.
func (l *launcher) commands(p *subcommand.Program) []*cli.Command {
	all := slices.Concat(
		subcommand.Section("Try it",
			p.NewCommand("dev [-- COMMAND…]",
				"run a sidecar with an embedded Kafka broker; --demo adds a small shop to try the commands on",
				l.dev, demoFlag, mappedFlags, subcommand.Flags("dev"))),

		subcommand.Section("Diagnose and control consumer groups",
			groups.Command(p),
			backfill.Command(p),
			job.Command(p),
			p.NewCommand("trace GROUP [TIME]",
				"trace every request of a group for a limited time, regardless of sampling",
				local.Trace, subcommand.Flags("run", "admin"), subcommand.OutputFlag)),

		subcommand.Section("Deploy sidecars",
			p.NewCommand("run [-- COMMAND…]",
				"run a sidecar in front of a Kafka cluster; with COMMAND, also run it and exit when it does",
				l.run, subcommand.Flags("run")),
			manifest.Command(p),
			p.NewCommand("doctor",
				"check the settings and environment of a sidecar, running or not; exits with 0 if it finds no problem",
				checks.Doctor, subcommand.Flags("run"), checks.DoctorFlags, subcommand.OutputFlag),
			subcommand.CommandGroup("config", "inspect the configuration",
				p.NewCommand("print",
					"print the settings of 'run' and their sources, as YAML that --config accepts",
					configPrint, subcommand.Flags("run")))),

		subcommand.Section("Migrate groups", migrate.Command(p), local.Handover(p)),

		subcommand.Section("Operate sidecars",
			local.Status(p),
			p.NewCommand("members",
				"list the cluster's sidecars with their roles, replication lag and addresses",
				local.Members, subcommand.ViewFlags()),
			local.Wait(p),
			local.Shutdown(p),
			p.NewCommand("recover", "recover from a lost quorum using one sidecar's data directory",
				local.Recover, subcommand.Flags("run", "data-dir", "cluster"), subcommand.ExecuteFlag,
				subcommand.OutputFlag)),

		subcommand.Section("Other",
			p.NewCommand("help [COMMAND]", "show help for a command", subcommand.Help),
			p.NewCommand("version", "print the version", printVersion),
			p.NewCommand("completion SHELL",
				"print a script that makes bash, zsh or fish complete commands and flags",
				subcommand.Completion),
			worker.Command(p, l.openWorkerSidecar)),
	)
	addHelp("", all)
	return all
}

func configPrint(c *subcommand.Invocation) error {
	config, err := c.Config("run")
	if err != nil {
		return err
	}
	config.Print("run", func(format string, args ...any) { fmt.Fprintf(c.Stdout, format, args...) })
	if err := cmp.Or(c.CheckVariables(), config.Validate(true)); err != nil {
		return exit.UsageError(err)
	}
	return nil
}
