package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/daemon"
	"github.com/twmb/franz-go/pkg/kadm"
)

// scrape returns the sidecar's /metrics response.
func scrape(t *testing.T, s *daemon.Sidecar) string {
	t.Helper()
	response, err := cmdtest.HTTP(t).Get("http://" + s.Status().HTTP + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		t.Fatalf("%s %v", response.Status, err)
	}
	return string(text)
}

// Summing the metrics of all sidecars must not count a group's lag twice.
func TestEachGroupIsExportedByOneSidecar(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		flags := []string{"--cluster", "seen", "--lag-every", "100ms", "--metrics-compat", "otel_collector,kafka_exporter,kminion,burrow,lag_exporter"}
		_, first := run(t, t.TempDir(), kafka.Addrs(), flags...)
		_, second := run(t, t.TempDir(), kafka.Addrs(), append(flags, "--join", first.Status().Gossip, "--max-drain", "100ms")...)
		admin := kadm.NewClient(cmdtest.Client(t, kafka.Addrs()[0]))
		defer admin.Close()
		if _, err := admin.CreateTopic(context.Background(), 1, 1, nil, "numbers"); err != nil {
			t.Fatal(err)
		}
		cmdtest.Produce(t, first.Addr(), "numbers", 0, 10)
		cmdtest.Consume(t, second.Addr(), "numbers", "readers", 4)

		wanted := []string{
			`offset_sidecar_group_offset{group="readers",topic="numbers",partition="0"} 4`,
			`offset_sidecar_group_lag{group="readers",topic="numbers",partition="0"} 6`,
			`offset_sidecar_log_end_offset{topic="numbers",partition="0"} 10`,
			`kafka_consumer_group_lag_sum{group="readers",topic="numbers"} 6`,
			`kafka_consumergroup_lag{consumergroup="readers",topic="numbers",partition="0"} 6`,
			`kafka_consumergroup_members{consumergroup="readers"} 0`,
			`kminion_kafka_consumer_group_topic_partition_lag{group_id="readers",topic_name="numbers",partition_id="0"} 6`,
			`burrow_kafka_consumer_lag_total{cluster="seen",consumer_group="readers"} 6`,
			`kafka_consumergroup_group_sum_lag{cluster_name="seen",group="readers"} 6`,
			`offset_sidecar_group_commits_total{group="readers"} 1`,
			`offset_sidecar_groups 1`,
		}
		wait.NoError(t, func() error {
			text := scrape(t, first) + scrape(t, second)
			for _, line := range wanted {
				if strings.Count(text, "\n"+line+"\n") != 1 {
					return fmt.Errorf("want exactly one line %s\n%s", line, text)
				}
			}
			return nil
		})
	})
}

func TestUnknownMetricFamilyListsValidOnes(t *testing.T) {
	for value, ok := range map[string]bool{"none": true, "kminion, burrow": true, "prometheus": false, "none,burrow": false, "": false} {
		code, _, stderr := call(t, nil, "config", "print", "--upstream", "a:1", "--data-dir", t.TempDir(), "--metrics-compat", value)
		if (code == 0) != ok || !ok && !strings.Contains(stderr, "kafka_exporter, kminion, burrow, lag_exporter") {
			t.Errorf("%q: %d %s", value, code, stderr)
		}
	}
}
