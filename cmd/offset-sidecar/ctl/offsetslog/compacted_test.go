package offsetslog

import (
	"encoding/binary"
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// openCompacted returns a log that has the same commit of group g at each of the offsets, and its size in bytes.
func openCompacted(t *testing.T, offsets ...int64) (*Log, int) {
	l, cluster := openLog(t, commit("g", "t", 7, 10))
	req := kmsg.NewPtrFetchRequest()
	partition := kmsg.NewFetchRequestTopicPartition()
	partition.Partition = l.Partition
	partition.PartitionMaxBytes = fetchBytes
	req.Topics = []kmsg.FetchRequestTopic{{TopicID: l.topicID, Partitions: []kmsg.FetchRequestTopicPartition{partition}}}
	batch := must(req.RequestWith(t.Context(), l.leader)).Topics[0].Partitions[0].RecordBatches

	cluster.ControlKey(kmsg.Fetch.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		first, _ := slices.BinarySearch(offsets, req.(*kmsg.FetchRequest).Topics[0].Partitions[0].FetchOffset)
		var batches []byte
		for _, offset := range offsets[first:] {
			batches = binary.BigEndian.AppendUint64(batches, uint64(offset))
			batches = append(batches, batch[8:]...)
		}
		resp := req.ResponseKind().(*kmsg.FetchResponse)
		resp.Topics = []kmsg.FetchResponseTopic{{Partitions: []kmsg.FetchResponseTopicPartition{{RecordBatches: batches}}}}
		return resp, nil, true
	})
	l.end = slices.Max(offsets) + 1
	return l, len(offsets) * len(batch)
}

func TestCompactedLogIsReadInOnePass(t *testing.T) {
	var scattered []int64
	for i := range int64(1000) {
		scattered = append(scattered, i*minStep/2)
	}
	partitions := []group.Partition{{Topic: "t"}, {Topic: "new"}}

	for name, offsets := range map[string][]int64{"one hole": {5, 2e9, 2e9 + 1}, "scattered": scattered} {
		l, size := openCompacted(t, offsets...)
		s := must(l.AsOf(t.Context(), time.Unix(20, 0), partitions, all, func(group.Commit) {}))
		if len(s.Commits) != 1 || !s.Compacted || l.fetchedBytes > 2*size {
			t.Errorf("%s: AsOf fetched %d bytes of a log of %d, for %+v", name, l.fetchedBytes, size, s)
		}

		l.fetchedBytes = 0
		must(l.Recent(t.Context(), partitions, nil))
		if l.fetchedBytes < size || l.fetchedBytes > 2*size {
			t.Errorf("%s: Recent fetched %d bytes of a log of %d", name, l.fetchedBytes, size)
		}
	}
}

func TestOnlyShortGapsAreRedpandasTransactions(t *testing.T) {
	for next, wantGap := range map[int64]bool{4: false, 20: true} {
		l, _ := openCompacted(t, 0, next)
		l.isRedpanda = true
		if s := must(l.readSection(t.Context(), 0, l.end, nil)); s.hasGap != wantGap {
			t.Errorf("before offset %d, hasGap is %v", next, s.hasGap)
		}
		if must(l.Recent(t.Context(), nil, nil)).IsWhole {
			t.Errorf("a log with a gap before offset %d counts as whole", next)
		}
	}
}

func TestRedpandasMembersAreDecodedOrReportedAsLacking(t *testing.T) {
	const (
		header  = "\x00\x03\x00\x08consumer\x00\x00\x00\x01\x00\x05range\x00\x01a\x00\x00\x00\x00\x00\x00\x00\x00"
		afterID = "\xff\xff\x00\x01c\x00\x01h\x00\x00\x75\x30\x00\x00\x75\x30\x00\x00\x00\x00\x00\x00\x00\x00"
		value   = header + "\x00\x00\x00\x02" + "\x00\x03\x00\x01a" + afterID + "\x00\x03\x00\x01b" + afterID
	)
	read := func(value string) *Timeline {
		key := kmsg.GroupMetadataKey{Version: classicGroupKey, Group: "g"}
		l, _ := openLog(t, &kgo.Record{Key: key.AppendTo(nil), Value: []byte(value)})
		return must(l.Recent(t.Context(), nil, nil))
	}

	if got := read(value); got.LacksMembers || len(got.Members) != 1 || len(got.Members[0].Assigned) != 2 {
		t.Errorf("got %+v", got)
	}
	if got := read(value[:len(value)-1]); !got.LacksMembers {
		t.Errorf("from a truncated record, got %+v", got)
	}
}
