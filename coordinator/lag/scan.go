package lag

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag/diagnosis"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// scan is one pass over all groups that computes their lag and status. It makes no requests.
type scan struct {
	*Scanner
	next      findings // replaces the scanner's when the scan is published
	now       time.Time
	timing    diagnosis.Scan
	stored    map[string]health.Uncommitted // by topic, for a group without offsets
	evaluator evaluator                     // reused for each group

	groups            *health.Groups
	localGroups       int
	omittedGroups     int // from the metrics
	trackedPartitions int // in next.progress
	partitionSeries   int // partitions that would get a series
	topicSeries       int // group and topic pairs that would get a series
}

func (s *Scanner) newScan(now time.Time) *scan {
	started := &scan{
		Scanner: s,
		next: findings{
			scannedAt:    diagnosis.TimeOf(now),
			topics:       map[string]struct{}{},
			progress:     make(progressByGroup, len(s.progress)),
			stalls:       stallsByGroup{},
			commits:      map[groupPartition]commitWindow{},
			failingSince: map[string]time.Time{},
		},
		now:    now,
		timing: diagnosis.Scan{Thresholds: s.config.thresholds(), Now: diagnosis.TimeOf(now), Interval: s.config.Every},
		stored: map[string]health.Uncommitted{},

		// Growing by append would allocate twice as much.
		groups: &health.Groups{Groups: make([]health.Group, 0, s.exported+s.exported/16)},
	}
	started.evaluator = evaluator{scan: started, owners: map[string][]int32{}, members: members{}}

	for _, topic := range slices.Sorted(maps.Keys(s.logs)) {
		started.addLogs(topic)
	}
	return started
}

// addLogs computes the metrics of a topic.
func (s *scan) addLogs(topic string) {
	logs := s.logs[topic]
	partitions := make([]health.PartitionLog, len(logs))
	var stored health.Uncommitted
	for i, log := range logs {
		partitions[i] = health.PartitionLog{Start: log.start, End: log.end}
		stored.Add(1, Unread(-1, log.start, log.end))
	}

	s.stored[topic] = stored
	s.partitionSeries += len(logs)
	s.groups.Logs = append(s.groups.Logs, health.TopicLog{Name: topic, Count: len(logs), Partitions: partitions})
}

// add computes the metrics of a group.
func (s *scan) add(overview *group.Overview) {
	overview.Decode()
	if !overview.IsUpstream {
		s.localGroups++
	}
	if isAbandoned(overview, s.now) {
		s.omittedGroups++
		return
	}

	metrics := s.evaluator.evaluate(overview)
	s.topicSeries += max(1, len(metrics.Topics))
	s.groups.Groups = append(s.groups.Groups, metrics)
	if s.topicSeries > s.maxTopicSeries() && len(s.groups.Groups) >= 2*MaxReportedGroups {
		s.truncate()
	}
}

// keep carries over the facts of a group that could not be fetched. One that keeps failing may have been deleted, and
// is forgotten.
func (s *scan) keep(id string) {
	since := cmp.Or(s.failingSince[id], s.now)
	s.next.failingSince[id] = since

	_, wasAdded := s.next.progress[id]
	if wasAdded || s.now.Sub(since) >= s.timing.Window {
		return
	}

	partitions := slices.Clone(s.progress[id])
	for i := range partitions {
		partitions[i].RememberGap(s.timing.Now)
		s.next.topics[partitions[i].topic] = struct{}{}
	}
	s.track(id, partitions)
	s.next.stalls[id] = s.stalls[id]
	if activity := s.activity[id]; activity != nil {
		activity.scannedAt = s.now
	}
}

// track saves a copy of a group's partitions for the next scan, as far as there is capacity, and returns it.
func (s *scan) track(id string, partitions []partitionProgress) []partitionProgress {
	count := min(len(partitions), maxTrackedPartitions-s.trackedPartitions)
	if count == 0 {
		return nil
	}

	tracked := slices.Clone(partitions[:count])
	s.next.progress[id] = tracked
	s.trackedPartitions += count
	for i := range tracked {
		if p := &tracked[i]; p.search != nil && !p.search.Found {
			s.next.tails = append(s.next.tails, tail{p.name(), p.search})
		}
	}
	return tracked
}

// hasNewTopics reports whether the scan found topics whose log offsets have not been polled yet.
func (s *scan) hasNewTopics() bool {
	for name := range s.next.topics {
		if _, known := s.topics[name]; !known {
			return true
		}
	}
	return false
}

// publish ends the scan: it updates the scanner, and replaces the snapshot. began is when the round started.
func (s *scan) publish(began time.Time) *health.Groups {
	s.pruneActivity()
	s.limitCardinality()

	// A group that was recreated during the scan appears twice.
	slices.SortFunc(s.groups.Groups, compareNames)
	s.groups.Groups = slices.CompactFunc(s.groups.Groups, func(a, b health.Group) bool { return a.Name == b.Name })
	s.groups.Took = time.Since(began)

	s.next.exported = len(s.groups.Groups)
	s.findings = s.next
	s.results.latest.Store(&Snapshot{
		Groups: s.groups, MissingTopics: s.missingTopics, progress: s.progress, stalls: s.stalls,
	})

	s.metrics.Set(tracing.GroupCount, int64(s.localGroups))
	s.metrics.Set(tracing.GroupsHidden, int64(s.omittedGroups))
	if fetched := s.oldestEndOffset(); !fetched.IsZero() {
		s.metrics.Set(tracing.LogOffsetsAge, int64(s.now.Sub(fetched)/time.Second))
	}
	return s.groups
}
