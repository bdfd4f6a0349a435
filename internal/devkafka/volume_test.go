//go:build !race || full

package devkafka_test

// These tests need too much data for the race detector.

import (
	"context"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestEmbeddedKafkaDeletesItsOldestRecordsAtItsLimit(t *testing.T) {
	for name, dir := range map[string]string{"in memory": "", "on disk": t.TempDir()} {
		t.Run(name, func(t *testing.T) {
			const limit = 48 << 20
			k := cmdtest.Kafka(t, dir, limit)
			client := cmdtest.Client(t, k.Addrs()[0], kgo.ProducerBatchCompression(kgo.NoCompression()))
			value := make([]byte, 64<<10)
			for range 2048 { // 128 MiB
				client.Produce(context.Background(), &kgo.Record{Topic: "many", Value: value}, nil)
			}
			if err := client.Flush(context.Background()); err != nil {
				t.Fatal(err)
			}
			wait.For(t, "data below the limit", func() bool {
				total, err := k.Size(context.Background())
				return err == nil && total <= limit
			})
			if total, _ := k.Size(context.Background()); total < limit/8 {
				t.Errorf("only %d of %d bytes are left", total, limit)
			}
		})
	}
}
