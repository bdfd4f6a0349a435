// Offset-sidecar is a Kafka proxy for localhost that keeps the offsets and consumer groups of one application itself.
// See README.md; the rooms it is made of are in ARCHITECTURE.md.
package main

import (
	"fmt"
	"os"
	"os/signal"
	"runtime/debug"
	"syscall"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/daemon"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/manifest"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/verb"
	"github.com/urfave/cli/v2"
)

// version may be set by the linker; else it is what the Go toolchain noted.
var version = ""

func main() {
	verb.UseZone(os.LookupEnv)
	memory := daemon.BoundMemory(os.LookupEnv)
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT)
	l := &launcher{daemon.Process{Signals: signals, Exit: os.Exit, Memory: memory, Opened: daemon.LimitMemory}}
	p := verb.Program{Version: versionText(), Verbs: l.verbs, Stdout: os.Stdout, Stderr: os.Stderr, Lookup: os.LookupEnv, Environ: os.Environ, Signals: signals}
	os.Exit(p.Run(os.Args))
}

// verbs is the table of them.
func (l *launcher) verbs(p *verb.Program) []*cli.Command {
	return []*cli.Command{
		p.Verb("run [-- COMMAND…]", "run a sidecar in front of a Kafka cluster; with COMMAND, also run it and exit when it does", l.run, verb.Flags("run")),
		p.Verb("dev [-- COMMAND…]", "run a sidecar with an embedded Kafka broker, for local development", l.dev, verb.Flags("dev")),
		verb.Family("config", "inspect the configuration",
			p.Verb("print", "print the settings of 'run' and their sources, as YAML that --config accepts", configPrint, verb.Flags("run"))),
		p.Verb("status", "show the status of the local sidecar and its cluster", ctl.Status, verb.ViewFlags()),
		p.Verb("members", "list the cluster's sidecars with their roles, replication lag and addresses", ctl.Members, verb.ViewFlags()),
		ctl.Groups(p),
		p.Verb("doctor", "check the settings and environment of a sidecar, running or not; exits with 0 if it finds no problem",
			ctl.Doctor, verb.Flags("run"), verb.OutputFlag),
		p.Verb("adopt GROUP…", "migrate groups to the sidecars without stopping their consumers; without --execute, show their owners",
			ctl.Adopt, ctl.CheckFlag, ctl.ExecuteFlag, ctl.BootstrapFlag, verb.OutputFlag, verb.Flags("run", "upstream", "upstream-config", "upstream-offsets", "admin")),
		p.Verb("trace GROUP [TIME]", "trace every request of a group for a limited time, regardless of sampling", ctl.Trace, verb.Flags("run", "admin")),
		ctl.Wait(p), ctl.Handover(p), ctl.Shutdown(p),
		p.Verb("recover", "recover from a lost quorum using one sidecar's data directory",
			ctl.Recover, verb.Flags("run", "data-dir", "cluster"), ctl.ExecuteFlag, verb.OutputFlag),
		manifest.Command(p),
		p.Verb("version", "print the version", printVersion),
		p.Verb("help [COMMAND]", "show help for a command", verb.Help),
	}
}

func configPrint(c *verb.Line) error {
	config, err := c.Config("run")
	if err != nil {
		return err
	}
	config.Print("run", func(format string, args ...any) { fmt.Fprintf(c.Stdout, format, args...) })
	if err := config.Validate(true); err != nil {
		return exit.Misuse(err)
	}
	return nil
}

func printVersion(c *verb.Line) error {
	fmt.Fprintln(c.Stdout, "offset-sidecar", c.Version)
	return nil
}

// versionText is the linker's version, or the module's, or the commit's.
func versionText() string {
	if version != "" {
		return version
	}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}
	if v := info.Main.Version; v != "" && v != "(devel)" {
		return v
	}
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" {
			return "devel-" + s.Value[:min(12, len(s.Value))]
		}
	}
	return "devel"
}
