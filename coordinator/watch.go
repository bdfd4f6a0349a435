package coordinator

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

const (
	maxWatched = 100_000 // remembered partitions, each in some 120 bytes; further ones are judged as if they had been well before
	nearEnd    = 100     // the last offsets of a log may all be transaction markers
	maxTails   = 1000    // partitions to ask about at a time
)

// courses are what is remembered of the groups' partitions, in the order of their topics and numbers. Partitions that are well,
// usually all, are left out. After a look nobody changes them.
type courses map[string][]course

// watch judges the partitions of one group, in their order.
type watch struct {
	*round
	id     string
	known  []course           // from the last look, those still to come
	kept   []course           // for the next
	owners map[string][]int32 // by topic and partition, from 1 on
	unsure bool               // the owners of partitions are not known
	empty  bool               // there are no members
}

func (r *round) watch(o *group.Overview, owners map[string][]int32) *watch {
	known := r.Lag.courses[o.ID]
	return &watch{round: r, id: o.ID, known: known, kept: make([]course, 0, len(known)), owners: owners, empty: len(o.Members) == 0,
		unsure: len(o.Members) > 0 && (o.ProtocolType != "consumer" || o.State != "Stable")}
}

// window is how long a group may stand still before it counts as stalled.
func (l *Lag) window() time.Duration { return max(leastWindow, maxCommits*l.config.Every) }

// judgesOnlyCommitted says that judge has nothing to say of the topic's partitions without an offset.
func (w *watch) judgesOnlyCommitted(t *tracing.GroupTopic) bool {
	return t.Assigned == 0 && !w.unsure && !slices.ContainsFunc(w.known, func(c course) bool { return c.offset < 0 })
}

// judge gives the group's progress in a partition whose log is known.
func (w *watch) judge(t *tracing.GroupTopic, p *tracing.GroupPartition, committed int64, log *partitionLog) tracing.Status {
	for len(w.known) > 0 && w.known[0].compare(t.Name, p.Partition) < 0 {
		w.known = w.known[1:]
	}
	known := len(w.known) > 0 && w.known[0].compare(t.Name, p.Partition) == 0
	if p.Offset < 0 && t.Assigned == 0 && !w.unsure && !(w.empty && known && w.known[0].offset < 0) {
		return tracing.StatusUnknown // a consumer that chooses its partitions itself may have left it out
	}
	s := sight{now: w.now.UnixMilli(), offset: p.Offset, committed: committed, end: log.end, owned: p.Owner >= 0, uncertain: w.unsure}
	if s.waiting, s.waited = p.Lag, int64(p.Seconds*1000); p.Offset < 0 {
		s.waiting, s.waited = log.lag(log.start), log.ends.behind(log.start, w.now).Milliseconds()
	}
	window := w.window()
	c, seen := course{}, true
	if known {
		c = w.known[0]
	} else if seen = log.looks > 1 && p.Offset >= 0; seen {
		c = s.wasWell(window)
	}
	if seen && c.offset == p.Offset && p.Lag > 0 && p.Lag <= nearEnd && log.tail.end != log.end && log.ends.rests() {
		w.askTail(t.Name, p.Partition, p.Offset)
	}
	c = c.after(s, window)
	if c.nothingUntil = 0; p.Lag == 0 && log.end > p.Offset {
		c.nothingUntil = log.end
	}
	if (c.nothingUntil > 0 || !c.isWell(s, window)) && w.watched < maxWatched {
		c.topic, c.partition = t.Name, p.Partition
		w.kept = append(w.kept, c)
		w.watched++
	}
	return c.status
}

// askTail plans to ask the upstream whether there is anything left to read from an offset on. The first one is used for all
// groups.
func (r *round) askTail(topic string, partition int32, offset int64) {
	of := r.tails[topic]
	if of == nil {
		of = map[int32]int64{}
		r.tails[topic] = of
	}
	if before, there := of[partition]; !there && r.asks < maxTails {
		r.asks++
		of[partition] = offset
	} else if there {
		of[partition] = min(before, offset)
	}
}

// result gives the status of the whole group, and keeps the courses for the next look.
func (w *watch) result(g *tracing.Group) (worst tracing.Status, since time.Time) {
	if len(w.kept) > 0 {
		w.courses[w.id] = w.kept
	}
	for i := range g.Topics {
		worst = max(worst, g.Topics[i].Status)
	}
	if worst <= tracing.StatusMoving {
		return worst, since
	}
	least := int64(math.MaxInt64)
	for i := range w.kept {
		if w.kept[i].status == worst {
			least = min(least, w.kept[i].since)
		}
	}
	if least < math.MaxInt64 { // else there is too much to remember
		since = time.UnixMilli(least)
	}
	return worst, since
}

func (c *course) compare(topic string, partition int32) int {
	return cmp.Or(cmp.Compare(c.topic, topic), cmp.Compare(c.partition, partition))
}

// find gives the course of a group's partition.
func find(all []course, topic string, partition int32) *course {
	i, found := slices.BinarySearchFunc(all, topicPartition{topic, partition}, func(c course, p topicPartition) int { return c.compare(p.Topic, p.Partition) })
	if !found {
		return nil
	}
	return &all[i]
}

// addStatus adds each partition's status at the last look. A caller that knows the current ends of the logs corrects it.
func (r *Report) addStatus(all *courses) {
	if all == nil {
		return
	}
	known, committed := (*all)[r.Group], r.Offsets
	for i := range committed {
		o := &committed[i]
		c := find(known, o.Topic, o.Partition)
		if c == nil {
			o.Status = tracing.StatusIdle.String()
			continue
		}
		if o.Offset >= c.offset {
			o.NothingUntil = c.nothingUntil
		}
		if o.Status = tracing.StatusMoving.String(); o.Offset == c.offset {
			c.show(o)
		}
	}
	for i := range known {
		c := &known[i]
		_, there := slices.BinarySearchFunc(committed, c, func(o group.OffsetLook, c *course) int { return -c.compare(o.Topic, o.Partition) })
		if !there && c.offset < 0 && (c.owned || c.status >= tracing.StatusUncommitted) {
			r.Offsets = append(r.Offsets, group.OffsetLook{Topic: c.topic, Partition: c.partition, Offset: -1, NothingUntil: c.from.end})
			c.show(&r.Offsets[len(r.Offsets)-1])
		}
	}
}

func (c *course) show(o *group.OffsetLook) {
	if o.Status = c.status.String(); c.status > tracing.StatusMoving {
		o.StatusSince = time.UnixMilli(c.since)
	}
}
