//go:build e2e

package proxy

import (
	"io"
	"net/http"
	"strings"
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

// A rollout changes --upstream to another cluster. Whichever old sidecar is active, the new pod is not ready.
func TestPodWithAnotherUpstreamIsNeverReady(t *testing.T) {
	t.Parallel()
	previous, next := rig.SharedKafka(t, lab.Newest), rig.OwnKafka(t, lab.Newest)
	next.Stop()
	rig.Check(t, next.Recreate("YW5vdGhlci1jbHVzdGVyIQ"))
	topic := rig.CreateTopic(t, previous, "another-upstream", 1)
	c := rig.StartCluster(t, previous, 3, 3)
	consumer := rig.AllClients()["kcat"].Consume(t, rig.BootstrapAddrs(c), topic, topic)
	t.Cleanup(consumer.Kill)

	for round := range 2 {
		pod := rig.NewSidecar(t, next.Addrs())
		pod.Args = []string{"--cluster", c.Name, "--revision", "next"}
		pod.Join = c.Sidecars[0].Join
		rig.Check(t, pod.Up())
		wait.For(t, "the cause in the response and in the log", func() bool {
			const fix = "a new --cluster and --join"
			return strings.Contains(whyNotJoined(t, pod), fix) && strings.Contains(pod.Tail(100), fix)
		})

		rig.Produce(t, previous.Addrs(), topic, round, round+1)
		wait.For(t, "the old pods still consume", func() bool { return len(consumer.Received()) > round })
		whyNotJoined(t, pod)
		rig.TerminateCleanly(t, pod)
		rig.BounceActive(t, c)
	}
}

// whyNotJoined returns the response to a pod's readiness probe, which must fail.
func whyNotJoined(t *testing.T, s *lab.Sidecar) string {
	t.Helper()
	resp, err := http.Get("http://" + s.HTTPAddr() + "/readyz?joined")
	rig.Check(t, err)
	defer func() { _ = resp.Body.Close() }()

	body, err := io.ReadAll(resp.Body)
	rig.Check(t, err)
	if resp.StatusCode == http.StatusOK {
		t.Fatalf("the pod is ready: %s", body)
	}
	return string(body)
}
