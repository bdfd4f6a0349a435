package observe

import (
	"cmp"
	"context"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// startsInterval is how long the start offsets of logs are reused.
const startsInterval = 5 * time.Minute

// logs has the offset ranges of the partitions that some groups use.
type logs struct {
	ranges map[group.Partition]logRange

	// The last lookup of the start offsets.
	startOf     remote.OffsetLookup
	startTopics []string
	startsAt    time.Time
	hasStarts   bool // of all partitions that have a leader
}

// logRange is a log's offsets, or the reason why they are unknown.
type logRange struct {
	start, end int64
	err        error
}

// AddLag sets each partition's end offset and lag, and warns of those whose leader does not provide them.
func AddLag(ctx context.Context, k *remote.Kafka, warnings io.Writer, reports ...*report.Report) error {
	var l logs
	if err := l.fetch(ctx, kafkaSource{k}, reports); err != nil {
		return err
	}
	if ctx.Err() != nil {
		return k.WrapErr("listing offsets", ctx.Err())
	}

	for _, r := range reports {
		l.addLag(r)
	}
	l.warn(warnings, reports)
	return nil
}

// fetch replaces the ranges with those of the reports' partitions.
func (l *logs) fetch(ctx context.Context, cluster source, reports []*report.Report) error {
	topics := topicsOf(reports...)
	if !l.hasStarts || time.Since(l.startsAt) >= startsInterval || !slices.Equal(topics, l.startTopics) {
		startOf, err := cluster.ListOffsets(ctx, remote.LogStart, topics...)
		if err != nil {
			return err
		}
		l.startOf = startOf
		l.startTopics = topics
		l.startsAt = time.Now()
		l.hasStarts = true
	}
	endOf, err := cluster.ListOffsets(ctx, remote.LogEnd, topics...)
	if err != nil {
		return err
	}

	l.ranges = map[group.Partition]logRange{}
	for _, r := range reports {
		for _, o := range r.Offsets {
			start, startErr := l.startOf(o.Topic, o.Partition)
			end, endErr := endOf(o.Topic, o.Partition)
			l.ranges[partitionOf(&o)] = logRange{start: start, end: end, err: cmp.Or(startErr, endErr)}

			// The leader is back, so the next fetch asks for the starts again.
			if startErr != nil && endErr == nil {
				l.hasStarts = false
			}
		}
	}
	return nil
}

// addLag sets the range and the lag of each of a group's partitions.
func (l *logs) addLag(r *report.Report) {
	for i := range r.Offsets {
		o := &r.Offsets[i]
		log, found := l.ranges[partitionOf(o)]
		if !found || log.err != nil {
			continue
		}

		o.SetStart(log.start)
		o.End = &log.end
		if o.Offset >= 0 && r.Reason != report.ReasonShare {
			o.Lag = new(lag.Unread(o.Offset, max(log.start, o.NothingUntil), log.end))
		}
	}
}

// warn names the partitions that have a committed offset, but no known lag.
func (l *logs) warn(warnings io.Writer, reports []*report.Report) {
	byCause := map[string][]string{}
	for _, r := range reports {
		for _, o := range r.Offsets {
			if err := l.ranges[partitionOf(&o)].err; err != nil && o.Offset >= 0 {
				byCause[err.Error()] = append(byCause[err.Error()], phrase.Partition(o.Topic, o.Partition))
			}
		}
	}

	for _, cause := range slices.Sorted(maps.Keys(byCause)) {
		slices.Sort(byCause[cause])
		partitions := phrase.ShortList(slices.Compact(byCause[cause]), " and ")
		phrase.Fprintf(warnings, "warning: the lag in %s is unknown: %s\n", partitions, cause)
	}
}
