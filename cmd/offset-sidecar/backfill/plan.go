package backfill

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/preflight"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/tuning"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/keysearch"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
)

// maxListedParts limits the table in a plan.
const maxListedParts = 32

// plan is the work that remains of a range file or a backlog.
type plan struct {
	*request
	group      string
	file       rangefile.Ranges // what the workers take for the range file, with the topics' ids
	remaining  rangefile.Ranges // neither finished, left out nor missing
	isCut      bool             // --first has left offsets for the next run
	parts      []rangefile.Ranges
	retention  []string // a sentence for each topic
	objections []error  // why it must not run
	overruled  []error  // the objections that a flag has lifted

	// Only by offset.
	ledger  *ledger
	missing missing

	// Only by key.
	backlog *backlog
	sample  *keySample
}

// makePlan plans a split by offset.
func makePlan(ctx context.Context, r *request, file rangefile.File) (p *plan, err error) {
	p = &plan{request: r, group: file.Group}
	if p.ledger, err = readLedger(r.donePath, file); err != nil {
		return nil, exit.UsageError(err)
	}

	k, err := remote.ConnectBySettings(ctx, r.config)
	if err != nil {
		return nil, err
	}
	defer k.Close()
	if p.file, err = preflight.Identify(ctx, k, file.Ranges); err != nil {
		return nil, err
	}
	p.remaining = p.file.Subtract(p.ledger.done).Without(r.options.LeftOut)
	if r.first > 0 {
		first := p.remaining.First(r.first)
		p.isCut = first.Count() < p.remaining.Count()
		p.remaining = first
	}
	if len(p.remaining) == 0 {
		return p, nil
	}

	err = preflight.CheckOffsets(ctx, k, p.remaining)
	if failure, isFailure := errors.AsType[*part.Failure](err); isFailure && len(failure.Missing) > 0 {
		p.missing.add(failure.Missing, failure.Message)
		p.remaining = p.remaining.Subtract(failure.Missing)
	} else if err != nil {
		return nil, err
	}
	if len(p.remaining) == 0 {
		r.result.Missing = p.missing.ranges.ForOutput()
		return nil, p.missing.err()
	}
	p.parts = p.remaining.Slice(r.parts)

	p.object(refuseListener(r.config.Net, settings.DefaultOf("listen")), r.allowListener)
	if !r.options.AnyOrder {
		search, err := keysearch.Search(ctx, k, p.remaining)
		if err != nil {
			return nil, err
		}
		p.object(search.Refusal(), false)
	}
	p.checkTopicsAndSystem(ctx, k)
	return p, nil
}

// checkTopicsAndSystem adds the notes and objections that both splits have.
func (p *plan) checkTopicsAndSystem(ctx context.Context, k *remote.Kafka) {
	retentions := readRetentions(ctx, k, p.remaining.Topics())
	for _, topic := range p.remaining.Topics() {
		oldest := oldestRecord(ctx, k, topic, p.remaining)
		p.retention = append(p.retention, describeRetention(time.Now(), topic, oldest, retentions))
	}
	p.object(p.options.CheckSystem(), false)
}

// object adds an objection to the plan, unless it is nil.
func (p *plan) object(objection error, isOverruled bool) {
	switch {
	case objection == nil:
	case isOverruled:
		p.overruled = append(p.overruled, objection)
	default:
		p.objections = append(p.objections, objection)
	}
}

// refuseListener returns an error if an address is in use. The manual has applications hard-code the default one.
func refuseListener(host hostnet.Host, addr string) error {
	// Another launcher may be making the same test.
	for range 3 {
		if !errors.Is(settings.CheckBind(host, "tcp", addr), syscall.EADDRINUSE) {
			return nil
		}
		time.Sleep(50 * time.Millisecond)
	}
	return fmt.Errorf("something listens on %s, and an application with that address would join production's group; "+
		"add --allow-listener if it takes its brokers from KAFKA_BOOTSTRAP_SERVERS", addr)
}

// print prints the plan. Only a dry run has all cautions, because its reader can still act on them.
func (p *plan) print(w io.Writer, isDryRun bool) {
	left := p.result.Offsets
	p.printExclusions(w)
	switch {
	case left == 0 && p.path == "":
		fmt.Fprintf(w, "Group %s has no records left to process.\n", phrase.Group(p.group))
		return
	case left == 0:
		fmt.Fprintf(w, "%s has no records left to process.\n", p.path)
		return
	}

	workers := p.result.Workers
	fmt.Fprintf(w, "Backfill of group %s: %s in %s, with %s.\n",
		phrase.Group(p.group), offsets(left), phrase.Quantity(len(p.parts), "part"), phrase.Quantity(workers, "worker"))
	p.printCautions(w, isDryRun)

	fmt.Fprintln(w)
	if p.options.ByKey {
		p.printKeySplit(w, workers)
	} else {
		p.printParts(w)
	}

	fmt.Fprintf(w, "\n%s\n", strings.Join(p.retention, "\n"))
	if rate := float64(p.options.Rate) * float64(workers); rate > 0 {
		fmt.Fprintf(w, "Rate: %s a second for each worker, %.0f in all, so this takes at least %s.\n",
			phrase.Quantity(p.options.Rate, "record"), rate, phrase.Duration(timeFor(left, rate)))
	}
	if gone := p.missing.ranges; len(gone) > 0 {
		fmt.Fprintf(w, "Left out, because they have expired: %v.\n", gone)
	}
	if len(p.secrets) > 0 {
		fmt.Fprintf(w, "The copies do not get %s, from which --upstream-config takes secrets. If the application needs "+
			"one too, give it a variable with another name.\n", strings.Join(p.secrets, ", "))
	}
	for _, objection := range p.result.Overruled {
		fmt.Fprintf(w, "Overruled: %v.\n", objection)
	}
	if isDryRun {
		fmt.Fprintln(w, p.options.DescribeLimit())
	}
	fmt.Fprintln(w)
}

// printExclusions prints which offsets of the file or the backlog are not processed, and why.
func (p *plan) printExclusions(w io.Writer) {
	for _, r := range p.options.LeftOut {
		if p.file.Without(rangefile.Ranges{r}).Count() == p.file.Count() {
			fmt.Fprintf(w, "--leave-out %s has no effect, because it is outside the ranges.\n", r.Argument())
		} else if !p.options.ByKey {
			fmt.Fprintf(w, "This leaves out %v.\n", r)
		}
	}

	if p.options.ByKey {
		if gaps := tuning.DescribeGaps(p.backlog.spans, p.backlog.ranges); gaps != "" {
			fmt.Fprintln(w, gaps)
		}
	} else if done := p.file.Intersect(p.ledger.done).Count(); done > 0 {
		fmt.Fprintf(w, "Already done in an earlier run: %s of %s. To process them again, delete %s.\n",
			phrase.Thousands(done), offsets(p.file.Count()), p.donePath)
	}
}

// printCautions prints what the application must be able to take.
func (p *plan) printCautions(w io.Writer, isDryRun bool) {
	if p.options.ByKey {
		p.printKeyCautions(w, isDryRun)
	} else {
		fmt.Fprintln(w, p.options.DescribeDisorder())
	}
	if isDryRun {
		fmt.Fprintf(w, cautions, strings.Join(settings.BootstrapEnvVars, ", "))
	}
}

const cautions = `Each worker runs the whole application, with its timers, servers and producers. Its TLS and SASL must be off.
It joins production's group unless it takes its brokers from one of %s.
`

func (p *plan) printParts(w io.Writer) {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "PART\tOFFSETS\tRANGES")
	for i, ranges := range p.parts[:min(len(p.parts), maxListedParts)] {
		fmt.Fprintf(table, "%d\t%d\t%v\n", i, ranges.Count(), ranges)
	}
	_ = table.Flush()

	if more := len(p.parts) - maxListedParts; more > 0 {
		fmt.Fprintf(w, "and %d more\n", more)
	}
}

// offsets formats a number of offsets. Compaction and transactions can make the true number of records lower.
func offsets(n int64) string {
	if n == 1 {
		return "1 offset"
	}
	return phrase.Thousands(n) + " offsets"
}

// timeFor returns how long some records take at a rate per second.
func timeFor(records int64, rate float64) time.Duration {
	return time.Duration(min(float64(records)/rate, math.MaxInt32)) * time.Second
}
