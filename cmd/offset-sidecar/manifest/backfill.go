package manifest

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/tuning"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/suggest"
	"github.com/offset-sidecar/offset-sidecar/internal/input"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/urfave/cli/v2"
)

const (
	defaultParts = 4
	// maxRangeFileBytes leaves some of a ConfigMap's 1 MiB for its metadata.
	maxRangeFileBytes = 1_000_000
	// maxJobPrefix keeps a pod's host name, which ends with its index, within 63 characters.
	maxJobPrefix = 38
	// minStartTimeout leaves the time to pull a large image.
	minStartTimeout = 5 * time.Minute
)

// workerSettings are the settings of 'run' that a worker has too, besides its addresses and its login.
var workerSettings = []string{"advertise-clients", "log-level", "log-format", "max-drain"}

// backfillFlags returns --backfill, and then the flags that need it.
func backfillFlags() []cli.Flag {
	return slices.Concat([]cli.Flag{
		&cli.StringFlag{Name: "backfill",
			Usage: "print a Job in which copies of the workload process the range file `RANGES`; implies --rewire"},
		&cli.IntFlag{Name: "parts", DefaultText: "--workers, or 4",
			Usage: "with --backfill, split the ranges into `N` parts, each for one pod"},
		&cli.IntFlag{Name: "workers", DefaultText: "--parts", Usage: "with --backfill, run `N` pods at a time"},
		&cli.BoolFlag{Name: "assume-rewired",
			Usage: "with --backfill, accept an application that cannot be shown to consume only through its worker"},
	}, tuning.Flags)
}

// firstBackfillFlag returns the name of the first of the backfillFlags that is set, or "".
func firstBackfillFlag(c *subcommand.Invocation) string {
	for _, flag := range backfillFlags() {
		if name := flag.Names()[0]; c.IsSet(name) {
			return name
		}
	}
	return ""
}

// backfillJob is the Job that processes a range file with a workload's pods. It has the values for backfill.tmpl.
type backfillJob struct {
	*workload
	JobName string
	Ranges  rangefile.File
	// Parts is --parts. Completions is the number of parts that this yields, which can differ.
	Parts, Completions, Workers int
	// CheckArgs are the flags of 'worker check', and RunArgs those that 'worker run' has besides.
	CheckArgs, RunArgs []string
	// StartTimeout is how long the application's containers may take to start, after its init containers.
	StartTimeout time.Duration
	Options      tuning.Options
}

// printBackfill implements 'manifest --backfill'.
func printBackfill(c *subcommand.Invocation, file *manifestFile, config *settings.Config, loginFile string) error {
	job := &backfillJob{}
	if err := job.readRanges(c); err != nil {
		return exit.UsageError(err)
	}
	if err := job.chooseWorkload(c, file, config); err != nil {
		return exit.UsageError(err)
	}
	if err := job.configureWorker(c, config, loginFile); err != nil {
		return exit.UsageError(err)
	}
	if err := job.checkIsolation(c.Bool("assume-rewired")); err != nil {
		return exit.UsageError(err)
	}
	if err := job.checkPodResources(); err != nil {
		return exit.UsageError(err)
	}

	job.JobName = job.chooseName()
	job.noteWiring()
	if !job.inheritsLogin() {
		job.noteSecurity()
	}
	if err := job.checkGuesses(c.Bool("assume-upstream")); err != nil {
		return exit.UsageError(err)
	}
	objects := job.objects()

	paragraphs := []string{job.notes, render("backfill instructions", job)}
	if err := printNotes(c, file, []*workload{job.workload}, paragraphs); err != nil {
		return err
	}
	return file.write(c.Stdout, objects)
}

// readRanges reads the range file, and the flags that say how to process it.
func (j *backfillJob) readRanges(c *subcommand.Invocation) error {
	path := c.String("backfill")
	switch {
	case path == "":
		return fmt.Errorf("--%s needs a range file, as in --backfill gap.json", firstBackfillFlag(c))
	case c.IsSet("component"):
		return errors.New("--backfill prints a Job, which a component cannot hold: remove --component")
	}
	for _, name := range []string{"parts", "workers"} {
		if err := input.Parts.Check(name, c.Int(name)); c.IsSet(name) && err != nil {
			return err
		}
	}
	options, err := tuning.Parse(c)
	if err != nil {
		return err
	}

	j.Ranges, err = rangefile.ReadPrinted(path)
	if !options.ByKey {
		j.Ranges.Ranges = j.Ranges.Ranges.Without(options.LeftOut)
	}
	switch {
	case err != nil:
		return fmt.Errorf("--backfill: %w", err)
	case len(j.Ranges.Ranges.Without(options.LeftOut)) == 0:
		return fmt.Errorf("--backfill: %s has no ranges, so there is nothing to process", path)
	case len(j.Ranges.Encode()) > maxRangeFileBytes:
		return fmt.Errorf("--backfill: %s is too large for a ConfigMap: divide its ranges among several files", path)
	case options.ByKey && j.Ranges.Origin == rangefile.FromSeek:
		return refuseSeekFile(path, j.Ranges)
	}

	j.Parts = cmp.Or(c.Int("parts"), c.Int("workers"), defaultParts)
	j.Completions = j.Parts
	if !options.ByKey {
		j.Completions = len(j.Ranges.Ranges.Slice(j.Parts))
	}
	j.Options = options
	j.Workers = min(cmp.Or(c.Int("workers"), j.Parts), j.Completions)
	j.CheckArgs = options.Args()
	j.StartTimeout = max(minStartTimeout, options.JoinTimeout)
	return nil
}

// refuseSeekFile returns the error for a Job by key with a file whose group has already moved.
func refuseSeekFile(path string, file rangefile.File) error {
	return fmt.Errorf("--by-key: 'groups seek --save' has written %s, and has moved the group past those records, so it would "+
		"skip them. A Job by key starts at the group's offsets. Unless you have rewound the group since, move it back "+
		"(without sidecars, replace --live with --bootstrap BROKER:PORT):\n%s\n"+
		"Then stop its consumers, and write the Job's file:\n  %s >backlog.json",
		path, suggest.SeekCommands(file.Group, file.Ranges.Spans(), "--live", "--execute"),
		suggest.GroupsCommand("range", []string{file.Group}, "--backlog", "--bootstrap", "BROKER:PORT"))
}

// chooseWorkload selects the one workload, and finds its brokers in the flags or else in its sidecar.
func (j *backfillJob) chooseWorkload(c *subcommand.Invocation, file *manifestFile, config *settings.Config) error {
	all, err := findWorkloads(file)
	if err != nil {
		return err
	}
	upstreamFrom, err := parseUpstreamVariables(c.String("upstream-from"))
	if err != nil {
		return err
	}
	for _, w := range all {
		w.command = readCommandLine(c)
		w.rewires = true
		w.isBackfill = true
		w.Upstream = config.Upstream.Seeds
		w.upstreamFrom = upstreamFrom
		w.choosePorts(config)
		w.inheritAddresses(config)
		w.readApplication()
	}

	selected, err := selectWorkloads(all, c.StringSlice("name"))
	if err != nil {
		return err
	}
	if len(selected) > 1 {
		return fmt.Errorf("--backfill takes one workload: select the consumer of group %s with --name; found: %s",
			phrase.Group(j.Ranges.Group), listWorkloads(selected))
	}
	j.workload = selected[0]
	if j.upstreamArgument() == "" && j.sidecarSetting("upstream") == "" {
		return fmt.Errorf("--upstream is missing, and %s has no sidecar that names the brokers: pass them, as in "+
			"--upstream kafka:9092, or the application's variable for them, as in --upstream-from KAFKA_BROKERS", j)
	}
	return assignClusters(selected)
}

// configureWorker sets the worker's image, flags and login. What the user does not set comes from the input's sidecar.
func (j *backfillJob) configureWorker(c *subcommand.Invocation, config *settings.Config, loginFile string) error {
	if err := j.readFlags(c, config); err != nil {
		return err
	}
	if err := j.addPortSettings(config, map[string]string{}); err != nil {
		return err
	}
	if !c.IsSet("image") {
		j.Image = cmp.Or(text(j.earlierSidecar(), "image"), j.Image)
	}

	// A worker looks at the topics before any client has logged in, so it needs its own login, as an import does.
	j.requiresImport = true
	j.checksACLs = false
	loginPath := j.sidecarSetting("upstream-config")
	if loginFile != "" {
		if err := j.readLogin(loginFile); err != nil {
			return fmt.Errorf("--upstream-config %s: %w", loginFile, err)
		}
		j.noteBorrowed()
		loginPath = j.MountPath("kafka") + "/client.properties"
	}
	if err := j.borrowUpstream(); err != nil {
		return err
	}
	if !j.inheritsLogin() {
		if err := j.checkUpstream(); err != nil {
			return err
		}
	}
	j.inheritEnvironment()

	if config.IsSet("upstream") || j.upstreamFrom != nil {
		j.addFlag("upstream", j.upstreamArgument())
	} else {
		j.addFlag("upstream", j.sidecarSetting("upstream"))
	}
	j.addFlag("upstream-config", loginPath)
	if loginFile == "" {
		j.addFlag("config", j.sidecarSetting("config"))
	}
	for _, name := range workerSettings {
		if config.IsSet(name) {
			j.addFlag(name, config.Origins[name].Value)
		} else {
			j.addFlag(name, j.sidecarSetting(name))
		}
	}
	j.addFlag("listen", "127.0.0.1:"+settings.PortOf(j.ClientAddr))
	j.addFlag("listen-cert", j.sidecarSetting("listen-cert"))
	j.addFlag("listen-key", j.sidecarSetting("listen-key"))
	j.noteIgnoredFlags(c)
	return nil
}

// addFlag gives the worker a flag, unless its value is empty.
func (j *backfillJob) addFlag(name, value string) {
	isForClients := strings.HasPrefix(name, "listen") || name == "advertise-clients"
	switch {
	case value == "":
	case isForClients:
		j.RunArgs = append(j.RunArgs, "--"+name+"="+value)
	default:
		j.CheckArgs = append(j.CheckArgs, "--"+name+"="+value)
	}
}

// noteIgnoredFlags names the flags that apply only to an ordinary sidecar. They are accepted, so that --backfill can be
// added to the command that generates the workload.
func (j *backfillJob) noteIgnoredFlags(c *subcommand.Invocation) {
	ignored := []string{
		"liveness-probe", "consumer-readiness", "spread", "disruption-budget", "network-policy", "default-deny",
	}
	used := slices.Concat(workerSettings, []string{"upstream", "upstream-config", "listen"})
	for _, s := range settings.All {
		if !slices.Contains(used, s.Name) {
			ignored = append(ignored, s.Name)
		}
	}
	if ignored = filter(ignored, c.IsSet); len(ignored) > 0 {
		j.note("A backfill ignores --%s.", strings.Join(ignored, ", --"))
	}
}

// chooseName returns a name that depends on the parts, so that a finished Job cannot pass for that of other ranges.
func (j *backfillJob) chooseName() string {
	prefix := strings.ReplaceAll(j.Name[:min(len(j.Name), maxJobPrefix)], ".", "-")
	identity := fmt.Appendf(j.Ranges.Encode(), "%s %d", j.Name, j.Parts)
	if j.Options.ByKey {
		identity = fmt.Append(identity, " by key", j.Options.LeftOut)
	}
	hash := sha256.Sum256(identity)
	return fmt.Sprintf("%s-backfill-%.4x", prefix, hash)
}

// Summary returns the size of the backfill.
func (j *backfillJob) Summary() string {
	return fmt.Sprintf("%s of group %s in %s, %d at a time", phrase.Quantity(int(j.Ranges.Ranges.Count()), "offset"),
		phrase.Group(j.Ranges.Group), phrase.Quantity(j.Completions, "part"), j.Workers)
}

// KeyCautions returns what an operator must know before a backfill by key.
func (j *backfillJob) KeyCautions() string {
	gaps := tuning.DescribeGaps(j.Ranges.Ranges.Spans(), j.Ranges.Ranges.Without(j.Options.LeftOut))
	return strings.TrimSpace(gaps + "\n" + tuning.KeyCautions)
}
