package offsetslog

import (
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestRecentReadsBackToTheLastMoveOfALaggingPartition(t *testing.T) {
	key := kmsg.GroupMetadataKey{Version: classicGroupKey, Group: "g"}
	value := kmsg.GroupMetadataValue{Version: 3, Members: []kmsg.GroupMetadataValueMember{{MemberID: "m"}}}
	l, _ := openLog(t, slices.Concat(
		[]*kgo.Record{
			{Key: key.AppendTo(nil), Value: value.AppendTo(nil), Timestamp: time.Unix(5, 0)},
			commit("g", "t", 1, 10), commit("g", "t", 2, 20), commit("g", "t", 2, 30),
		},
		repeated(minStep, "other", 1000),
		[]*kgo.Record{commit("g", "t", 2, 5000)})...)
	p := group.Partition{Topic: "t"}

	timeline := must(l.Recent(t.Context(), nil, nil))
	if timeline.IsWhole || timeline.Since.Unix() != 1000 || len(timeline.Members) != 0 {
		t.Errorf("without lag, got %+v", timeline)
	}

	timeline = must(l.Recent(t.Context(), []group.Partition{p}, nil))
	want := []Move{{time.Unix(10, 0), 1}, {time.Unix(20, 0), 2}}
	if !timeline.IsWhole || !slices.Equal(timeline.Moves[p], want) || len(timeline.Members) != 1 {
		t.Errorf("with lag, got %+v", timeline)
	}

	l.fetchedBytes = maxRecentBytes - 1
	timeline = must(l.Recent(t.Context(), []group.Partition{p}, nil))
	if timeline.IsWhole || timeline.Since.Unix() != 1000 {
		t.Errorf("at the limit, got %+v", timeline)
	}
}
