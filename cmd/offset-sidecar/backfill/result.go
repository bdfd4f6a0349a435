package backfill

import (
	"slices"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
)

// result is the JSON output of 'backfill'. If the range file grows during the run, the plan is that of the last round.
type result struct {
	subcommand.Outcome
	Group      string           `json:"group"`      // The group's id.
	ByKey      bool             `json:"by_key"`     // Whether the work is split by key.
	Workers    int              `json:"workers"`    // How many copies of the application run at a time.
	Offsets    int64            `json:"offsets"`    // How many offsets the plan processes.
	Ranges     []rangefile.Span `json:"ranges"`     // Those offsets, without any that are finished, left out or missing.
	Parts      []plannedPart    `json:"parts"`      // The parts into which the work is split.
	Retention  []string         `json:"retention"`  // For each topic, a sentence on how long its oldest record is safe.
	Rehearsal  bool             `json:"rehearsal"`  // Whether --first leaves offsets for another run.
	Objections []string         `json:"objections"` // Why --execute is refused, or would be.
	Overruled  []string         `json:"overruled"`  // The objections that a flag has lifted.
	// In a dry run by key, why --execute would first wait: the group has not stopped.
	WaitsFor string `json:"awaits,omitempty"`

	Done       int64            `json:"done"`       // How many offsets this run has delivered and committed.
	Unfinished []rangefile.Span `json:"unfinished"` // With --execute, the offsets that are left for the next run.
	Missing    []rangefile.Span `json:"missing"`    // The offsets that cannot be processed, such as expired ones.
	Advanced   []rangefile.Span `json:"advanced"`   // By key, the offsets that the group was moved past.
}

type plannedPart struct {
	Index int `json:"part"` // The part's number, from 0.
	// The offsets that it processes. They are omitted by key, where every part reads all ranges.
	Ranges []rangefile.Span `json:"ranges,omitempty"`
}

// report prints the plan, and adds it to the result.
func (p *plan) report(c *subcommand.Invocation) {
	r := p.result
	r.Group = p.group
	r.ByKey = p.options.ByKey
	r.Workers = min(p.workers, len(p.parts))
	r.Offsets = p.remaining.Count()
	r.Ranges = p.remaining.ForOutput()
	r.Retention = p.retention
	r.Rehearsal = p.isCut || (r.ByKey && p.backlog.isCut)
	r.Objections = textsOf(p.objections)
	r.Overruled = textsOf(p.overruled)
	r.Missing = p.missing.ranges.ForOutput()
	if c.Bool("execute") {
		r.Unfinished = r.Ranges
	}

	r.Parts = make([]plannedPart, len(p.parts))
	for i, ranges := range p.parts {
		r.Parts[i].Index = i
		if !r.ByKey {
			r.Parts[i].Ranges = ranges.ForOutput()
		}
	}
	isDryRun := !c.Bool("execute")
	if isDryRun {
		p.printObstacles(c.Stdout)
	}
	p.print(c.Stdout, isDryRun)
}

// reportWork adds what the workers have done to the result.
func (l *launcher) reportWork() {
	left := rangefile.Ranges{}.Union(slices.Concat(l.parts...))
	if isUnordered(l.problem) {
		// The group does not move, so nothing counts as finished.
		left = l.remaining
	}
	l.result.Done += l.remaining.Subtract(left).Subtract(l.missing.ranges).Count()
	l.result.Unfinished = left.ForOutput()
	l.result.Missing = l.missing.ranges.ForOutput()
}

func textsOf(errs []error) (texts []string) {
	for _, err := range errs {
		texts = append(texts, err.Error())
	}
	return texts
}
