package verb

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/phrase"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/urfave/cli/v2"
)

const progressEvery = 2 * time.Second

// Program is one invocation, with what a test may replace.
type Program struct {
	Version        string
	Verbs          func(*Program) []*cli.Command // the table of them
	Stdout, Stderr io.Writer
	Lookup         func(string) (string, bool) // environment
	Environ        func() []string             // all of it
	Signals        <-chan os.Signal

	args  []string
	ahead []string // arguments of the verb that stood before some of its flags
}

// Run runs the command line and gives the exit code.
func (p *Program) Run(args []string) int {
	p.args = untilHelp(InContainerRun(args, p.Lookup))
	code, why := exit.Code(p.Application().RunContext(context.Background(), p.args))
	if why != nil {
		fmt.Fprintln(p.Stderr, "offset-sidecar:", phrase.EscapeLines(why.Error()))
	}
	return code
}

// Application has the verbs, and what the help says above them.
func (p *Program) Application() *cli.App {
	app := &cli.App{
		Name: "offset-sidecar", Usage: "a Kafka proxy that is also a consumer group coordinator",
		Description: "Every setting is a flag (--listen), an environment variable (OFFSET_SIDECAR_LISTEN) and a key (listen)\n" +
			"in the YAML file named by --config. Flags override the environment, which overrides the file.",
		Version: p.Version, Flags: []cli.Flag{cli.HelpFlag}, HideHelpCommand: true, Writer: p.Stdout, ErrWriter: p.Stderr,
		OnUsageError: misused, Action: p.unknownVerb,
		ExitErrHandler: func(*cli.Context, error) {}, // run prints them, and chooses the exit code
		Commands:       p.Verbs(p),
	}
	for _, c := range app.Commands {
		if c.Action == nil { // it only has others
			c.Action = p.unknownVerb
		}
	}
	return app
}

// Values reads what is set for a verb from all its sources, and from others that only flags win over.
func (c *Line) Values(verb string, afterFlags ...settings.Source) (*settings.Config, error) {
	sources := slices.Concat([]settings.Source{flagSource(c)}, afterFlags, []settings.Source{settings.EnvSource(c.Lookup)})
	path := c.String("config")
	if path == "" {
		path, _ = c.Lookup("OFFSET_SIDECAR_CONFIG")
	}
	if path != "" {
		file, err := settings.FileSource(path, verb)
		if err != nil {
			return nil, exit.Misuse(err)
		}
		sources = append(sources, file)
	}
	config, err := settings.Load(verb, sources)
	if err != nil {
		return nil, exit.Misuse(err)
	}
	config.Version = c.Version
	return config, nil
}

// Config is values with what follows from this machine.
func (c *Line) Config(verb string, afterFlags ...settings.Source) (*settings.Config, error) {
	config, err := c.Values(verb, afterFlags...)
	if err != nil {
		return nil, err
	}
	config.Admin.Own = settings.OwnSocket(c.Lookup)
	if verb == "run" && config.DataDir == "" && config.Peers.Wish != replicate.WishClient {
		if config.DataDir, err = settings.DefaultDataDir(config.Cluster, c.Lookup, os.Geteuid() == 0, settings.HasHostData()); err != nil {
			return nil, exit.Misuse(err)
		}
	}
	if verb == "run" {
		if err := config.FillPeers(c.Lookup); err != nil {
			return nil, exit.Misuse(err)
		}
	}
	return config, nil
}

// ReadFile reads a file that was named, or stdin for "-", and gives its name for messages.
func (c *Line) ReadFile(path string) (name string, content []byte, err error) {
	if path == "-" {
		content, err = io.ReadAll(c.App.Reader)
		return "stdin", content, err
	}
	content, err = os.ReadFile(path)
	return path, content, err
}

// Interruptible gives a verb a context that ends with the first signal.
func (c *Line) Interruptible() (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(c.Context.Context)
	go func() {
		select {
		case <-c.Signals:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

// Progress tells now and then how far long work is.
func (c *Line) Progress(what string) func(done, of int) {
	told := time.Now()
	return func(done, of int) {
		if time.Since(told) >= progressEvery {
			told = time.Now()
			fmt.Fprintf(c.Stderr, "%d of %d %s\n", done, of, what)
		}
	}
}

// InContainerRun puts the verb of a container that is given flags alone: 'docker run offset-sidecar --upstream kafka:9092'.
func InContainerRun(args []string, lookup func(string) (string, bool)) []string {
	if _, container := lookup(settings.ContainerVariable); !container || len(args) < 2 || !strings.HasPrefix(args[1], "--") || args[1] == "--help" || args[1] == "--version" {
		return args
	}
	return slices.Insert(slices.Clone(args), 1, "run")
}

// Terminal says whether somebody looks at what is written, or types what is read.
func Terminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0
}
