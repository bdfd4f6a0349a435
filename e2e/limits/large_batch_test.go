//go:build e2e

package limits

import (
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
)

// A stopped group's next batch expands to 400 MB. A sidecar with 256 MiB finds out that records are waiting.
func TestBatchThatExpandsDoesNoHarm(t *testing.T) {
	k := rig.SharedKafka(t, lab.Newest)
	name := rig.CreateTopic(t, k, "expands", 1)
	producer := rig.NewClient(t, k.Addrs(), kgo.ManualFlushing(), kgo.ProducerBatchCompression(kgo.ZstdCompression()),
		kgo.ProducerBatchMaxBytes(500<<20), kgo.BrokerMaxWriteBytes(1<<30))
	result := kgo.AbortingFirstErrPromise(producer)
	zeros := make([]byte, 8_000_000)
	for range 50 {
		producer.Produce(t.Context(), &kgo.Record{Topic: name, Value: zeros}, result.Promise())
	}
	rig.Check(t, producer.Flush(rig.Context(t)))
	rig.Check(t, result.Err())

	s, _ := startMemoryLimitedSidecar(t, k)
	rig.SeedOffset(t, rig.NewAdmin(t, s.Addr()), name, 0, name)
	before := residentMB(t, s)
	wait.For(t, "the sidecar has read the batch", func() bool {
		if !s.Alive() {
			t.Fatal("the sidecar died")
		}
		out, _ := s.Admin("groups", "describe", name, "-o", "json")
		return strings.Contains(out, `"waiting"`)
	})
	if after := residentMB(t, s); after > before+20 {
		t.Errorf("the sidecar grew from %d to %d MB", before, after)
	}
}
