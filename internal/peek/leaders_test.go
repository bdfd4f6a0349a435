package peek

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/bigkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestRememberedLeaderIsReplacedAfterItHasMoved(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := bigkafka.New(t, bigkafka.Size{Brokers: 2}, kfake.SeedTopics(1, "t"))
		client, err := kgo.NewClient(kgo.SeedBrokers(kafka.Addr()), kgo.Dialer(memnet.Net(t).Connect))
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "t"}).FirstErr(); err != nil {
			t.Fatal(err)
		}

		query := Query{Topic: "t", Count: 1, Leaders: new(Leaders)}
		for _, leader := range []int32{0, 1, 0} {
			if err := kafka.MoveTopicPartition("t", 0, leader); err != nil {
				t.Fatal(err)
			}
			if page, err := Read(t.Context(), client, query); err != nil || len(page.Records) != 1 {
				t.Errorf("at broker %d: got %d records, %v", leader, len(page.Records), err)
			}
			time.Sleep(staleAfter)
		}
	})
}
