package lag

import (
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestDownsampleKeepsRewindsAndDeletions(t *testing.T) {
	for _, c := range []struct{ offsets, want []int64 }{ // one commit per second
		{[]int64{1, 2, 3, 4, 5, 6, 7, 8}, []int64{1, 4, 7, 8}},
		{[]int64{5, 6, 7, 1, 2, 3}, []int64{5, 7, 1, 3}},
		{[]int64{5, 6, -1, 7, 8}, []int64{5, 6, -1, 7, 8}},
	} {
		var commits []group.Commit
		for i, offset := range c.offsets {
			commits = append(commits, group.Commit{Topic: "t", Offset: offset, At: time.Unix(int64(i), 0)})
		}
		var got []int64
		for _, kept := range downsample(commits, 3*time.Second) {
			got = append(got, kept.Offset)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%v: kept %v, want %v", c.offsets, got, c.want)
		}
	}
}

// busyLog holds a commit of group g in each partition every 5 s. Each offset equals its time in Unix seconds.
type busyLog struct {
	partitions int32
	seconds    int64
}

func (l busyLog) Read(_ int32, _ int64, yield func(replicate.StoredRecord) bool) error {
	for second := int64(0); second < l.seconds; second += 5 {
		for p := range l.partitions {
			key := kmsg.OffsetCommitKey{Version: 1, Group: "g", Topic: "t", Partition: p}
			value := kmsg.OffsetCommitValue{Version: 4, Offset: second, CommitTimestamp: 1000 * second}
			yield(replicate.StoredRecord{Record: replicate.Record{Key: key.AppendTo(nil), Value: value.AppendTo(nil)}})
		}
	}
	return nil
}

func TestShrinkDropsOldestCommitsAsLastResort(t *testing.T) {
	all := make([]group.Commit, maxHistory+7)
	for i := range all {
		all[i].Partition = int32(i)
	}
	if kept, dropped := shrink(all); dropped != 7 || len(kept) != maxHistory || kept[0].Partition != 7 {
		t.Errorf("kept %d commits from partition %d on, and dropped %d", len(kept), kept[0].Partition, dropped)
	}
}

func TestDownsampleKeepsImports(t *testing.T) {
	kept := downsample([]group.Commit{{Offset: 1}, {Offset: 1, Imported: true}, {Offset: 2}, {Offset: 3}}, time.Minute)
	if len(kept) != 3 || !kept[1].Imported {
		t.Errorf("kept %+v", kept)
	}
}
