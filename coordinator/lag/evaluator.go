package lag

import (
	"math"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag/diagnosis"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
)

// evaluator computes the lag and status of one group at a time. It observes the partitions in sorted order, and then
// has them judged.
type evaluator struct {
	*scan
	group         *group.Overview
	previous      []partitionProgress // from the last scan, not yet visited
	seeking       map[TopicPartition]bool
	owners        map[string][]int32 // by topic and partition, the 1-based index of the assigned member, or 0
	ownersUnknown bool               // the group is rebalancing, or its members are not consumers
	departures    []departure
	hasLostOwner  bool // since the last scan, at an offset that is stuck

	// hasUnobservedPause is set if a paused partition gets no verdict, because its log is unknown.
	hasUnobservedPause bool

	partitions []partitionProgress
	samples    []sample // one for each of the partitions
	members    members
	situation  diagnosis.Situation // a local variable would be allocated for each partition
}

// sample is what is known about a partition only during one scan.
type sample struct {
	seen    diagnosis.Observation
	reading diagnosis.Reading
	log     *partitionLog
}

// evaluate returns the metrics of a group, and saves its facts for the next scan.
func (e *evaluator) evaluate(overview *group.Overview) health.Group {
	e.reset(overview)
	metrics := health.Group{
		Name:         overview.ID,
		Type:         overview.Type,
		State:        overview.State,
		ProtocolType: overview.ProtocolType,
		Protocol:     overview.Protocol,
		Members:      len(overview.Members),
		Commits:      overview.Commits,
		Node:         -1,
		Unprotected:  overview.Unprotected,
	}
	if overview.Limit != nil {
		metrics.RateLimit = overview.Limit.Rate
	}
	if e.config.Node != nil {
		metrics.Node = e.config.Node(overview.ID)
	}

	e.findOwners(&metrics)
	e.findTopics(&metrics)
	offsets := overview.Offsets
	for i := range metrics.Topics {
		topic := &metrics.Topics[i]
		for topic.Committed < len(offsets) && offsets[topic.Committed].Topic == topic.Name {
			topic.Committed++
		}
		e.observeTopic(topic, offsets[:topic.Committed])
		offsets = offsets[topic.Committed:]
	}

	activity := e.recordActivity(&metrics)
	metrics.Progress = e.judge(&metrics, activity.pace())

	tracked := e.track(overview.ID, withoutBlank(e.partitions))
	e.trackStalls(tracked)
	metrics.ProgressSince = e.statusSince(metrics.Progress, tracked)
	if activity != nil {
		metrics.Activity = e.summarize(activity, &metrics, tracked)
	} else if len(overview.Offsets) == 0 {
		metrics.Activity = summarizeFailedStarts(tracked, e.timing.Now)
	}
	e.setStatus(&metrics)
	return metrics
}

// setStatus decides the status that the group shows. A report takes the same steps, with what it knows since.
func (e *evaluator) setStatus(metrics *health.Group) {
	lag, isKnown := metrics.Lag()
	isCrashing := metrics.Activity.IsCrashing()
	metrics.Progress = diagnosis.ReviseGroup(metrics.Progress, diagnosis.GroupNews{
		Pause:      diagnosis.MayBePaused,
		IsCaughtUp: isKnown && lag == 0,
		Members:    diagnosis.MembersOf(metrics.State, metrics.ProtocolType, isCrashing),
	})
	metrics.Status = health.StatusWith(metrics.Progress, health.Conditions{
		Unmirrored: e.group.IsUnmirrored, Refused: e.group.IsRefused, Crashing: isCrashing,
	})
}

func (e *evaluator) reset(overview *group.Overview) {
	hasKnownAssignment := overview.ProtocolType == "consumer" && overview.State == "Stable"
	e.group = overview
	e.previous = e.progress[overview.ID]
	e.seeking = Seeking(overview.Seeks)
	e.ownersUnknown = len(overview.Members) > 0 && !hasKnownAssignment
	e.departures = departuresSince(overview, e.scannedAt)
	e.hasLostOwner = false
	e.hasUnobservedPause = false

	e.partitions = e.partitions[:0]
	e.samples = e.samples[:0]
	clear(e.owners)
	clear(e.members)
}

// findTopics adds the topics that are not assigned: those with offsets, and those that former members never committed.
func (e *evaluator) findTopics(metrics *health.Group) {
	offsets := e.group.Offsets
	for i := range offsets {
		if i == 0 || offsets[i].Topic != offsets[i-1].Topic {
			metrics.Topic(offsets[i].Topic)
		}
	}

	if len(e.owners) > 0 {
		return
	}
	for i := range e.previous {
		if !e.previous[i].hasOffset() {
			metrics.Topic(e.previous[i].topic)
		}
	}
}

// observeTopic computes the group's lag in one topic from its committed offsets. Partitions without an offset are
// included once the upstream has reported them.
func (e *evaluator) observeTopic(topic *health.GroupTopic, offsets []group.OverviewOffset) {
	e.next.topics[topic.Name] = struct{}{}
	logs := e.logs[topic.Name]
	owners := e.owners[topic.Name]
	if topic.Committed > 0 && e.partitionSeries <= e.config.MaxPartitions {
		topic.Partitions = make([]health.GroupPartition, 0, max(len(offsets), len(logs)))
	}

	// Beyond the limit on series, ignored partitions are only counted, so that a few offsets in a large topic are cheap.
	isSparse := topic.Committed > 0 && e.ignoresUncommitted(topic)
	addUncommitted := func(from, to int) {
		for index := from; index < to; index++ {
			if isSparse && e.partitionSeries >= e.config.MaxPartitions {
				e.partitionSeries += to - index
				return
			}
			e.addPartition(topic, group.OverviewOffset{Partition: int32(index), Offset: -1}, logs, owners)
		}
	}

	next := 0
	for _, offset := range offsets {
		addUncommitted(next, min(int(offset.Partition), len(logs)))
		e.addPartition(topic, offset, logs, owners)
		topic.Offset += offset.Offset
		next = max(0, int(offset.Partition)+1)
	}
	addUncommitted(next, len(logs))
}

// ignoresUncommitted reports whether all partitions of a topic that have no offset are ignored.
func (e *evaluator) ignoresUncommitted(topic *health.GroupTopic) bool {
	if topic.Assigned > 0 || e.ownersUnknown || len(e.group.Pauses) > 0 {
		return false
	}
	return !slices.ContainsFunc(e.previous, func(p partitionProgress) bool { return !p.hasOffset() })
}

// addPartition adds one partition to the metrics of its topic.
func (e *evaluator) addPartition(topic *health.GroupTopic, offset group.OverviewOffset, logs []partitionLog,
	owners []int32) {
	index := offset.Partition
	exists := index >= 0 && int(index) < len(logs)
	series := health.GroupPartition{Partition: index, Owner: -1, Offset: offset.Offset, Lag: -1, Seconds: math.NaN()}
	if exists && owners != nil {
		series.Owner = owners[index] - 1
	}

	if exists && logs[index].end >= 0 {
		e.observe(topic, &series, diagnosis.Time(offset.Committed), &logs[index])
	} else if e.group.Pauses.Has(group.Partition{Topic: topic.Name, Index: index}) {
		e.hasUnobservedPause = true
	}

	if series.Lag >= 0 {
		topic.LagKnown = true
		topic.Lag += series.Lag
		topic.LagMax = max(topic.LagMax, series.Lag)
		topic.SecondsMax = max(topic.SecondsMax, series.Seconds)
		topic.Verdict = max(topic.Verdict, min(series.Verdict, health.VerdictFailing))
	}

	// A topic without any offset gets no per-partition series.
	if topic.Committed == 0 {
		return
	}
	e.partitionSeries++
	if e.partitionSeries <= e.config.MaxPartitions {
		topic.Partitions = append(topic.Partitions, series)
	}
}

// observe updates the facts of a partition whose log offsets are known, and fills in its lag.
func (e *evaluator) observe(topic *health.GroupTopic, series *health.GroupPartition, committedAt diagnosis.Time,
	log *partitionLog) {
	name := TopicPartition{topic.Name, series.Partition}
	previous := e.takePrevious(name)
	isPaused := e.group.Pauses.Has(group.Partition{Topic: name.Topic, Index: name.Partition})
	if series.Offset == group.StartOfLog && log.start >= 0 {
		series.Offset = log.start
	}
	if series.Offset < 0 && !isPaused && e.isIgnored(topic, previous) {
		return
	}
	if quirks.IsChangelog(e.group.Protocol, e.group.ID, topic.Name) {
		return
	}

	if previous == nil {
		previous = &partitionProgress{topic: name.Topic, partition: name.Partition}
	}
	e.partitions = append(e.partitions, *previous)
	e.samples = append(e.samples, sample{log: log})
	progress := &e.partitions[len(e.partitions)-1]
	sample := &e.samples[len(e.samples)-1]

	sample.seen = diagnosis.Observation{
		Scan:         &e.timing,
		Offset:       series.Offset,
		CommittedAt:  committedAt,
		Paused:       isPaused,
		Seeking:      e.seeking[name],
		Limited:      e.group.Limit != nil,
		OwnerUnknown: e.ownersUnknown,
		Start:        log.start,
		End:          log.end,
		Log:          &log.ends,
		Search:       progress.search,
	}
	e.observeOwner(&sample.seen, series.Owner)
	e.observeLosses(&sample.seen, previous)

	sample.reading = progress.Remember(&sample.seen)
	progress.search = sample.reading.Search
	if progress.hasOffset() && progress.Trouble.OwnersLost > previous.Trouble.OwnersLost {
		e.hasLostOwner = true
	}

	if series.Offset < 0 {
		return
	}
	series.Lag = sample.reading.Lag
	series.Seconds = float64(sample.reading.Age.Milliseconds()) / 1000
	if e.config.BurrowStatus {
		series.Verdict = e.burrowVerdict(progress, sample)
	}
}

// takePrevious returns what the last scan kept about a partition, or nil. It drops the partitions up to that one.
func (e *evaluator) takePrevious(name TopicPartition) *partitionProgress {
	for len(e.previous) > 0 {
		first := &e.previous[0]
		order := first.name().compare(name)
		if order > 0 {
			break
		}

		e.previous = e.previous[1:]
		if order == 0 {
			return first
		}
	}
	return nil
}

// isIgnored reports whether a partition without an offset says nothing about the group. previous may be nil.
func (e *evaluator) isIgnored(topic *health.GroupTopic, previous *partitionProgress) bool {
	// A group that commits may track some topics itself, as Faust does its changelogs.
	if topic.Committed == 0 && len(e.group.Offsets) > 0 {
		return true
	}

	// A consumer with manual assignment may skip a partition on purpose.
	mayBeAssigned := topic.Assigned > 0 || e.ownersUnknown
	wasLeftUncommitted := len(e.group.Members) == 0 && previous != nil && !previous.hasOffset()
	return !mayBeAssigned && !wasLeftUncommitted
}

// judge decides the status of each partition, and returns that of the group.
func (e *evaluator) judge(metrics *health.Group, pace diagnosis.Direction) health.Status {
	e.members.add(e.partitions)

	var worst diagnosis.Worst
	for i := range e.partitions {
		progress, sample := &e.partitions[i], &e.samples[i]
		e.situation = progress.Measure(&sample.seen, &sample.reading, e.members[progress.Owner.ID], pace)
		verdict := diagnosis.Judge(&e.situation)
		progress.RememberVerdict(&sample.seen, &e.situation, verdict)

		if verdict.Status != progress.verdict.Status {
			progress.statusSince = progress.StartOf(verdict.Status, e.timing.Now)
		}
		progress.verdict = verdict

		worst.Add(verdict.Status, progress.hasOffset() || len(e.group.Offsets) == 0)
	}

	// A pause also counts where no partition could be observed.
	if len(e.group.Pauses) > 0 {
		var topics []string
		for i := range metrics.Topics {
			topics = append(topics, metrics.Topics[i].Name)
		}
		if e.hasUnobservedPause || PausesUnknownTopic(e.group.Pauses, topics) {
			worst.Add(health.StatusPaused, false)
		}
	}
	return worst.Status()
}

// withoutBlank removes the blank partitions, in place.
func withoutBlank(all []partitionProgress) []partitionProgress {
	return slices.DeleteFunc(all, func(p partitionProgress) bool { return p.isBlank() })
}

// statusSince returns when the group's status began, or the zero time unless it is worse than moving.
func (e *evaluator) statusSince(status health.Status, partitions []partitionProgress) time.Time {
	if status <= health.StatusMoving {
		return time.Time{}
	}
	if status == health.StatusPaused {
		return e.group.Pauses.Since()
	}

	var earliest diagnosis.Time
	for i := range partitions {
		p := &partitions[i]
		isEarlier := earliest == 0 || p.statusSince < earliest
		if p.verdict.Status == status && isEarlier {
			earliest = p.statusSince
		}
	}
	return earliest.AsTime()
}
