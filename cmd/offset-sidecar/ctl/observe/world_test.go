package observe

import (
	"cmp"
	"context"
	"errors"
	"reflect"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsetslog"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/twmb/franz-go/pkg/kadm"
)

const (
	recordInterval = 100 * time.Millisecond
	never          = 1000 * time.Hour
)

var orders = group.Partition{Topic: "orders"}

// world is a source with the group g, which reads one partition. Its story counts from when both were created.
type world struct {
	age         time.Duration // when the command starts
	commitEvery time.Duration // defaults to 5 seconds
	slowdown    int64         // the consumer reads only one in so many records that arrive
	stuckAt     time.Duration // the offset does not move after this
	leavesAt    time.Duration // the member leaves for good
	restarts    time.Duration // once stuck, a new member appears this often, for three seconds
	assigns     bool          // the consumer does not join
	keeps       time.Duration // how much history can be read; defaults to all
	failsAt     time.Duration // groups cannot be read after this
	hasFuture   bool          // the first record has a timestamp in the future
	hidden      bool
	compacted   bool // the last commit before the history has survived
	repeats     bool // the consumer commits even if the offset has not moved
	undecodable bool // the records of the members

	brokersAhead, producersAhead time.Duration

	created time.Time
	fetches int
	ends    int // the number of lookups of end offsets
}

func (w world) start() *world {
	w.created = time.Now().Add(-w.age)
	w.commitEvery = cmp.Or(w.commitEvery, 5*time.Second)
	w.stuckAt = cmp.Or(w.stuckAt, w.leavesAt, never)
	w.leavesAt = cmp.Or(w.leavesAt, never)
	return &w
}

func (w *world) now() time.Duration { return time.Since(w.created) }

func (w *world) offsetAt(at time.Duration) int64 {
	return int64(min(at, w.stuckAt).Truncate(w.commitEvery)/recordInterval) / cmp.Or(w.slowdown, 1)
}

func (w *world) membersAt(at time.Duration) map[string][]group.TopicPartitions {
	all := []group.TopicPartitions{{Topic: orders.Topic, Partitions: []int32{0}}}
	switch {
	case w.assigns || at >= w.leavesAt:
		return nil
	case w.restarts == 0 || at <= w.stuckAt:
		return map[string][]group.TopicPartitions{"first": all}
	case at%w.restarts < 3*time.Second:
		return map[string][]group.TopicPartitions{at.Truncate(w.restarts).String(): all}
	}
	return nil
}

// record returns a record of any topic. Other groups keep the offsets topic as busy as orders.
func (w *world) record(topic string, offset int64) remote.Record {
	ahead := w.producersAhead
	if topic == group.OffsetsTopic {
		ahead = w.brokersAhead
	}
	return remote.Record{Offset: offset, At: w.created.Add(time.Duration(offset+1)*recordInterval + ahead)}
}

func (w *world) end() int64 { return int64(w.now() / recordInterval) }

func (w *world) ListOffsets(_ context.Context, timestamp int64, _ ...string) (remote.OffsetLookup, error) {
	var offset int64
	if timestamp == remote.LogEnd {
		offset = w.end()
		w.ends++
	}
	return func(string, int32) (int64, error) { return offset, nil }, nil
}

func (w *world) DescribeTopics(_ context.Context, names []string) (kadm.TopicDetails, error) {
	return kadm.TopicDetails{names[0]: {Topic: names[0], Partitions: kadm.PartitionDetails{0: {}}}}, nil
}

func (w *world) FirstRecords(
	_ context.Context, topics kadm.TopicDetails, at time.Time,
) map[group.Partition]remote.Record {
	topic := topics.Names()[0]
	first := w.record(topic, max(0, int64(at.Sub(w.record(topic, -1).At)/recordInterval)))
	if w.hasFuture && topic == orders.Topic {
		first = remote.Record{At: w.created.Add(never)}
	}
	if first.Offset >= w.end() {
		first.Offset = -1
	}
	return map[group.Partition]remote.Record{{Topic: topic}: first}
}

func (w *world) Tails(_ context.Context, topic string, from map[int32]int64, _ int) (map[int32]remote.Tail, int) {
	w.fetches++
	tail := remote.Tail{Next: min(from[0]+2, w.end())}
	for offset := from[0]; offset < tail.Next; offset++ {
		tail.Records = append(tail.Records, w.record(topic, offset))
	}
	return map[int32]remote.Tail{0: tail}, 1
}

func (w *world) readGroups(_ context.Context, listed kadm.ListedGroups, _ groupReader) (results []Result) {
	for _, id := range listed.Groups() {
		r := &report.Report{Now: time.Now(), Known: true, Direct: true, Home: sidecars.OwnerUpstream}
		r.Description = group.Description{Group: id, State: "Empty"}
		if !w.assigns {
			r.ProtocolType = "consumer"
		}
		for member, partitions := range w.membersAt(w.now()) {
			r.State = "Stable"
			r.Members = append(r.Members,
				group.MemberDescription{MemberName: group.MemberName{ID: member}, Partitions: partitions})
		}
		if offset := w.offsetAt(w.now()); offset > 0 {
			r.Offsets = []group.OffsetDescription{{Topic: orders.Topic, Offset: offset}}
		}
		result := Result{Report: r}
		if w.now() > cmp.Or(w.failsAt, never) {
			result.Err = errors.New("no coordinator")
		}
		results = append(results, result)
	}
	return results
}

func (w *world) readHistory(context.Context, *report.Report, kadm.TopicDetails) (*offsetslog.Timeline, error) {
	if w.hidden {
		return nil, offsetslog.ErrHidden
	}

	from := w.now() - cmp.Or(w.keeps, w.now())
	stamp := w.created.Add(w.brokersAhead).Add
	t := &offsetslog.Timeline{Since: stamp(from), IsWhole: from == 0, Moves: map[group.Partition][]offsetslog.Move{}}
	t.LacksMembers = w.undecodable
	if w.compacted {
		at := from - time.Second
		if !w.repeats {
			at = min(at, w.stuckAt)
		}
		t.Moves[orders] = []offsetslog.Move{{At: stamp(at.Truncate(w.commitEvery)), Offset: w.offsetAt(at)}}
	}
	for at := from; at <= w.now(); at += time.Second {
		if offset := w.offsetAt(at); offset != w.offsetAt(at-time.Second) {
			t.Moves[orders] = append(t.Moves[orders], offsetslog.Move{At: stamp(at), Offset: offset})
		}
		if members := w.membersAt(at); at == 0 || !reflect.DeepEqual(members, w.membersAt(at-time.Second)) {
			t.Members = append(t.Members, offsetslog.Membership{At: stamp(at), Assigned: members, IsComplete: true})
		}
	}
	return t, nil
}
