package observe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsetslog"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag/diagnosis"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

const (
	// DefaultLimit is how long a group must be seen until every status is possible.
	DefaultLimit = 2 * time.Minute

	// maxReplay is twice the longest wait between commits that the rules remember.
	maxReplay = 30 * time.Minute

	// minTrendWatch is how long a group with a backlog is watched, so that its rates mean something.
	minTrendWatch = time.Minute
)

// Explain diagnoses a group from its history, or else watches it until its status is clear. If ctx ends the watch, it
// returns what is known by then.
func Explain(ctx context.Context, k *remote.Kafka, id string, options Options) (*report.Report, error) {
	return explain(ctx, kafkaSource{k}, id, options)
}

// explanation is one run of Explain.
type explanation struct {
	*watcher
	observation report.Observation
	watchedFrom time.Time
}

func explain(ctx context.Context, cluster source, id string, options Options) (*report.Report, error) {
	listed := kadm.ListedGroups{id: {Group: id, Coordinator: remote.NoCoordinator}}
	e := &explanation{watcher: newWatcher(cluster, listed)}
	if err := e.readGroup(ctx); err != nil {
		return nil, err
	}
	if e.latest().CanHaveStatus() {
		if err := e.diagnose(ctx, options); err != nil {
			return nil, err
		}
		e.addObservation()
	}

	e.logs.warn(options.Messages, CompleteReports(e.results))
	e.latest().Address = options.Address
	e.latest().Explain()
	return e.latest(), nil
}

func (e *explanation) latest() *report.Report { return e.results[0].Report }

func (e *explanation) readGroup(ctx context.Context) error {
	if err := e.read(ctx); err != nil {
		return err
	}
	return e.results[0].Err
}

// diagnose scans the group's past, its present and, if those are not enough, its future.
func (e *explanation) diagnose(ctx context.Context, options Options) error {
	topics, err := e.cluster.DescribeTopics(ctx, topicsOf(e.latest()))
	if err != nil {
		return err
	}
	timeline := e.readTimeline(ctx, topics)

	// The group is read again, so that the present is not older than the history. The departures are reset, because
	// the history includes them.
	*e.turnover[e.latest().Group] = turnover{}
	if err := e.readGroup(ctx); err != nil {
		return err
	}

	since := e.firstScan(timeline)
	if timeline != nil && isCutShort(timeline) {
		since = since.Add(-diagnosis.MaxUsualWait)
	}
	ends := findPastEnds(ctx, e.cluster, e.latest(), topics, since, e.tails.skew)
	if ends == nil {
		timeline = nil
		e.observation = report.Observation{NoHistory: "the records' timestamps are in the future, or too slow to search"}
	}

	e.useThresholds(thresholdsFor(timeline, e.latest(), e.firstScan(timeline), ends))
	e.replay(ctx, timeline, ends)
	e.scan(ctx)
	if ctx.Err() != nil {
		return errInterrupted
	}

	e.watchedFrom = e.readAt
	mayWatch := options.Insist || !isLongEnough(timeline) || e.isInDoubt()
	if !mayWatch || options.Limit == 0 || e.isClear() {
		return nil
	}
	why := cmp.Or(e.observation.NoHistory, "Kafka's history is too short")
	phrase.Fprintf(options.Messages, "%s\nWatching its offsets, because %s.\n", e.latest().LagSummary(), why)
	e.observation.Failure = e.watch(ctx, options, e.isClear)
	return nil
}

// readTimeline returns the group's history by our clock. If there is none, it notes why and returns nil.
func (e *explanation) readTimeline(ctx context.Context, topics kadm.TopicDetails) *offsetslog.Timeline {
	// Without lag, no time counts against the group, so the clocks are not worth waiting for.
	var skew time.Duration
	hasLag := len(laggingPartitions(e.latest())) > 0
	clockCtx, cancel := context.WithCancel(ctx)
	var measuring sync.WaitGroup
	defer measuring.Wait()
	defer cancel()
	if hasLag {
		measuring.Go(func() { skew = brokerSkew(clockCtx, e.cluster) })
	}

	timeline, err := e.cluster.readHistory(ctx, e.latest(), topics)
	e.observation.NoHistory = whyUnusable(timeline, err, hasLag)
	if e.observation.NoHistory != "" {
		return nil
	}

	// Even without a fresh commit, a record from the future shows how far the brokers are ahead at least.
	measuring.Wait()
	if ahead := time.Until(timeline.Until); ahead > clockTolerance {
		skew = max(skew, ahead)
	}
	timeline.Shift(-skew)
	e.observation.HistorySince = timeline.Since
	e.observation.ClockSkew = skew.Round(time.Second).Seconds()

	// Producers stamp their records, and may agree with either clock.
	if skew != 0 && !isStampedByOurClock(ctx, e.cluster, topics) {
		e.tails.skew = skew
	}
	return timeline
}

// whyUnusable returns why the result of reading the history says nothing about a group, or "".
func whyUnusable(timeline *offsetslog.Timeline, err error, hasCommitted bool) string {
	switch {
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		return "this login lacks the Read ACL on " + group.OffsetsTopic
	case errors.Is(err, offsetslog.ErrHidden):
		return "the cluster hides " + group.OffsetsTopic
	case err != nil:
		return fmt.Sprintf("%s cannot be read (%v)", group.OffsetsTopic, err)
	case timeline.LacksMembers:
		return group.OffsetsTopic + " has the group's members in an unknown format"
	case timeline.Since.IsZero(), timeline.IsWhole && hasCommitted && len(timeline.Moves) == 0:
		return group.OffsetsTopic + " has no trace of the group"
	}
	return ""
}

// firstScan returns the time at which the replay of a timeline starts, or the present if that is nil.
func (e *explanation) firstScan(timeline *offsetslog.Timeline) time.Time {
	if timeline == nil {
		return e.readAt
	}
	span := min(e.readAt.Sub(timeline.Since), maxReplay)
	return e.readAt.Add(-span.Truncate(scanInterval))
}

// replay makes the scans that a sidecar would have made until now. Without a timeline, it only sets the records' ages.
func (e *explanation) replay(ctx context.Context, timeline *offsetslog.Timeline, ends map[group.Partition]pastEnds) {
	present := e.latest()
	first := e.firstScan(timeline)
	if timeline != nil {
		e.past = newPast(present, timeline)
	}

	setEnd := func(p group.Partition, then time.Time, end int64) {
		log := e.logs.ranges[p]
		e.scans.SetLog(p, then, log.start, min(max(log.start, end), log.end))
	}
	for p, samples := range ends {
		for _, sample := range samples {
			if sample.At.Before(first) {
				setEnd(p, sample.At, sample.Offset)
			}
		}
	}

	e.tails.reset()
	for _, o := range present.Offsets {
		e.tails.passed[partitionOf(&o)] = o.Offset
	}

	// The ends are estimates, but a log had at least reached what the group had committed.
	reached := map[group.Partition]int64{}
	for then := first; then.Before(e.readAt); then = then.Add(scanInterval) {
		for p, samples := range ends {
			reached[p] = max(reached[p], samples.at(then), lastMove(timeline.Moves[p], then).Offset)
			setEnd(p, then, reached[p])
		}
		e.scans.Scan(ctx, then, []group.Overview{e.past.overviewAt(then)}, nil)
	}
}

// isClear reports whether watching the group for longer is unlikely to change its diagnosis.
func (e *explanation) isClear() bool {
	r := e.latest()
	activity := cmp.Or(r.Activity, &health.Activity{})

	// Only the second scan reads the log, and can tell a last record from a transaction marker.
	isFirstScan := e.past == nil && e.readAt.Equal(e.watchedFrom)
	hasUncheckedLag := isFirstScan && len(laggingPartitions(r)) > 0
	switch {
	case hasUncheckedLag:
		return false
	case activity.IsCrashing(), !r.CanHaveStatus(), len(r.Offsets)+len(r.Members) == 0:
		return true
	case len(e.turnover[r.Group].departures) > 0, e.isInDoubt():
		return false
	case activity.Backlog && e.readAt.Sub(e.watchedFrom) < minTrendWatch:
		return false
	}

	// A slow partition must not hide one that will turn out to be stalled.
	isUndecided := func(o group.OffsetDescription) bool { return o.Status == "" && o.Lag != nil && *o.Lag > 0 }
	return r.Status != "" && !slices.ContainsFunc(r.Offsets, isUndecided)
}

// addObservation adds the evidence to the latest report.
func (e *explanation) addObservation() {
	r := e.latest()
	r.Observation = &e.observation
	r.Observation.Watched = e.readAt.Sub(e.watchedFrom).Round(time.Second).Seconds()
	r.Observation.UnreadableTopics = slices.Sorted(maps.Keys(e.tails.denied))
	for _, departure := range e.overviewOf(r).Departures {
		if r.Now.Sub(time.UnixMilli(departure.At)) < diagnosis.MaxRestartDelay {
			r.Observation.RecentDepartures++
		}
	}

	if e.past == nil {
		return
	}
	r.Observation.Undated = e.past.undatedOffsets(r)
	r.Observation.Rewinds = e.past.rewinds()

	// After a watch, the history no longer has the last move or the last change of members.
	if r.Observation.Watched > 0 {
		return
	}
	e.past.describeMoves(r.Observation)
	isSettled := r.State == "Stable" || r.State == "Empty"
	if changes := e.past.timeline.Members; isSettled && len(changes) > 0 {
		r.Since = changes[len(changes)-1].At
	}
}
