package lag

import (
	"cmp"
	"context"
	"iter"
	"log/slog"
	"math"
	"regexp"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/panics"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Timing of the lag poller.
const (
	firstScanDelay     = time.Second      // after activation, so that clients are served first
	newTopicDelay      = time.Millisecond // before the next poll, if a scan found new topics
	scanPauseFactor    = 20               // minimum pause between scans, as a multiple of a scan's duration
	pollTimeout        = 15 * time.Second // for all upstream requests of one poll
	listOffsetsTimeout = 2 * time.Second  // for one request; a hung broker delays the other results this long
	panicDelay         = time.Minute      // before the poller starts again after a panic
	abandonedAfter     = 10 * time.Minute // time without members or commits before a randomly named group is hidden
)

// backfillAges are the points in the past at which a newly seen log's end offset is looked up, so that records written
// before this activation have an age too.
var backfillAges = []time.Duration{6 * time.Hour, time.Hour, 10 * time.Minute, time.Minute}

// randomName matches the UUID that applications put in the names of single-use groups.
var randomName = regexp.MustCompile(`[0-9a-fA-F]{8}-([0-9a-fA-F]{4}-){3}[0-9a-fA-F]{12}`)

// Config configures the lag poller.
type Config struct {
	Every         time.Duration // interval between scans; 0 disables them
	MaxStall      time.Duration // if set, limits the time without progress before a partition is stalled
	MaxPartitions int           // above this many partitions, only per-topic sums are exported
	BurrowStatus  bool          // also report Burrow's status of each partition
	// Node returns the ID of the broker that clients see as a group's coordinator.
	Node func(group string) int32
	// Tails finds readable records in a topic's partitions (see upstream.Client). Without it, none is stalled.
	Tails func(ctx context.Context, topic string, from map[int32]int64,
		yield func(partition int32, records iter.Seq2[int64, time.Time], next int64)) error
	// Unreachable reports whether the upstream cluster is unreachable, which is logged elsewhere. It may be nil.
	Unreachable func() bool
}

// Loop is the poller's view of the coordinator's event loop.
type Loop interface {
	// Active reports whether this sidecar is active. changed is closed when an activation starts or ends.
	Active() (active bool, changed <-chan struct{})
	// EachGroup calls visit on the event loop for every group, a few groups per turn, and afterTurn on the caller's
	// goroutine after each turn. It reports false if it could not finish.
	EachGroup(ctx context.Context, visit func(s *group.State, id string), afterTurn func()) bool
	// GroupAdded returns a channel that is closed once there is a group, or nil if there already is one.
	GroupAdded() <-chan struct{}
	// Topics returns the cached topic metadata, and RefreshTopics updates it.
	Topics() group.Topics
	RefreshTopics(ctx context.Context, names []string) error
	// IsUpstream reports whether the upstream cluster has a group's offsets. It may only be called from visit.
	IsUpstream(id string) bool
	// IsUnprotected reports whether a group that should be claimed upstream is not. It may only be called from visit.
	IsUnprotected(id string) bool
	// CommitsUpstream reports whether the upstream cluster owns a group and keeps committed offsets for it, which share
	// groups do not have. It may only be called from visit.
	CommitsUpstream(id string) bool
	// FetchUpstreamGroup requests the members and offsets of such a group. It reports false if that fails.
	FetchUpstreamGroup(ctx context.Context, id string) (group.Overview, bool)
}

// Poller periodically computes the lag of all groups and publishes it as [tracing.Groups]. It runs only while the
// coordinator is active, so each group is reported by one sidecar. It requests the log offsets of all partitions at
// once with the sidecar's own client, and keeps the previous values if that fails. No client request waits for it.
type Poller struct {
	config   Config
	loop     Loop
	upstream api.Requester
	results  *Results
	logger   *slog.Logger
	metrics  *tracing.Metrics

	// The remaining fields belong to Run. Those up to polledAt are reset on each activation.
	topics         map[string]struct{}       // topics in which groups have committed offsets
	logs           map[string][]partitionLog // by topic and partition
	commits        map[groupPartition]commitWindow
	progress       progressByGroup
	activity       map[string]*activity // by group
	tails          []*tail              // unfinished searches
	activeSince    time.Time
	upstreamGroups []string     // groups owned by the upstream cluster
	polledAt       time.Time    // time of the last successful poll
	failureLogged  bool         // a polling failure has been logged
	loggedOverflow overflow     // the cardinality state that was last logged
	lastGroupCount int          // groups exported by the last scan
	failures       pollFailures // topics whose log offsets could not be fetched
}

// partitionLog is what the poller knows about one partition's log.
type partitionLog struct {
	start, end int64 // -1 if unknown
	endAt      int64 // when end was fetched, in Unix milliseconds
	ends       endHistory
}

// NewPoller returns a Poller that publishes to results and metrics.
func NewPoller(config Config, loop Loop, upstream api.Requester, results *Results, logger *slog.Logger,
	metrics *tracing.Metrics) *Poller {
	return &Poller{config: config, loop: loop, upstream: upstream, results: results, logger: logger, metrics: metrics,
		activity: map[string]*activity{}}
}

// Run polls whenever the coordinator is active, until ctx is done.
func (l *Poller) Run(ctx context.Context) {
	if l.config.Every <= 0 {
		return
	}
	for {
		active, changed := l.loop.Active()
		var retry <-chan time.Time
		if active {
			if cause := panics.Catch(func() { l.runWhileActive(ctx, changed) }); cause != nil {
				l.logger.Error("internal error; restarting the lag poller", "in", panicDelay, "err", cause)
				retry = time.After(panicDelay)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-retry:
		case <-changed:
		}
	}
}

// runWhileActive updates the group metrics periodically until the activation ends.
func (l *Poller) runWhileActive(ctx context.Context, changed <-chan struct{}) {
	metrics := l.metrics
	l.logs, l.activeSince, l.polledAt = map[string][]partitionLog{}, time.Now(), time.Time{}
	defer func() {
		l.topics, l.logs, l.commits, l.progress, l.tails, l.upstreamGroups = nil, nil, nil, nil, nil, nil
		l.activity = map[string]*activity{}
		l.results.progress.Store(nil)
		l.results.stalls.Store(nil)
		l.results.missingTopics.Store(nil)
		metrics.PublishGroups(nil)
		for _, s := range []tracing.Series{tracing.GroupCount, tracing.GroupsHidden, tracing.GroupPartitionsHidden,
			tracing.LogOffsetsAge} {
			metrics.Set(s, 0)
		}
	}()
	next := time.NewTimer(min(firstScanDelay, l.config.Every))
	defer next.Stop()
	var added <-chan struct{} // set instead of the timer while there are no groups
	for {
		select {
		case <-ctx.Done():
			return
		case <-changed:
			return
		case <-added:
			added = nil
			next.Reset(min(firstScanDelay, l.config.Every))
			continue
		case <-next.C:
		}
		began := time.Now()
		err := l.pollLogOffsets(ctx)
		l.results.missingTopics.Store(l.failures.missingTopics())
		l.logFailures(err)
		remote := l.pollUpstreamGroups(ctx)
		scanStart, wait := time.Now(), l.config.Every
		if r := l.newScan(scanStart); r.scanGroups(ctx) {
			for i := range remote {
				r.addMetrics(&remote[i])
			}
			metrics.PublishGroups(r.finish(began))
			l.lastGroupCount = len(r.groups.Groups)
			if wait = max(wait-time.Since(began), scanPauseFactor*time.Since(scanStart)); r.hasNewTopics() {
				wait = newTopicDelay // poll the new topics right away
			}
			l.topics, l.commits, l.progress = r.topics, r.commits, r.progress
			l.tails, l.upstreamGroups = r.tails, r.upstreamGroups
			l.results.progress.Store(new(r.progress))
			l.results.stalls.Store(new(r.stalls))
			if r.groupCount+len(remote)+len(l.logs) == 0 {
				added = l.loop.GroupAdded()
			}
		}
		if added == nil {
			next.Reset(wait)
		}
	}
}

// scanGroups visits all groups. It reports false if the state was replaced before it finished.
func (r *scan) scanGroups(ctx context.Context) bool {
	var groups []group.Overview
	return r.loop.EachGroup(ctx, func(s *group.State, id string) {
		if o, ok := s.Overview(id, r.loop.Topics()); ok && !r.loop.IsUpstream(id) {
			o.Unprotected = r.loop.IsUnprotected(id)
			groups = append(groups, o)
		} else if len(r.upstreamGroups) <= maxUpstreamGroups && r.loop.CommitsUpstream(id) {
			r.upstreamGroups = append(r.upstreamGroups, id)
		}
	}, func() {
		for i := range groups {
			r.add(&groups[i])
		}
		groups = groups[:0]
	})
}

// pollLogOffsets fetches the start and end offsets of all topics in which groups have committed offsets.
func (l *Poller) pollLogOffsets(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	l.failures.beganInOutage = l.isUnreachable()
	named := l.topics
	for name := range l.logs {
		if _, used := named[name]; !used {
			delete(l.logs, name)
		}
	}
	if len(named) == 0 {
		l.polledAt = time.Now()
		return nil
	}
	newTopics, missing, err := l.syncTopics(ctx, named)
	if err != nil {
		return err
	}
	if len(newTopics) > 0 {
		err = l.backfill(ctx, newTopics)
	}
	all := make([]string, 0, len(l.logs))
	for name := range l.logs {
		all = append(all, name)
	}
	now := time.Now()
	err = cmp.Or(err, l.listOffsets(ctx, all, latest, func(p *partitionLog, listed listedOffset) {
		p.end, p.endAt = listed.Offset, now.UnixMilli()
		p.ends.add(now, listed.Offset)
	}))
	err = cmp.Or(err, l.listOffsets(ctx, all, earliest, func(p *partitionLog, listed listedOffset) {
		p.start = listed.Offset
		p.ends.trimBefore(listed.Offset)
	}))
	if err == nil {
		l.polledAt = now
	}
	ctx, cancel = context.WithTimeout(ctx, listOffsetsTimeout)
	defer cancel()
	l.pollTails(ctx, now)
	return cmp.Or(err, missing)
}

// oldestEndOffset returns when the oldest known end offset was fetched. If none is known, it returns the time of the
// last successful poll, which may be zero.
func (l *Poller) oldestEndOffset() time.Time {
	oldest := int64(math.MaxInt64)
	for _, logs := range l.logs {
		for i := range logs {
			if logs[i].endAt > 0 {
				oldest = min(oldest, logs[i].endAt)
			}
		}
	}
	if oldest == math.MaxInt64 {
		return l.polledAt
	}
	return time.UnixMilli(oldest)
}

// backfill seeds the end offset history of newly seen logs, using ListOffsets by timestamp.
func (l *Poller) backfill(ctx context.Context, newTopics []string) error {
	err := l.listOffsets(ctx, newTopics, latest, func(p *partitionLog, listed listedOffset) {
		p.end, p.endAt = listed.Offset, time.Now().UnixMilli()
	})
	now := time.Now()
	for _, ago := range backfillAges {
		since := now.Add(-ago)
		err = cmp.Or(err, l.listOffsets(ctx, newTopics, since.UnixMilli(), func(p *partitionLog, listed listedOffset) {
			if listed.Offset >= 0 {
				p.ends.add(time.UnixMilli(min(listed.Timestamp, now.UnixMilli())), listed.Offset)
			} else if p.end >= 0 { // no record was written since
				p.ends.add(since, p.end)
			}
		}))
	}
	return err
}

// syncTopics sizes l.logs to the partition counts of the named topics and returns the newly seen ones. missing is
// non-nil if a topic does not exist or is hidden by ACLs.
func (l *Poller) syncTopics(ctx context.Context, named map[string]struct{}) (newTopics []string, missing, err error) {
	var unknown []string
	for name := range named {
		if _, _, known := l.loop.Topics().Topic(name); !known {
			unknown = append(unknown, name)
		}
	}
	var failed error
	if len(unknown) > 0 {
		failed = l.loop.RefreshTopics(ctx, unknown)
	}
	for name := range named {
		_, partitions, known := l.loop.Topics().Topic(name)
		logs := l.logs[name]
		if !known {
			delete(l.logs, name)
			missing = l.failures.add(name, cmp.Or(failed, errNoTopic))
			continue
		}
		for len(logs) < int(partitions) {
			logs = append(logs, partitionLog{start: -1, end: -1})
		}
		l.logs[name] = logs[:partitions]
		if slices.ContainsFunc(logs, func(p partitionLog) bool { return p.ends == nil }) {
			newTopics = append(newTopics, name)
		}
	}
	return newTopics, missing, nil
}

type listedOffset = *kmsg.ListOffsetsResponseTopicPartition

// listOffsets requests the offset at timestamp for every partition of the topics, and calls apply for each result.
func (l *Poller) listOffsets(ctx context.Context, topics []string, timestamp int64,
	apply func(*partitionLog, listedOffset)) error {
	if len(topics) == 0 {
		return nil
	}
	req := kmsg.NewPtrListOffsetsRequest()
	req.ReplicaID = -1
	for _, name := range topics {
		t := kmsg.NewListOffsetsRequestTopic()
		t.Topic = name
		for partition := range l.logs[name] {
			p := kmsg.NewListOffsetsRequestTopicPartition()
			p.Partition, p.Timestamp = int32(partition), timestamp
			t.Partitions = append(t.Partitions, p)
		}
		req.Topics = append(req.Topics, t)
	}
	ctx, cancel := context.WithTimeout(ctx, listOffsetsTimeout)
	defer cancel()
	response, err := l.upstream.Request(ctx, req) // an error may come with a partial response
	listed, _ := response.(*kmsg.ListOffsetsResponse)
	if err = l.failures.checkResponse(req, listed, err); listed == nil {
		return err
	}
	for i := range listed.Topics {
		t := &listed.Topics[i]
		logs := l.logs[t.Topic]
		for j := range t.Partitions {
			p := &t.Partitions[j]
			if p.ErrorCode == 0 && p.Partition >= 0 && int(p.Partition) < len(logs) {
				apply(&logs[p.Partition], p)
			}
		}
	}
	return err
}
