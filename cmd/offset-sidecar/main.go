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
		p.Verb("run [-- COMMAND…]", "run a sidecar in front of your Kafka; with a COMMAND, start that as well, and end with it", l.run, verb.Flags("run")),
		p.Verb("dev [-- COMMAND…]", "the same with a Kafka of its own, to try things out: needs nothing else", l.dev, verb.Flags("dev")),
		verb.Family("config", "look at the configuration",
			p.Verb("print", "print each setting of 'run' and its source, as YAML for --config", configPrint, verb.Flags("run"))),
		p.Verb("status", "the state of the sidecar on this machine and of its cluster", ctl.Status, verb.ViewFlags()),
		p.Verb("members", "the sidecars of its cluster: roles, lag, addresses", ctl.Members, verb.ViewFlags()),
		ctl.Groups(p),
		p.Verb("doctor", "check everything that a sidecar with these settings needs, before it runs or beside it; exit status 0: nothing is wrong",
			ctl.Doctor, verb.Flags("run"), verb.OutputFlag),
		p.Verb("adopt GROUP…", "take groups over from your Kafka, while their consumers go on; without --execute it only says where they are",
			ctl.Adopt, ctl.CheckFlag, ctl.ExecuteFlag, ctl.BootstrapFlag, verb.OutputFlag, verb.Flags("run", "upstream", "upstream-config", "upstream-offsets", "admin")),
		p.Verb("trace GROUP [TIME]", "trace all requests of a group for some time, whatever the ratio", ctl.Trace, verb.Flags("run", "admin")),
		ctl.Wait(p), ctl.Handover(p), ctl.Shutdown(p),
		p.Verb("recover", "after the loss of a majority of the voters: go on with the content of one data directory",
			ctl.Recover, verb.Flags("run", "data-dir", "cluster"), ctl.ExecuteFlag, verb.OutputFlag),
		manifest.Command(p),
		p.Verb("version", "print the version", printVersion),
		p.Verb("help [COMMAND]", "show what a command does, and its flags, as --help does", verb.Help),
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
