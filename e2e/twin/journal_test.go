//go:build e2e

package twin

import (
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

// journal is what has happened to one side.
type journal struct {
	episodes   []episode
	reads      []read
	hindrances []hindrance
	pauses     []pause
	rewinds    []rewind
	fatal      []string
	restarted  []string // healthy applications that the liveness probe would have restarted
}

// span is a period of time. It lasts until to is set.
type span struct{ from, to time.Time }

func (s span) overlaps(other span) bool {
	return !s.endsBefore(other.from) && !other.endsBefore(s.from)
}
func (s span) endsBefore(t time.Time) bool { return !s.to.IsZero() && s.to.Before(t) }
func (s span) contains(t time.Time) bool   { return s.overlaps(span{t, t}) }

// episode is the part of a story up to the next step "settle".
type episode struct {
	span
	kind                string   // of the application
	verbs               []string // of its steps
	startedFirstSidecar bool
	lostMajority        bool
	lostAllPods         bool
	migrated            bool
	hadHungMember       bool // for good
	hadBusyMember       bool // for 40 s at a time
}

func (e episode) has(verbs ...string) bool {
	return slices.ContainsFunc(e.verbs, func(verb string) bool { return slices.Contains(verbs, verb) })
}

// read is an application's report that it has got a record.
type read struct {
	rig.Position
	by      *lab.Process
	at      time.Time
	written time.Time
}

// hindrance is a time in which the story keeps an application from polling.
type hindrance struct {
	span
	verb       string // hang, freeze or slow
	app        *lab.Process
	partitions []int // those that the application has had in that time
}

// pause lasts from the start of the command pause to the end of the command resume.
type pause struct {
	span
	partitions []int
	silence    *span // between the two commands; nil if the first one failed
}

// rewind is a promise that every record from an offset on is processed again.
type rewind struct {
	at     time.Time
	offset int64
}

func (j *journal) episode() *episode { return &j.episodes[len(j.episodes)-1] }

func (j *journal) addRead(r read) {
	j.reads = append(j.reads, r)
	for i, h := range j.hindrances {
		if h.app == r.by && h.contains(r.at) && !slices.Contains(h.partitions, r.Partition) {
			j.hindrances[i].partitions = append(h.partitions, r.Partition)
		}
	}
}

// partitionsOf returns the partitions that app was the last to read.
func (j *journal) partitionsOf(app *lab.Process) (held []int) {
	var lastReader [partitions]*lab.Process
	for _, r := range j.reads {
		lastReader[r.Partition] = r.by
	}
	for partition, reader := range lastReader {
		if reader == app {
			held = append(held, partition)
		}
	}
	return held
}

// endHindrances ends an application's lasting hindrances of the given kinds.
func (j *journal) endHindrances(app *lab.Process, at time.Time, verbs ...string) {
	for i, h := range j.hindrances {
		if h.app == app && h.to.IsZero() && slices.Contains(verbs, h.verb) {
			j.hindrances[i].to = at
		}
	}
}

// hindered returns the partitions and applications that had a hindrance of the given kinds.
func (j *journal) hindered(during span, verbs ...string) (held []int, apps []*lab.Process) {
	for _, h := range j.hindrances {
		if h.overlaps(during) && slices.Contains(verbs, h.verb) {
			held = append(held, h.partitions...)
			apps = append(apps, h.app)
		}
	}
	return held, apps
}

// paused returns the partitions that are paused now.
func (j *journal) paused() (all []int) {
	for _, p := range j.pauses {
		if p.to.IsZero() {
			all = append(all, p.partitions...)
		}
	}
	return all
}

// afterPauses returns the part of a partition's wait that follows its last pause.
func (j *journal) afterPauses(wait span, partition int) span {
	for _, p := range j.pauses {
		if p.overlaps(wait) && slices.Contains(p.partitions, partition) {
			wait.from = wait.to
			if p.endsBefore(wait.to) {
				wait.from = p.to
			}
		}
	}
	return wait
}

// episodesOf returns the indexes of the episodes that a wait is part of.
func (j *journal) episodesOf(wait span) (indexes []int) {
	// The last records of an episode are still on their way when the next one starts.
	if start := wait.from.Add(2 * time.Second); start.Before(wait.to) {
		wait.from = start
	}
	for i, e := range j.episodes {
		if e.overlaps(wait) {
			indexes = append(indexes, i)
		}
	}
	return indexes
}
