package manifest

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
)

// applications returns n Deployments, each with the objects that usually come with one.
func applications(n int) string {
	var input strings.Builder
	for i := range n {
		name := fmt.Sprint("app-", i)
		input.WriteString(deployment(name, env("KAFKA_BROKERS=kafka:9092")+", envFrom: [{configMapRef: {name: "+name+"}}]"))
		fmt.Fprintf(&input, `---
kind: ConfigMap
metadata: {name: %[1]s}
data: {LOG_LEVEL: info}
---
kind: HorizontalPodAutoscaler
metadata: {name: %[1]s}
spec: {scaleTargetRef: {kind: Deployment, name: %[1]s}}
---
kind: NetworkPolicy
metadata: {name: %[1]s}
spec: {podSelector: {matchLabels: {app: %[1]s}}}
`, name)
	}
	return input.String()
}

// The work is counted in allocated bytes, because each search of the input collects what it finds.
func TestWorkGrowsLikeTheNumberOfWorkloads(t *testing.T) {
	bytesForEach := func(n int) float64 {
		input := applications(n)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		rewire(t, input, "kafka:9092", "--default-deny=ingress").succeeds()
		runtime.ReadMemStats(&after)
		return float64(after.TotalAlloc-before.TotalAlloc) / float64(n)
	}

	bytesForEach(1) // pays for what is done once
	if few, many := bytesForEach(20), bytesForEach(300); many > 1.03*few {
		t.Errorf("each of 300 workloads takes %.0f bytes, and each of 20 takes %.0f", many, few)
	}
}
