package coordinator

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Limits and times of the groups' figures.
const (
	figuresAfter = time.Second      // after an activation began: clients come first
	restLooks    = 20               // the pause between two looks at all groups, as a multiple of a look's duration
	askEndsFor   = 15 * time.Second // the upstream's time to report the ends of its logs
	askOnceFor   = 2 * time.Second  // for one request: a hanging broker delays the others' answers by this much
	idleAfter    = 10 * time.Minute // a group with a random name is left out after this time without members and commits
)

// formerly are the times before now for which the upstream is asked about the end of a log that is new to us: records
// from before this sidecar became active have an age, too.
var formerly = []time.Duration{6 * time.Hour, time.Hour, 10 * time.Minute, time.Minute}

// randomName is a UUID, as programs use it in the name of a group for a single use.
var randomName = regexp.MustCompile(`[0-9a-fA-F]{8}-([0-9a-fA-F]{4}-){3}[0-9a-fA-F]{12}`)

// LagConfig of a Lag.
type LagConfig struct {
	Every         time.Duration // between two looks at all groups; 0: no looks
	MaxPartitions int           // with more partitions than this, only sums are shown
	Verdicts      bool          // also report Burrow's status of each partition
	// Node gives the broker that clients see as a group's coordinator.
	Node func(group string) int32
	// Tails finds the last readable offsets in a topic's partitions, as upstream.Client does; nil: they are not known.
	Tails func(ctx context.Context, topic string, from map[int32]int64, yield func(partition int32, after, end int64)) error
}

// Lag finds out how far the groups are behind the logs that they read, and shows it as [tracing.Groups]. It works while the
// coordinator is active, so that each group is shown by one sidecar. It asks the upstream with our own client, for all
// partitions at once, and keeps the last answer while there is no new one. Nobody waits for any of it.
type Lag struct {
	config      LagConfig
	coordinator *Coordinator
	upstream    Upstream

	// Run's own; the first four are of one activation.
	topics  map[string]struct{}       // topics in which groups have committed offsets
	logs    map[string][]partitionLog // by topic and partition
	commits map[groupPartition]commits
	courses courses
	tails   map[string]map[int32]int64 // offsets of groups shortly before the end of a log
	remote  []string                   // groups that are at home at the upstream
	asked   time.Time                  // the time of the upstream's last answer
	trouble bool                       // the log was told that there is no answer
	crowded crowd                      // what is too much to show, as last logged
	shown   int                        // groups at the last look
	silent  silence                    // the topics whose logs the upstream does not report
}

// partitionLog is our data on one partition's log.
type partitionLog struct {
	start, end int64 // -1: not known
	looks      int   // the number of looks at which the end was known
	ends       logEnds
	tail       struct{ after, end int64 } // when the log ended at end, no record followed after
}

// lag is the number of records from an offset on.
func (p *partitionLog) lag(offset int64) int64 {
	if from := max(offset, p.start); from >= p.end || p.tail.end == p.end && from >= p.tail.after {
		return 0
	}
	return p.end - max(0, offset)
}

// NewLag connects a coordinator with the upstream whose logs its groups read.
func NewLag(c *Coordinator, config LagConfig, upstream Upstream) *Lag {
	return &Lag{config: config, coordinator: c, upstream: upstream}
}

// Run works until ctx is done.
func (l *Lag) Run(ctx context.Context) {
	if l.config.Every <= 0 {
		return
	}
	for {
		status := l.coordinator.Status()
		if status.Active {
			l.follow(ctx, status)
		}
		select {
		case <-ctx.Done():
			return
		case <-status.Changed:
		}
	}
}

// follow updates the figures of all groups from time to time, for one activation.
func (l *Lag) follow(ctx context.Context, status Status) {
	metrics := l.coordinator.metrics
	l.topics, l.logs, l.commits, l.courses, l.tails, l.remote, l.asked = nil, map[string][]partitionLog{}, nil, nil, nil, nil, time.Time{}
	defer func() {
		l.topics, l.logs, l.commits, l.courses, l.tails, l.remote = nil, nil, nil, nil, nil, nil
		l.coordinator.courses.Store(nil)
		l.coordinator.missing.Store(nil)
		metrics.ShowGroups(nil)
		for _, s := range []tracing.Series{tracing.GroupCount, tracing.GroupsHidden, tracing.GroupPartitionsHidden, tracing.LogOffsetsAge} {
			metrics.Set(s, 0)
		}
	}()
	next := time.NewTimer(min(figuresAfter, l.config.Every))
	defer next.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-status.Changed:
			return
		case <-next.C:
		}
		began := time.Now()
		err := l.askEnds(ctx)
		l.coordinator.missing.Store(l.silent.missing())
		l.report(err)
		remote := l.lookAtRemote(ctx)
		asked, wait := time.Now(), l.config.Every
		if r := l.newRound(asked); r.lookAtAll(ctx) {
			for i := range remote {
				r.show(&remote[i])
			}
			metrics.ShowGroups(r.figures(began))
			l.shown = len(r.all.Groups)
			if wait = max(wait-time.Since(began), restLooks*time.Since(asked)); r.newTopics() {
				wait = turnPause // the ends of their logs are needed as well
			}
			l.topics, l.commits, l.courses, l.tails, l.remote = r.topics, r.commits, r.courses, r.tails, r.remote
			l.coordinator.courses.Store(&r.courses)
		}
		next.Reset(wait)
	}
}

// lookAtAll looks at all groups. It gives up if the state is replaced before the end.
func (r *round) lookAtAll(ctx context.Context) bool {
	var groups []group.Overview
	return r.coordinator.eachGroup(ctx, func(s *group.State, id string) {
		if o, ok := s.Overview(id, r.coordinator.topics); ok {
			groups = append(groups, o)
		} else if c := r.coordinator; len(r.remote) <= maxRemote && c.upstream != nil && c.homeOf(id) == group.Upstream && c.reasonOf(id) != ByShare {
			r.remote = append(r.remote, id)
		}
	}, func() {
		for i := range groups {
			r.add(&groups[i])
		}
		groups = groups[:0]
	})
}

// askEnds asks the upstream for the start and end of all logs in which groups have committed offsets.
func (l *Lag) askEnds(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, askEndsFor)
	defer cancel()
	named := l.topics
	for name := range l.logs {
		if _, used := named[name]; !used {
			delete(l.logs, name)
		}
	}
	if len(named) == 0 {
		l.asked = time.Now()
		return nil
	}
	fresh, missing, err := l.learnTopics(ctx, named)
	if err != nil {
		return err
	}
	if len(fresh) > 0 {
		err = l.lookBack(ctx, fresh)
	}
	all := make([]string, 0, len(l.logs))
	for name := range l.logs {
		all = append(all, name)
	}
	now := time.Now()
	err = cmp.Or(err, l.ask(ctx, all, Latest, func(p *partitionLog, told answered) {
		p.end = told.Offset
		p.looks++
		p.ends.add(now, told.Offset)
	}))
	err = cmp.Or(err, l.ask(ctx, all, Earliest, func(p *partitionLog, told answered) {
		p.start = told.Offset
		p.ends.forget(told.Offset)
	}))
	if err == nil {
		l.asked = now
	}
	l.askTails(ctx)
	return cmp.Or(err, missing)
}

// askTails asks whether groups that stand shortly before the end of a log have records left to read: often only a transaction's
// marker follows. Until that is known, records are assumed.
func (l *Lag) askTails(ctx context.Context) {
	if l.config.Tails == nil {
		return
	}
	for topic, from := range l.tails {
		logs := l.logs[topic]
		found := func(partition int32, after, end int64) {
			if int(partition) < len(logs) {
				logs[partition].tail.after, logs[partition].tail.end = after, end
			}
		}
		if l.config.Tails(ctx, topic, from, found) != nil {
			continue
		}
		for partition := range from {
			if int(partition) < len(logs) && logs[partition].tail.end != logs[partition].end { // there was too much to read, so there are records
				found(partition, logs[partition].end, logs[partition].end)
			}
		}
	}
}

// lookBack gives logs that are new to us a history: the upstream knows the first record after a moment, and its time.
func (l *Lag) lookBack(ctx context.Context, fresh []string) error {
	err := l.ask(ctx, fresh, Latest, func(p *partitionLog, told answered) { p.end = told.Offset })
	now := time.Now()
	for _, ago := range formerly {
		since := now.Add(-ago)
		err = cmp.Or(err, l.ask(ctx, fresh, since.UnixMilli(), func(p *partitionLog, told answered) {
			if told.Offset >= 0 {
				p.ends.add(time.UnixMilli(min(told.Timestamp, now.UnixMilli())), told.Offset)
			} else if p.end >= 0 { // no record was written since
				p.ends.add(since, p.end)
			}
		}))
	}
	return err
}

// learnTopics makes room for the logs of the upstream's topics, and gives the topics that are new to us. Missing is the
// error for topics that do not exist or are hidden from us.
func (l *Lag) learnTopics(ctx context.Context, named map[string]struct{}) (fresh []string, missing, err error) {
	var unknown []string
	for name := range named {
		if _, _, known := l.coordinator.topics.Topic(name); !known {
			unknown = append(unknown, name)
		}
	}
	var unheard error
	if len(unknown) > 0 {
		unheard = refresh(ctx, l.coordinator.topics, unknown, nil)
	}
	for name := range named {
		_, partitions, known := l.coordinator.topics.Topic(name)
		logs := l.logs[name]
		if !known {
			delete(l.logs, name)
			missing = l.silent.note(name, cmp.Or(unheard, errNoTopic))
			continue
		}
		for len(logs) < int(partitions) {
			logs = append(logs, partitionLog{start: -1, end: -1})
		}
		if l.logs[name] = logs[:partitions]; slices.ContainsFunc(logs, func(p partitionLog) bool { return p.ends == nil }) {
			fresh = append(fresh, name)
		}
	}
	return fresh, missing, nil
}

type answered = *kmsg.ListOffsetsResponseTopicPartition

// ask asks for the offsets of all partitions of the topics at a time, and hands over each answer.
func (l *Lag) ask(ctx context.Context, topics []string, timestamp int64, take func(*partitionLog, answered)) error {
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
	ctx, cancel := context.WithTimeout(ctx, askOnceFor)
	defer cancel()
	response, err := l.upstream.Request(ctx, req) // some brokers may have answered, and others not
	listed, _ := response.(*kmsg.ListOffsetsResponse)
	if err = l.silent.heard(req, listed, err); listed == nil {
		return err
	}
	for i := range listed.Topics {
		t := &listed.Topics[i]
		logs := l.logs[t.Topic]
		for j := range t.Partitions {
			p := &t.Partitions[j]
			if p.ErrorCode == 0 && p.Partition >= 0 && int(p.Partition) < len(logs) {
				take(&logs[p.Partition], p)
			}
		}
	}
	return err
}
