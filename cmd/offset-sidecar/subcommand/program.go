package subcommand

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/internal/input"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/urfave/cli/v2"
)

const progressInterval = 2 * time.Second

// Program is one run of the executable. Tests replace its fields.
type Program struct {
	Version        string
	Examples       string // for the top-level help; see SetExamples
	Subcommands    func(*Program) []*cli.Command
	Stdout, Stderr io.Writer
	Lookup         func(string) (string, bool) // looks up an environment variable
	Environ        func() []string             // returns the whole environment
	Signals        <-chan os.Signal
	Notify         func()       // if not nil, starts the delivery to Signals
	Net            hostnet.Host // all listening, dialing and lookups

	args        []string
	leadingArgs []string // positional arguments that preceded some flags
}

// Run executes the command line and returns the exit code.
func (p *Program) Run(args []string) int {
	var err error
	app := p.Application()
	if p.args, err = translateHabits(app, truncateAfterHelp(DefaultToRunInContainer(args, p.Lookup))); err == nil {
		err = app.RunContext(context.Background(), p.args)
	}
	code, err := exit.Code(err)
	if err != nil {
		fmt.Fprintln(p.Stderr, "offset-sidecar:", phrase.EscapeLines(settings.RedactError(err.Error(), args)))
	}
	return code
}

// Application returns the top-level command with all subcommands.
func (p *Program) Application() *cli.App {
	app := &cli.App{
		Name:  "offset-sidecar",
		Usage: "a Kafka proxy that is also a consumer group coordinator",
		Description: "Every setting is a flag (--listen), an environment variable (OFFSET_SIDECAR_LISTEN) " +
			"and a key (listen)\n" +
			"in the YAML file named by --config. Flags override the environment, which overrides the file.",
		UsageText:             strings.TrimSpace(p.Examples),
		CustomAppHelpTemplate: groupHelpTemplate,
		Version:               p.Version,
		Flags:                 []cli.Flag{cli.HelpFlag},
		HideHelpCommand:       true,
		Writer:                p.Stdout,
		ErrWriter:             p.Stderr,
		OnUsageError:          usageError,
		Action:                p.unknownCommand,
		ExitErrHandler:        func(*cli.Context, error) {}, // Run prints errors and chooses the exit code
		Commands:              p.Subcommands(p),
	}
	for _, c := range app.Commands {
		if c.Action == nil { // a command group
			c.Action = p.unknownCommand
		}
	}
	return app
}

// Sources returns the sources of a subcommand's settings: the flags, afterFlags, the environment and the --config file,
// in that order of precedence.
func (c *Invocation) Sources(command string, afterFlags ...settings.Source) ([]settings.Source, error) {
	sources := append([]settings.Source{flagSource(c)}, afterFlags...)
	sources = append(sources, settings.EnvSource(c.Lookup))
	path := c.String("config")
	if path == "" {
		path, _ = c.Lookup("OFFSET_SIDECAR_CONFIG")
	}
	if path != "" {
		file, err := settings.FileSource(path, command)
		if err != nil {
			return nil, exit.UsageError(err)
		}
		sources = append(sources, file)
	}
	return sources, nil
}

// LoadSettings loads a subcommand's settings from its [Invocation.Sources].
func (c *Invocation) LoadSettings(command string, afterFlags ...settings.Source) (*settings.Config, error) {
	sources, err := c.Sources(command, afterFlags...)
	if err != nil {
		return nil, err
	}
	config, err := settings.Load(command, sources)
	if err != nil {
		return nil, exit.UsageError(err)
	}
	config.Version = c.Version
	config.Net = c.Net
	return config, nil
}

// Config is like LoadSettings, and also fills in the defaults that depend on this machine.
func (c *Invocation) Config(command string, afterFlags ...settings.Source) (*settings.Config, error) {
	config, err := c.LoadSettings(command, afterFlags...)
	if err != nil {
		return nil, err
	}
	config.Admin.ContainerSocket = settings.ContainerSocket(c.Lookup)
	if command == "run" && config.DataDir == "" && config.Peers.Role != replicate.RoleClient {
		root := os.Geteuid() == 0
		config.DataDir, err = settings.DefaultDataDir(config.Cluster, c.Lookup, root, settings.HasHostDataDir())
		if err != nil {
			return nil, exit.UsageError(err)
		}
	}
	if command == "run" {
		if err := config.ResolvePeers(c.Lookup); err != nil {
			return nil, exit.UsageError(err)
		}
	}
	return config, nil
}

// ReadInput reads path, or stdin if path is "-". It also returns a name to use in messages. It can block
// indefinitely, so call it before capturing signals.
func (c *Invocation) ReadInput(path string, limit input.Limit) (name string, content []byte, err error) {
	if path != "-" {
		content, err = limit.ReadFile(path)
		return path, content, err
	}
	if content, err = limit.Read(c.App.Reader); err != nil {
		err = fmt.Errorf("read stdin: %w", err)
	}
	return "stdin", content, err
}

// CaptureSignals delivers SIGINT and SIGTERM to Signals from now on. Until it is called, they terminate the process.
func (c *Invocation) CaptureSignals() {
	if c.Notify != nil {
		c.Notify()
	}
}

// Interruptible captures signals, and returns a context that is canceled by the first one.
func (c *Invocation) Interruptible() (context.Context, context.CancelFunc) {
	c.CaptureSignals()
	ctx, cancel := context.WithCancel(c.Context.Context)
	signals := c.Signals // Report replaces c.Program
	go func() {
		select {
		case <-signals:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

// Progress returns a function that prints progress to stderr at most once per progressInterval.
func (c *Invocation) Progress(what string) func(done, total int) {
	lastPrinted := time.Now()
	return func(done, total int) {
		if time.Since(lastPrinted) >= progressInterval {
			lastPrinted = time.Now()
			fmt.Fprintf(c.Stderr, "%d of %d %s\n", done, total, what)
		}
	}
}

// DefaultToRunInContainer inserts "run" if the container image is started with flags only, as in 'docker run
// offset-sidecar --upstream kafka:9092'.
func DefaultToRunInContainer(args []string, lookup func(string) (string, bool)) []string {
	if _, container := lookup(settings.ContainerVariable); !container || len(args) < 2 {
		return args
	}
	if first := args[1]; !strings.HasPrefix(first, "--") || first == "--help" || first == "--version" {
		return args
	}
	return slices.Insert(slices.Clone(args), 1, "run")
}

// IsTerminal reports whether w is a terminal or another character device.
func IsTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0
}
