package devkafka_test

import (
	"os"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
)

func TestAutoCreatedTopicsSurviveACrash(t *testing.T) {
	dir := t.TempDir()
	k := cmdtest.Kafka(t, dir, devkafka.DataLimit)
	for _, topic := range []string{"first", "a.b", "a_b"} { // CreateTopics would reject a_b, which collides with a.b
		cmdtest.Produce(t, k.Addrs()[0], topic, 0, 3)
		crashed := t.TempDir()
		if err := os.CopyFS(crashed, os.DirFS(dir)); err != nil {
			t.Fatal(err)
		}
		partitions, records := cmdtest.Kafka(t, crashed, devkafka.DataLimit).Cluster.PartitionInfos(topic), int64(0)
		for _, p := range partitions {
			records += p.HighWatermark
		}
		if len(partitions) != devkafka.Partitions || records != 3 {
			t.Errorf("%s has %d partitions and %d records", topic, len(partitions), records)
		}
	}
}
