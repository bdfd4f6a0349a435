package remote

import (
	"fmt"
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
)

func TestEachGroupGetsItsOwnPartOfABatch(t *testing.T) {
	cluster := kfake.MustCluster(kfake.NumBrokers(3), kfake.SeedTopics(1, "t"))
	defer cluster.Close()
	k, err := Connect(t.Context(), memnet.Net(t), "--bootstrap", cluster.ListenAddrs()[0], nil)
	if err != nil {
		t.Fatal(err)
	}
	defer k.Close()

	var want []int64
	for i := range int64(6 * minBatchGroups) {
		offsets := kadm.Offsets{}
		offsets.AddOffset("t", 0, i, -1)
		if _, err := k.CommitOffsets(t.Context(), fmt.Sprintf("g%03d", i), offsets); err != nil {
			t.Fatal(err)
		}
		want = append(want, i)
	}

	listed, _, err := k.Groups(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	ids := listed.Groups()
	got := make([]int64, len(ids))
	err = k.ReadGroups(t.Context(), listed, func(int, int) {}, func(i int, coordinator api.Upstream) {
		committed, err := k.CommittedOffsetsFrom(t.Context(), coordinator, ids[i])
		if err != nil {
			t.Error(err)
		}
		got[i] = committed["t"][0].At
	})
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got offsets %v: %v", got, err)
	}
}
