package observe

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/twmb/franz-go/pkg/kadm"
)

// The limits on the load of List.
const (
	maxOffsets = 100_000

	// A cluster with more groups or offsets than these is scanned less often.
	manyGroups       = 200
	manyOffsets      = 10_000
	slowScanInterval = 30 * time.Second
)

// List watches groups until the limit or until ctx is done, and returns their reports, sorted by name. It reads no
// history, and does not search for the age of records.
func List(
	ctx context.Context, k *remote.Kafka, listed kadm.ListedGroups, options Options,
) ([]Result, *report.Observation, error) {
	return list(ctx, kafkaSource{k}, listed, options)
}

func list(
	ctx context.Context, cluster source, listed kadm.ListedGroups, options Options,
) ([]Result, *report.Observation, error) {
	w := newWatcher(cluster, listed)
	if err := w.read(ctx); err != nil {
		return nil, nil, err
	}

	offsets := 0
	for _, result := range w.results {
		offsets += len(result.Offsets)
	}
	if offsets > maxOffsets {
		return nil, nil, fmt.Errorf("--observe watches up to %d offsets, but these groups have %d; "+
			"select fewer with --topic", maxOffsets, offsets)
	}
	if offsets > manyOffsets || len(listed) > manyGroups {
		w.interval = slowScanInterval
	}

	began := w.readAt
	w.useThresholds(watchThresholds())
	w.scan(ctx)
	failure := w.watch(ctx, options, func() bool { return len(listed) == 0 })
	w.logs.warn(options.Messages, CompleteReports(w.results))

	// The rules count the members that are lost at an offset, so they miss a crash loop before the first commit.
	for _, r := range CompleteReports(w.results) {
		if r.CanHaveStatus() && !hasCommitted(r) && w.turnover[r.Group].exceedsRestarts() {
			r.Activity = &health.Activity{LagTrend: []int64{}, Blocked: &health.Blocked{CrashLoop: true}}
			r.Explain()
		}
	}

	observation := &report.Observation{
		Failure:          failure,
		Watched:          w.readAt.Sub(began).Round(time.Second).Seconds(),
		UnreadableTopics: slices.Sorted(maps.Keys(w.tails.denied)),
	}
	return w.results, observation, nil
}
