package backfill

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/tuning"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/worker"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/audit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/production"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/input"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/urfave/cli/v2"
)

// Command returns the 'backfill' subcommand.
func Command(p *subcommand.Program) *cli.Command {
	flags := []cli.Flag{
		&cli.StringFlag{Name: "group", Usage: "with --by-key, process the backlog of `GROUP` instead of a FILE"},
		remote.TopicFlag("with --group, process only", "the whole group"),
		&cli.Int64Flag{
			Name: "first", DefaultText: "all", Usage: "process only the first `N` offsets of each partition, as a rehearsal",
		},
		&cli.DurationFlag{
			Name: "wait", Value: 2 * time.Minute, Usage: "with --by-key, wait up to `TIME` for the group's consumers to stop",
		},
		&cli.IntFlag{Name: "workers", Value: 1, Usage: "run `N` copies of the command at a time"},
		&cli.IntFlag{
			Name: "parts", DefaultText: "--workers",
			Usage: "split the work into `N` parts, each with a slice of every partition, or with some keys; a crash repeats a part",
		},
		&cli.IntFlag{Name: "retries", Value: 3, Usage: "repeat a failed part up to `N` times"},
		&cli.StringFlag{Name: "done-file", DefaultText: "FILE.done", Usage: "`PATH` of the list of finished ranges, without --by-key"},
		&cli.StringFlag{
			Name:  "output-dir",
			Usage: "append each worker's output to `DIR`/worker-N.log, instead of printing it with a prefix",
		},
		&cli.BoolFlag{
			Name:  "allow-listener",
			Usage: "run even if something listens on a sidecar's default address, where a copy could join production",
		},
		&cli.BoolFlag{Name: "force", Usage: "the same as --allow-listener"},
	}
	c := p.NewCommand("backfill [FILE] -- COMMAND…",
		"process a group's backlog, or the records of a range file, with extra copies of an application",
		subcommand.WithResult(run), flags, production.AddressFlags, tuning.Flags, audit.Flags(), subcommand.OutputFlag,
		subcommand.Flags("run", worker.SharedSettings...))
	c.Description = "'groups range' and 'groups seek --save' write range files. Each copy of COMMAND gets the address of a\n" +
		"private sidecar in KAFKA_BOOTSTRAP_SERVERS, and its number, from 0, in " + workerVariable + ".\n" +
		"With --execute, exit code 0 means that every record was delivered and committed, and that the application\n" +
		"then ended cleanly. With --by-key, it also means that each key's records were delivered in order while the\n" +
		"group was stopped. The group is then moved past them, and its sidecars record that with --reason."
	return c
}

// request is the command line.
type request struct {
	path          string // "" with --group
	donePath      string
	outputDir     string
	allowListener bool
	command       []string
	selected      []group.Target
	first         int64 // 0 for all
	wait          time.Duration
	workers       int
	parts         int
	retries       int
	options       tuning.Options
	config        *settings.Config
	secrets       []string // the names of the login's variables that are set, which the copies do not get
	lock          *os.File // of the ledger or, by key, of the partitions, while the request is executed
	result        *result
}

func parseRequest(c *subcommand.Invocation) (r *request, err error) {
	r = &request{workers: c.Int("workers"), parts: cmp.Or(c.Int("parts"), c.Int("workers")), retries: c.Int("retries")}
	if err := r.parseSource(c); err != nil {
		return nil, err
	}
	r.wait = c.Duration("wait")
	r.donePath = cmp.Or(c.String("done-file"), rangefile.DonePath(r.path))
	r.outputDir = c.String("output-dir")
	r.allowListener = c.Bool("allow-listener") || c.Bool("force")

	for _, name := range []string{"workers", "parts"} {
		if err := input.Parts.Check(name, c.Int(name)); c.IsSet(name) && err != nil {
			return nil, c.UsageError(err.Error())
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
	if r.config, err = worker.LoadSettings(c); err != nil {
		return nil, err
	}
	for _, name := range r.config.Upstream.Security.SecretVariables() {
		if _, isSet := c.Lookup(name); isSet && !slices.Contains(r.secrets, name) {
			r.secrets = append(r.secrets, name)
		}
	}
	return r, nil
}

// parseSource reads the arguments, and the flags that select the offsets.
func (r *request) parseSource(c *subcommand.Invocation) (err error) {
	for _, need := range [][2]string{
		{"group", "by-key"}, {"bootstrap", "by-key"}, {"wait", "by-key"}, {"topic", "group"}, {"command-config", "bootstrap"},
	} {
		if c.IsSet(need[0]) && !c.IsSet(need[1]) {
			return c.UsageError(fmt.Sprintf("--%s needs --%s", need[0], need[1]))
		}
	}
	r.first = c.Int64("first")
	if c.IsSet("first") && r.first < 1 {
		return c.UsageError("--first must be at least 1")
	}
	if r.selected, err = remote.SelectedTopics(c); err != nil {
		return err
	}

	var paths []string
	if paths, r.command, err = worker.SplitCommand(c); err != nil {
		return err
	}
	switch {
	case c.String("group") != "" && c.Bool("by-key") && len(paths) == 0:
		return nil
	case c.IsSet("group"):
		return c.UsageError("--group needs a name and --by-key, and replaces FILE; put the application's command after --")
	case len(paths) == 0 && c.Bool("by-key"):
		return c.UsageError("--group or a range FILE is missing")
	}
	r.path, _, err = worker.SplitArgs(c)
	return err
}

func run(c *subcommand.Invocation, result *result) error {
	r, err := parseRequest(c)
	if err != nil {
		return err
	}
	r.result = result
	if !r.options.ByKey {
		audit.WarnIfLost(c, errors.New("only a backfill by key changes its group"))
	}
	if r.path == "" {
		return runByKey(c, r, rangefile.File{Group: c.String("group")})
	}

	file, err := rangefile.Read(r.path)
	switch {
	case err != nil:
		return exit.UsageError(err)
	case r.options.ByKey:
		return runByKey(c, r, file)
	case c.Bool("execute"):
		return execute(c, r, file)
	}

	p, err := makePlan(c.Context.Context, r, file)
	if err != nil {
		return err
	}
	return p.printDryRun(c)
}

func (p *plan) printDryRun(c *subcommand.Invocation) error {
	p.report(c)
	fmt.Fprintln(c.Stdout, subcommand.DryRunNotice(len(p.parts) > 0 && len(p.objections) == 0))
	return p.missing.err()
}

// printObstacles prints what the reader of a dry run must do before --execute, and adds it to the result.
func (p *plan) printObstacles(w io.Writer) {
	if slices.Contains(p.command, "--execute") {
		fmt.Fprint(w, "--execute after -- is an argument of the application; put it before --.\n\n")
	}
	for _, objection := range p.result.Objections {
		fmt.Fprintf(w, "--execute would be refused: %v.\n\n", objection)
	}
	if b := p.backlog; b != nil {
		if err := p.conditionFor(b).CheckStopped(b.state); err != nil {
			p.result.WaitsFor = err.Error()
			phrase.Fprintf(w, "At present, %v. %s. --execute waits up to %v for that, and then reads the offsets again.\n\n",
				err, b.state.HowToStop(), p.wait)
		}
	}
}

const firstNotice = "That was only a rehearsal. To process the rest, repeat the command without --first."

// execute processes the file by offset, and then whatever 'groups seek --save' has added to it in the meantime.
func execute(c *subcommand.Invocation, r *request, file rangefile.File) error {
	if err := r.lockLedger(); err != nil {
		return err
	}
	defer r.unlockLedger()

	for {
		p, err := planAndLaunch(c, r, file)
		if err != nil {
			return err
		}
		if p.isCut {
			fmt.Fprintln(c.Stdout, firstNotice)
			return nil
		}

		current, err := rangefile.Read(r.path)
		if err != nil {
			return fmt.Errorf("all parts are done, but the range file may have changed: %w", err)
		}
		if current.Group != file.Group {
			return fmt.Errorf("all parts are done, but %s is now for group %s", r.path, phrase.Group(current.Group))
		}
		if len(current.Ranges.Subtract(file.Ranges)) == 0 {
			return nil
		}
		fmt.Fprintf(c.Stdout, "\n%s has grown in the meantime.\n", r.path)
		file = current
	}
}

func planAndLaunch(c *subcommand.Invocation, r *request, file rangefile.File) (*plan, error) {
	ctx, stop := c.Interruptible()
	defer stop()
	p, err := makePlan(ctx, r, file)
	if err != nil {
		return nil, err
	}
	p.report(c)

	if len(p.parts) == 0 || len(p.objections) > 0 {
		return p, errors.Join(append(p.objections, p.missing.err())...)
	}
	return p, launch(ctx, c, p)
}
