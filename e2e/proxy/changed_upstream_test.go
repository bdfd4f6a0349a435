//go:build e2e

package proxy

import (
	"syscall"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
)

// A sidecar restarts with its data and another --upstream, which does not respond at first.
func TestRecordWaitsForTheNewUpstream(t *testing.T) {
	t.Parallel()
	const topic = "changed-upstream"
	previous, next := rig.SharedKafka(t, lab.Newest), rig.OwnKafka(t, lab.Newest)
	rig.CreateTopic(t, previous, topic, 1)
	rig.CreateTopic(t, next, topic, 1)
	s := rig.StartSidecar(t, previous)
	rig.TerminateCleanly(t, s)

	rig.Check(t, next.Brokers[0].Signal(syscall.SIGSTOP))
	s.Upstream = next.Addrs()
	rig.Check(t, s.Up())
	result := make(chan error, 1)
	producer := rig.NewClient(t, s.Addr())
	producer.Produce(rig.Context(t), &kgo.Record{Topic: topic}, func(_ *kgo.Record, err error) { result <- err })
	wait.For(t, "the sidecar has tried the new upstream a few times", func() bool {
		failed, _ := s.Metric("offset_sidecar_upstream_dials_failed_total")
		return failed >= 3 || len(result) > 0
	})
	rig.Check(t, next.Brokers[0].Signal(syscall.SIGCONT))
	rig.Check(t, <-result)

	for k, want := range map[*lab.Kafka]int64{previous: 0, next: 1} {
		ends, err := rig.NewAdmin(t, k.Addrs()).ListEndOffsets(rig.Context(t), topic)
		rig.Check(t, err)
		if got := ends[topic][0].Offset; got != want {
			t.Errorf("%s has %d records, want %d", k.Addrs(), got, want)
		}
	}
}
