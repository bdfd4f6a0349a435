//go:build e2e

package proxy

import (
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const getTelemetrySubscriptions, pushTelemetry = 71, 72

// A Java client's KIP-714 metrics reach the broker's plugin, including the final push on close. Without a plugin,
// neither telemetry request is advertised.
func TestClientMetricsReachTheBroker(t *testing.T) {
	t.Parallel()
	advertised := func(s *lab.Sidecar) (keys []int16) {
		for _, addr := range []string{s.Addr(), s.BrokerAddr(1)} {
			req := kmsg.NewPtrApiVersionsRequest()
			req.ClientSoftwareName, req.ClientSoftwareVersion = "test", "1"
			resp, err := req.RequestWith(rig.Context(t), rig.NewClient(t, addr))
			rig.Check(t, err)
			for _, key := range resp.ApiKeys {
				if key.ApiKey == getTelemetrySubscriptions || key.ApiKey == pushTelemetry {
					keys = append(keys, key.ApiKey)
				}
			}
		}
		return keys
	}
	if keys := advertised(rig.StartSidecar(t, rig.SharedKafka(t, lab.Newest))); len(keys) > 0 {
		t.Errorf("the broker has no telemetry plugin, but API keys %v are advertised", keys)
	}

	k, err := lab.StartKafka(lab.KafkaConfig{Dir: rig.TempDir(t, "curious"), Heap: "256m",
		Props: map[string]string{"metric.reporters": "TelemetryLog"}})
	rig.Check(t, err)
	t.Cleanup(k.Stop)
	adm := rig.NewAdmin(t, k.Addrs())
	subscribe := kmsg.NewPtrIncrementalAlterConfigsRequest()
	resource := kmsg.NewIncrementalAlterConfigsRequestResource()
	resource.ResourceType, resource.ResourceName = 16, "everything" // client metrics
	for name, value := range map[string]string{"metrics": "*", "interval.ms": "500"} {
		resource.Configs = append(resource.Configs,
			kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Value: new(value)})
	}
	subscribe.Resources = append(subscribe.Resources, resource)
	altered, err := subscribe.RequestWith(rig.Context(t), rig.NewClient(t, k.Addrs()))
	rig.Check(t, err)
	if r := altered.Resources[0]; r.ErrorCode != 0 {
		t.Fatalf("subscribing: %d %v", r.ErrorCode, r.ErrorMessage)
	}
	s := rig.StartSidecar(t, k)
	if keys := advertised(s); !slices.Equal(keys, []int16{71, 72, 71, 72}) {
		t.Errorf("the broker has a telemetry plugin, but only API keys %v are advertised", keys)
	}
	g := &rig.Group{Client: rig.AllClients()["java"], Topic: rig.CreateTopic(t, k, "telemetry", rig.Partitions),
		GroupID: "telemetry", Admin: adm, Addr: s.Addr()}
	t.Cleanup(g.KillMembers)
	g.A = g.Join(t)
	waitPushed := func(what string) {
		t.Helper()
		_, err := k.Brokers[0].WaitLine(0, func(line string) bool {
			return strings.HasPrefix(line, "telemetry from ") && strings.HasSuffix(line, what+": org.apache.kafka.consumer")
		})
		rig.Check(t, err)
	}
	waitPushed("")
	g.A.Leave(t)
	waitPushed(" at its end")
}
