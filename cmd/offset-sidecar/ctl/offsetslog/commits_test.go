package offsetslog

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const partitions = 7

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func all(group.Partition) bool { return true }

// commit returns the record of a commit at a Unix time. An offset of -2 makes a tombstone.
func commit(id, topic string, offset, at int64) *kgo.Record {
	key, value := kmsg.OffsetCommitKey{Version: 1, Group: id, Topic: topic}, kmsg.OffsetCommitValue{Version: 3, Offset: offset}
	r := &kgo.Record{Key: key.AppendTo(nil), Timestamp: time.Unix(at, 0)}
	if offset != -2 {
		r.Value = value.AppendTo(nil)
	}
	return r
}

func repeated(n int, id string, at int64) (records []*kgo.Record) {
	for i := range n {
		records = append(records, commit(id, "busy", int64(i), at))
	}
	return records
}

// openLog returns the log of group g with these records.
func openLog(t *testing.T, records ...*kgo.Record) (*Log, *kfake.Cluster) {
	cluster := must(kfake.NewCluster(kfake.NumBrokers(2), kfake.SeedTopics(partitions, group.OffsetsTopic)))
	t.Cleanup(cluster.Close)
	client := must(kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchMaxBytes(16<<10)))
	t.Cleanup(client.Close)
	for _, r := range records {
		r.Topic, r.Partition = group.OffsetsTopic, group.PartitionIn("g", partitions)
	}
	must(0, client.ProduceSync(t.Context(), records...).FirstErr())
	return must(Open(t.Context(), client, "g")), cluster
}

func TestAsOfFindsEachPartitionsLastCommit(t *testing.T) {
	l, cluster := openLog(t, slices.Concat(
		[]*kgo.Record{commit("g", "idle", 1, 10), commit("g", "deleted-later", 2, 10), commit("g", "rewound", 9, 10)},
		repeated(2*minStep, "other", 20),
		[]*kgo.Record{
			commit("g", "rewound", 3, 30), commit("g", "deleted", 4, 30), commit("g", "deleted", -2, 30),
			commit("g", group.OffsetsTopic, -1, 30), {Key: []byte{0, 99, 1}, Timestamp: time.Unix(30, 0)},
			commit("g", "rewound", 20, 40), commit("g", "deleted-later", -2, 40), commit("g", "new", 5, 40),
		})...)
	must(0, cluster.MoveTopicPartition(group.OffsetsTopic, l.Partition, 1-cluster.LeaderFor(group.OffsetsTopic, l.Partition)))
	s := must(l.AsOf(t.Context(), time.Unix(30, 0), []group.Partition{{Topic: "idle"}}, all, func(group.Commit) {}))
	want := map[string]int64{"idle": 1, "deleted-later": 2, "rewound": 3, "deleted": -1}
	for p, c := range s.Commits {
		if c.Offset != want[p.Topic] {
			t.Errorf("got %+v, want offset %d", c, want[p.Topic])
		}
	}
	if len(s.Commits) != len(want) || len(s.Missing) != 1 || s.Missing[group.Partition{Topic: "new"}].Unix() != 40 ||
		!s.Deleted["deleted-later"] || s.Deleted["deleted"] || s.Compacted {
		t.Errorf("got %+v", s)
	}
}

func TestAsOfStartsNearTheTime(t *testing.T) {
	l, _ := openLog(t, append(repeated(3*minStep, "g", 10), commit("g", "busy", 0, 30))...)
	read := 0
	l.Progress = func(done, _ int) { read = done }
	s := must(l.AsOf(t.Context(), time.Unix(20, 0), nil, all, func(group.Commit) {}))
	if s.Commits[group.Partition{Topic: "busy"}].Offset != 3*minStep-1 || read == 0 || read > 2*minStep {
		t.Errorf("got %+v after reading %d records", s, read)
	}
}

func TestSinceKeepsTheNewestCommits(t *testing.T) {
	l, _ := openLog(t, slices.Concat(repeated(3, "g", 10), repeated(maxCommits+5, "g", 20))...)
	p := must(l.Between(t.Context(), time.Unix(20, 0), time.Time{}, all))
	if len(p.Commits) != maxCommits || p.Omitted != 5 || p.Commits[0].Offset != maxCommits+4 {
		t.Errorf("got %d commits and %d omitted", len(p.Commits), p.Omitted)
	}
}

func TestSearchReachesPastTheCommitsOfOtherGroups(t *testing.T) {
	l, _ := openLog(t, slices.Concat(
		[]*kgo.Record{commit("g", "t", 41, 10)}, repeated(2*minStep, "other", 20),
		[]*kgo.Record{commit("g", "t", -2, 30)}, repeated(2*minStep, "other", 40))...)
	partition := group.Partition{Topic: "t"}

	if p := must(l.Between(t.Context(), time.Unix(30, 0), time.Time{}, all)); p.Earlier[partition].Offset != 41 {
		t.Errorf("the offset before the deletion is missing in %+v", p)
	}
	if s := must(l.AsOf(t.Context(), time.Unix(50, 0), nil, all, func(group.Commit) {})); s.Commits[partition].At.Unix() != 30 {
		t.Errorf("the deletion is missing in %+v", s)
	}
}

func TestDeniedFetchIsReported(t *testing.T) {
	l, cluster := openLog(t, commit("g", "t", 1, 10))
	cluster.ControlKey(kmsg.Fetch.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		resp := req.ResponseKind().(*kmsg.FetchResponse)
		resp.Topics = []kmsg.FetchResponseTopic{
			{Partitions: []kmsg.FetchResponseTopicPartition{{ErrorCode: kerr.TopicAuthorizationFailed.Code}}},
		}
		return resp, nil, true
	})
	if _, err := l.AsOf(t.Context(), time.Now(), nil, all, func(group.Commit) {}); !errors.Is(err, kerr.TopicAuthorizationFailed) {
		t.Error(err)
	}
}
