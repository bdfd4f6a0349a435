package backfill

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/preflight"
	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
)

// maxListedParts limits the table in a plan.
const maxListedParts = 32

// plan is the work that remains of a range file.
type plan struct {
	*request
	group      string
	total      int64 // offsets in the file
	ledger     *ledger
	remaining  rangefile.Ranges
	parts      []rangefile.Ranges
	retention  []string // a sentence for each topic
	objections []error  // what only --force overrules
}

func makePlan(ctx context.Context, r *request, file rangefile.File) (p *plan, err error) {
	p = &plan{request: r, group: file.Group, total: file.Ranges.Count()}
	if p.ledger, err = readLedger(r.donePath, file); err != nil {
		return nil, exit.UsageError(err)
	}

	k, err := preflight.Connect(ctx, r.config)
	if err != nil {
		return nil, err
	}
	defer k.Close()
	identified, err := preflight.Identify(ctx, k, file.Ranges)
	if err != nil {
		return nil, err
	}
	p.remaining = identified.Subtract(p.ledger.done)
	p.parts = p.remaining.Split(r.parts)
	if len(p.parts) == 0 {
		return p, nil
	}

	if err := preflight.CheckOffsets(ctx, k, p.remaining); err != nil {
		return nil, err
	}
	cleanups, err := preflight.ReadCleanups(ctx, k, p.remaining.Topics())
	if err != nil {
		return nil, err
	}
	for _, topic := range p.remaining.Topics() {
		oldest := oldestRecord(ctx, k, topic, p.remaining)
		p.retention = append(p.retention, describeRetention(time.Now(), topic, oldest, cleanups))
	}

	if !r.options.Force {
		objections := []error{cleanups.RefuseCompacted(), refuseListener(r.config.Net, settings.DefaultOf("listen"))}
		p.objections = slices.DeleteFunc(objections, func(err error) bool { return err == nil })
	}
	return p, nil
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
		"add --force if it takes its brokers from KAFKA_BOOTSTRAP_SERVERS", addr)
}

func (p *plan) print(w io.Writer) {
	left := p.remaining.Count()
	if done := p.total - left; done > 0 {
		fmt.Fprintf(w, "Already done in an earlier run: %s of %s. To process them again, delete %s.\n",
			phrase.Thousands(done), records(p.total), p.donePath)
	}
	if left == 0 {
		fmt.Fprintf(w, "%s has no records left to process.\n", p.path)
		return
	}

	workers := min(p.workers, len(p.parts))
	fmt.Fprintf(w, "Backfill of group %s: %s in %s, with %s.\n\n",
		phrase.Group(p.group), records(left), phrase.Quantity(len(p.parts), "part"), phrase.Quantity(workers, "worker"))
	p.printParts(w)

	fmt.Fprintf(w, "\n%s\n", strings.Join(p.retention, "\n"))
	if rate := float64(p.options.Rate) * float64(workers); rate > 0 {
		fmt.Fprintf(w, "Rate: %s a second for each worker, %.0f in all, so this takes at least %s.\n",
			records(int64(p.options.Rate)), rate, phrase.Duration(timeFor(left, rate)))
	}
	fmt.Fprintf(w, cautions, strings.Join(settings.BootstrapEnvVars, ", "))
}

const cautions = `Order is given up: an old record can be processed after a newer one with the same key, and some are repeated.
The whole application runs in each worker, with its timers, servers and producers.
It must take its brokers from one of %s.
Otherwise it joins production's group, where a fixed group.instance.id even ends the real member.

`

func (p *plan) printParts(w io.Writer) {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "PART\tRECORDS\tRANGES")
	for i, ranges := range p.parts[:min(len(p.parts), maxListedParts)] {
		var names []string
		for _, r := range ranges {
			names = append(names, r.String())
		}
		fmt.Fprintf(table, "%d\t%d\t%s\n", i, ranges.Count(), phrase.ShortList(names, " and "))
	}
	_ = table.Flush()

	if more := len(p.parts) - maxListedParts; more > 0 {
		fmt.Fprintf(w, "and %d more\n", more)
	}
}

// records formats a number of offsets. Compaction and transactions can make the true number of records lower.
func records(n int64) string {
	if n == 1 {
		return "1 record"
	}
	return phrase.Thousands(n) + " records"
}

// timeFor returns how long some records take at a rate per second.
func timeFor(records int64, rate float64) time.Duration {
	return time.Duration(min(float64(records)/rate, math.MaxInt32)) * time.Second
}
