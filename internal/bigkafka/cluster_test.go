package bigkafka

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/twmb/franz-go/pkg/kadm"
)

func TestClusterCountsAndDelaysRequests(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := New(t, Size{Brokers: 5, Topics: 100, Groups: 20})
		admin := kadm.NewClient(cmdtest.Client(t, kafka.Addr()))
		if groups, err := admin.ListGroups(t.Context()); err != nil || len(groups) != 20 {
			t.Fatalf("got %d groups and %v, want 20", len(groups), err)
		}
		if counts := kafka.TakeCounts(); counts.ByName["ListGroups"] != 5 || counts.Connections < 5 || counts.Lists != 0 {
			t.Errorf("got %v, want a ListGroups for each broker", counts)
		}

		kafka.DelayLists(time.Second)
		start := time.Now()
		topics, err := admin.ListTopics(t.Context())
		if took := time.Since(start); err != nil || len(topics[Topic(99)].Partitions) != Partitions || took != time.Second {
			t.Errorf("got %d topics and %v after %v, want all after 1s", len(topics), err, took)
		}
		if counts := kafka.TakeCounts(); counts.Lists != 1 || counts.ResponseBytes < 100*Partitions*20 {
			t.Errorf("got %v, want one list", counts)
		}
	})
}
