package backfill

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/tuning"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/worker"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/urfave/cli/v2"
)

// maxParts limits --parts and --workers. Each part costs a start of the application and a final wait.
const maxParts = 10_000

// Command returns the 'backfill' subcommand.
func Command(p *subcommand.Program) *cli.Command {
	flags := []cli.Flag{
		&cli.IntFlag{Name: "workers", Value: 1, Usage: "run `N` copies of the command at a time"},
		&cli.IntFlag{
			Name: "parts", DefaultText: "--workers",
			Usage: "split the work into `N` parts, each with a slice of every partition, or with some keys; a crash repeats a part",
		},
		&cli.IntFlag{Name: "retries", Value: 3, Usage: "repeat a failed part up to `N` times"},
		&cli.StringFlag{Name: "done-file", DefaultText: "FILE.done", Usage: "`PATH` of the list of finished ranges"},
		&cli.StringFlag{
			Name:  "output-dir",
			Usage: "append each worker's output to `DIR`/worker-N.log, instead of printing it with a prefix",
		},
		&cli.BoolFlag{
			Name:  "allow-listener",
			Usage: "run even if something listens on a sidecar's default address, where a copy could join production",
		},
	}
	c := p.NewCommand("backfill FILE -- COMMAND…",
		"process the records of a range file with extra copies of an application, beside its running group",
		run, flags, tuning.Flags, subcommand.ExecuteFlag, subcommand.Flags("run", worker.SharedSettings...))
	c.Description = "'groups range' and 'groups seek --save' write range files. Each copy of COMMAND gets the address of a\n" +
		"private sidecar in KAFKA_BOOTSTRAP_SERVERS, and its number, from 0, in " + workerVariable + ".\n" +
		"With --execute, exit code 0 means that every record of the file was delivered and committed, and that\n" +
		"the application then ended cleanly. With --by-key, it also means that each key's records were delivered in\n" +
		"order while the group stood still."
	return c
}

// request is the command line.
type request struct {
	path          string
	donePath      string
	outputDir     string
	allowListener bool
	command       []string
	workers       int
	parts         int
	retries       int
	options       tuning.Options
	config        *settings.Config
	lock          *os.File // of the ledger, while the request is executed
}

func parseRequest(c *subcommand.Invocation) (r *request, err error) {
	r = &request{workers: c.Int("workers"), parts: cmp.Or(c.Int("parts"), c.Int("workers")), retries: c.Int("retries")}
	if r.path, r.command, err = worker.SplitArgs(c); err != nil {
		return nil, err
	}
	r.donePath = cmp.Or(c.String("done-file"), rangefile.DonePath(r.path))
	r.outputDir = c.String("output-dir")
	r.allowListener = c.Bool("allow-listener") || c.Bool("force")

	for _, name := range []string{"workers", "parts"} {
		if n := c.Int(name); c.IsSet(name) && (n < 1 || n > maxParts) {
			return nil, c.UsageError(fmt.Sprintf("--%s %d: must be between 1 and %d", name, n, maxParts))
		}
	}
	if r.retries < 0 {
		return nil, c.UsageError("--retries must not be negative")
	}
	if len(r.command) == 0 && c.Bool("execute") {
		return nil, c.UsageError("the application's command is missing; put it after --")
	}
	if info, err := os.Stat(r.path); err == nil && !info.Mode().IsRegular() {
		return nil, c.UsageError(r.path + " is not a regular file; save the ranges in one")
	}

	if r.options, err = tuning.Parse(c); err != nil {
		return nil, err
	}
	r.config, err = worker.LoadSettings(c)
	return r, err
}

func run(c *subcommand.Invocation) error {
	r, err := parseRequest(c)
	if err != nil {
		return err
	}
	file, err := rangefile.Read(r.path)
	if err != nil {
		return exit.UsageError(err)
	}
	if c.Bool("execute") {
		return execute(c, r, file)
	}

	p, err := makePlan(c.Context.Context, r, file)
	if err != nil {
		return err
	}
	p.print(c.Stdout)
	for _, objection := range p.objections {
		fmt.Fprintf(c.Stdout, "--execute would be refused: %v.\n", objection)
	}
	if slices.Contains(r.command, "--execute") {
		fmt.Fprintln(c.Stdout, "--execute after -- is an argument of the application; put it before --.")
	}
	fmt.Fprintln(c.Stdout, subcommand.DryRunNotice(len(p.parts) > 0 && len(p.objections) == 0))
	return p.missing.err()
}

// execute processes the file, and then whatever 'groups seek --save' has added to it in the meantime.
func execute(c *subcommand.Invocation, r *request, file rangefile.File) error {
	if err := r.lockLedger(c.Stderr); err != nil {
		return err
	}
	defer r.unlockLedger()

	for {
		p, err := planAndLaunch(c, r, file)
		if err != nil && r.options.ByKey {
			return withChoices(err, p)
		}
		if err != nil {
			return err
		}

		current, err := rangefile.Read(r.path)
		if err != nil {
			return fmt.Errorf("all parts are done, but the range file may have changed: %w", err)
		}
		if current.Group != file.Group {
			return fmt.Errorf("all parts are done, but %s is now for group %s", r.path, phrase.Group(current.Group))
		}
		if len(current.Ranges.Subtract(file.Ranges)) == 0 {
			p.printResume(c.Stdout)
			return nil
		}
		fmt.Fprintf(c.Stdout, "\n%s has grown in the meantime.\n", r.path)
		file = current
	}
}

// planAndLaunch returns its plan also with an error, unless it could not make one.
func planAndLaunch(c *subcommand.Invocation, r *request, file rangefile.File) (*plan, error) {
	ctx, stop := c.Interruptible()
	defer stop()
	p, err := makePlan(ctx, r, file)
	if err != nil {
		return nil, err
	}
	p.print(c.Stdout)

	if len(p.parts) == 0 || len(p.objections) > 0 {
		return p, errors.Join(append(p.objections, p.missing.err())...)
	}
	if r.options.ByKey {
		if err := p.holdProduction(ctx, c.Stderr); err != nil {
			return p, err
		}
	}
	return p, launch(ctx, c, p)
}
