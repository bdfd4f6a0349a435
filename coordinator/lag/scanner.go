package lag

import (
	"cmp"
	"context"
	"iter"
	"log/slog"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag/diagnosis"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// MinStallWindow is the minimum time without progress before a commit is overdue.
const MinStallWindow = diagnosis.MinPatience

// Config configures a Scanner or a Poller.
type Config struct {
	Every         time.Duration // interval between rounds; 0 disables a Poller
	MaxPartitions int           // above this many partitions, only per-topic sums are exported
	BurrowStatus  bool          // also report Burrow's status of each partition

	// Thresholds are those of the rules. If they are zero, they grow with Every, and MaxStall, if set, limits the time
	// without progress before a partition is stalled.
	Thresholds diagnosis.Thresholds
	MaxStall   time.Duration

	// Node returns the ID of the broker that clients see as a group's coordinator.
	Node func(group string) int32
	// Tails finds readable records in a topic's partitions (see upstream.Client). Without it, none is stalled.
	Tails func(ctx context.Context, topic string, from map[int32]int64,
		yield func(partition int32, records iter.Seq2[int64, time.Time], next int64)) error
	// Unreachable reports whether the upstream cluster is unreachable, which is logged elsewhere. It may be nil.
	Unreachable func() bool
}

func (c *Config) thresholds() diagnosis.Thresholds {
	if c.Thresholds != (diagnosis.Thresholds{}) {
		return c.Thresholds
	}

	window := max(MinStallWindow, commitWindowSize*c.Every)
	stall := min(window, cmp.Or(c.MaxStall, window))
	return diagnosis.Thresholds{Patience: MinStallWindow, Stall: stall, Window: window, Recent: rateScans * c.Every}
}

// Source provides the groups of a Scanner.
type Source interface {
	// Fetch makes the requests for one round, and returns the groups that it could not fetch. They have no status in
	// this round, but keep their facts.
	Fetch(ctx context.Context) (failed []string)
	// Each calls visit for every group. It reports false if it could not finish.
	Each(ctx context.Context, visit func(*group.Overview)) bool
	// Partitions returns the partition counts of those topics that exist. An error may come with a partial result.
	Partitions(ctx context.Context, topics []string) (map[string]int32, error)
}

// Scanner computes the lag and status of a source's groups, one round at a time. It is not safe for concurrent use.
type Scanner struct {
	config      Config
	source      Source
	upstream    api.Requester
	results     *Results
	logger      *slog.Logger
	metrics     *tracing.Metrics
	activeSince time.Time

	logs          map[string][]partitionLog // by topic and partition
	polledAt      time.Time                 // when their end offsets were last fetched without an error
	failures      pollFailures
	missingTopics map[string]bool // as of the last poll

	findings                            // of the last scan
	activity       map[string]*activity // by group
	loggedOverflow overflow
}

// findings is what one scan leaves for the next.
type findings struct {
	scannedAt    diagnosis.Time
	topics       map[string]struct{} // those that the groups consume
	progress     progressByGroup
	stalls       stallsByGroup
	commits      map[groupPartition]commitWindow
	tails        []tail               // unfinished searches
	failingSince map[string]time.Time // the groups that could not be fetched
	exported     int                  // the number of groups in the metrics
}

// NewScanner returns a Scanner that publishes to results. metrics get only the counts of its scans.
func NewScanner(config Config, source Source, upstream api.Requester, results *Results, logger *slog.Logger,
	metrics *tracing.Metrics) *Scanner {
	return &Scanner{
		config:      config,
		source:      source,
		upstream:    upstream,
		results:     results,
		logger:      logger,
		metrics:     metrics,
		activeSince: time.Now(),
		logs:        map[string][]partitionLog{},
		activity:    map[string]*activity{},
	}
}

// outcome describes a round.
type outcome struct {
	isFinished   bool          // its results are published
	hasNewTopics bool          // the next round fetches their log offsets, so it should follow at once
	isEmpty      bool          // there are no groups and no logs
	scanTook     time.Duration // without the requests
}

// runRound fetches the log offsets and the groups, judges each partition, and publishes the results.
func (s *Scanner) runRound(ctx context.Context) outcome {
	began := time.Now()
	err := s.pollLogOffsets(ctx)
	s.missingTopics = s.failures.missingTopics()
	s.logFailures(err)
	failed := s.source.Fetch(ctx)

	scan := s.newScan(time.Now())
	if !s.source.Each(ctx, scan.add) {
		return outcome{}
	}
	for _, id := range failed {
		scan.keep(id)
	}

	round := outcome{isFinished: true, hasNewTopics: scan.hasNewTopics()}
	scan.publish(began)
	round.isEmpty = scan.localGroups == 0 && s.exported == 0 && len(s.logs) == 0
	round.scanTook = time.Since(scan.now)
	return round
}

// withdraw clears all that the scanner has published.
func (s *Scanner) withdraw() {
	s.results.latest.Store(nil)
	s.metrics.Set(tracing.GroupCount, 0)
	s.metrics.Set(tracing.GroupsHidden, 0)
	s.metrics.Set(tracing.GroupPartitionsHidden, 0)
	s.metrics.Set(tracing.LogOffsetsAge, 0)
}
