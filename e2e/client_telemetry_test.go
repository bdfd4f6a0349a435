//go:build e2e

package e2e

import (
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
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
			resp, err := req.RequestWith(waitContext(t), newClient(t, addr))
			check(t, err)
			for _, key := range resp.ApiKeys {
				if key.ApiKey == getTelemetrySubscriptions || key.ApiKey == pushTelemetry {
					keys = append(keys, key.ApiKey)
				}
			}
		}
		return keys
	}
	if keys := advertised(startSidecar(t, sharedKafka(t, lab.Newest))); len(keys) > 0 {
		t.Errorf("the broker has no telemetry plugin, but API keys %v are advertised", keys)
	}

	k, err := lab.StartKafka(lab.KafkaConfig{Dir: tempDir(t, "curious"), Heap: "256m",
		Props: map[string]string{"metric.reporters": "TelemetryLog"}})
	check(t, err)
	t.Cleanup(k.Stop)
	adm := newAdmin(t, k.Addrs())
	subscribe := kmsg.NewPtrIncrementalAlterConfigsRequest()
	resource := kmsg.NewIncrementalAlterConfigsRequestResource()
	resource.ResourceType, resource.ResourceName = 16, "everything" // client metrics
	for name, value := range map[string]string{"metrics": "*", "interval.ms": "500"} {
		resource.Configs = append(resource.Configs,
			kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Value: kmsg.StringPtr(value)})
	}
	subscribe.Resources = append(subscribe.Resources, resource)
	altered, err := subscribe.RequestWith(waitContext(t), newClient(t, k.Addrs()))
	check(t, err)
	if r := altered.Resources[0]; r.ErrorCode != 0 {
		t.Fatalf("subscribing: %d %v", r.ErrorCode, r.ErrorMessage)
	}
	s := startSidecar(t, k)
	if keys := advertised(s); !slices.Equal(keys, []int16{71, 72, 71, 72}) {
		t.Errorf("the broker has a telemetry plugin, but only API keys %v are advertised", keys)
	}
	g := &testGroup{client: allClients()["java"], topic: createTopic(t, k, "telemetry", partitions),
		group: "telemetry", adm: adm, addr: s.Addr()}
	t.Cleanup(g.killMembers)
	g.a = g.join(t)
	waitPushed := func(what string) {
		t.Helper()
		_, err := k.Brokers[0].WaitLine(0, func(line string) bool {
			return strings.HasPrefix(line, "telemetry from ") && strings.HasSuffix(line, what+": org.apache.kafka.consumer")
		})
		check(t, err)
	}
	waitPushed("")
	g.a.leave(t)
	waitPushed(" at its end")
}
