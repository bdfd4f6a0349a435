package observe

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag/diagnosis"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/twmb/franz-go/pkg/kadm"
)

const (
	scanInterval = 10 * time.Second

	// A crashing consumer may come and go between two scans, so the members of some groups are read more often.
	memberInterval   = 2 * time.Second
	maxSampledGroups = 100
)

// Options controls a watch.
type Options struct {
	Address report.Address // for the commands that Explain advises

	Limit time.Duration
	// Insist makes Explain watch even if it has the history, should that be inconclusive.
	Insist bool

	// Progress is called every few seconds of a watch. Messages receives notes and warnings.
	Progress func(elapsed time.Duration)
	Messages io.Writer
}

// watcher scans some groups repeatedly.
type watcher struct {
	cluster  source
	listed   kadm.ListedGroups
	interval time.Duration

	scans *lag.Replay
	tails tailReader
	past  *past // of the only group, or nil

	// The last successful read.
	results []Result
	logs    logs
	readAt  time.Time

	turnover map[string]*turnover // by group
}

func newWatcher(cluster source, listed kadm.ListedGroups) *watcher {
	w := &watcher{
		cluster:  cluster,
		listed:   listed,
		interval: scanInterval,
		tails:    tailReader{cluster: cluster, denied: map[string]bool{}},
		turnover: map[string]*turnover{},
	}
	for id := range listed {
		w.turnover[id] = &turnover{}
	}
	return w
}

// watchThresholds returns the thresholds for a group whose usual wait between commits may be longer than what has been
// seen of it. Every member then gets as much time as one that has never committed.
func watchThresholds() diagnosis.Thresholds {
	thresholds := diagnosis.Defaults
	thresholds.Patience = thresholds.Window
	thresholds.Stall = thresholds.Window
	return thresholds
}

// useThresholds must be called before the first scan.
func (w *watcher) useThresholds(thresholds diagnosis.Thresholds) {
	w.scans = lag.NewReplay(lag.Config{
		Every: w.interval, Thresholds: thresholds, MaxPartitions: 2 * maxOffsets, Tails: w.tails.read,
	})
}

// read fetches the groups, and then their logs, so that no offset seems to be past the end.
// It changes nothing if it fails.
func (w *watcher) read(ctx context.Context) error {
	now := time.Now()
	results := w.cluster.readGroups(ctx, w.listed, report.FromBroker)
	if ctx.Err() != nil {
		return errInterrupted
	}
	reports := CompleteReports(results)
	if len(reports) == 0 && len(CompleteReports(w.results)) > 0 {
		return results[0].Err
	}
	for _, r := range reports {
		r.AddUncommittedPartitions()
	}

	fetched := w.logs
	err := fetched.fetch(ctx, w.cluster, reports)
	if ctx.Err() != nil {
		return errInterrupted
	}
	if err != nil {
		return err
	}

	w.results = results
	w.logs = fetched
	w.readAt = now
	for _, r := range reports {
		r.Now = now
		w.logs.addLag(r)
		w.turnover[r.Group].add(r)
	}
	return nil
}

var errInterrupted = errors.New("interrupted")

// CompleteReports returns the reports that have no error.
func CompleteReports(results []Result) (reports []*report.Report) {
	for _, result := range results {
		if result.Err == nil {
			reports = append(reports, result.Report)
		}
	}
	return reports
}

// scan judges the last read, and adds the statuses to its reports.
func (w *watcher) scan(ctx context.Context) {
	for p, log := range w.logs.ranges {
		if log.err == nil {
			w.scans.SetLog(p, w.readAt, log.start, log.end)
		}
	}

	var judged []*report.Report
	var overviews []group.Overview
	var failed []string
	for _, result := range w.results {
		switch {
		case result.Err != nil:
			failed = append(failed, result.Group)
		case result.CanHaveStatus():
			judged = append(judged, result.Report)
			overviews = append(overviews, w.overviewOf(result.Report))
		}
	}
	w.tails.reset()
	w.scans.Scan(ctx, w.readAt, overviews, failed)

	for _, r := range judged {
		r.AddReplay(w.scans)
		w.logs.addLag(r)
		r.Explain()
	}
}

func (w *watcher) overviewOf(r *report.Report) group.Overview {
	o := r.Overview()
	o.Departures = w.turnover[r.Group].departures
	if w.past != nil {
		w.past.addTimes(&o, w.readAt)
	}
	return o
}

// watch scans until isDone returns true, the limit is reached or ctx is done. If the last read fails, it returns why,
// and the results are those of an earlier one.
func (w *watcher) watch(ctx context.Context, options Options, isDone func() bool) (failure string) {
	began := w.readAt
	nextScan := min(w.interval, options.Limit)
	for elapsed := time.Duration(0); elapsed < options.Limit && !isDone(); {
		options.Progress(elapsed)
		wake := min(time.Since(began).Truncate(memberInterval)+memberInterval, options.Limit)
		if !sleepUntil(ctx, began.Add(wake)) {
			break
		}
		elapsed = time.Since(began)
		if elapsed < nextScan {
			w.sampleMembers(ctx)
			continue
		}

		nextScan = min(elapsed.Truncate(w.interval)+w.interval, options.Limit)
		err := w.read(ctx)
		if err == nil {
			failure = ""
			w.scan(ctx)
		} else if ctx.Err() == nil {
			failure = err.Error()
			w.scans.Scan(ctx, time.Now(), nil, w.listed.Groups())
		}
	}
	return failure
}

// sampleMembers reads the members of the groups that may be in a crash loop, those with most losses first.
func (w *watcher) sampleMembers(ctx context.Context) {
	lossesOf := func(id string) int { return len(w.turnover[id].departures) }
	var suspects []string
	for _, r := range CompleteReports(w.results) {
		isUnsettled := r.State != "Stable" || lossesOf(r.Group) > 0
		mayHaveWork := len(laggingPartitions(r)) > 0 || !hasCommitted(r)
		if isUnsettled && r.ProtocolType != "" && mayHaveWork {
			suspects = append(suspects, r.Group)
		}
	}
	slices.SortStableFunc(suspects, func(a, b string) int { return lossesOf(b) - lossesOf(a) })

	listed := kadm.ListedGroups{}
	for _, id := range suspects[:min(len(suspects), maxSampledGroups)] {
		listed[id] = w.listed[id]
	}
	results := w.cluster.readGroups(ctx, listed, report.MembersFromBroker)
	if ctx.Err() != nil {
		return
	}
	for _, r := range CompleteReports(results) {
		w.turnover[r.Group].add(r)
	}
}
