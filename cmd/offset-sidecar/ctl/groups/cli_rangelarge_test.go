package groups_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/bigkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
)

// The description of the topic has about 40 bytes for each partition, so it must not be fetched for each.
func TestRangeAndPeekCostTheSameForEachOfManyPartitions(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		const partitions = 3000
		kafka := bigkafka.New(t, bigkafka.Size{Brokers: 3}, kfake.SeedTopics(partitions, "t"))
		var records []*kgo.Record
		for p := range int32(partitions) {
			records = append(records, &kgo.Record{Topic: "t", Partition: p, Timestamp: time.Now().Add(-time.Minute)})
		}
		produceAll(t, kafka.Addr(), records)

		g := &liveGroup{t: t}
		for command, want := range map[string]string{
			"range g --written --from 1h --topic t": "3000 records in 3000 partitions",
			"peek g --topic t --offset 0":           fmt.Sprint("t-", partitions-1),
		} {
			kafka.TakeCounts()
			out := g.expect(command+" --bootstrap "+kafka.Addr(), exit.OK)
			counts := kafka.TakeCounts()
			t.Log(command, counts)
			if !strings.Contains(out, want) {
				t.Errorf("%s: the output lacks %q", command, want)
			}
			if counts.ByName["Metadata"] > 20 || counts.ResponseBytes > 2000*partitions {
				t.Errorf("%s: %v; want at most 20 Metadata requests, and 2,000 bytes for each partition", command, counts)
			}
		}
	})
}
