package manifest

import (
	"strings"
	"testing"
)

func annotate(workload, annotations string) string {
	return strings.Replace(workload, "{labels:", "{annotations: {"+annotations+"}, labels:", 1)
}

func TestVolumeIsEvictableUnlessOffsetsArePrivate(t *testing.T) {
	const annotation = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"
	for _, c := range []struct{ before, modes, want string }{
		{"", "mirror", "offset-sidecar"},
		{annotation + ": cache", "passthrough", "cache,offset-sidecar"},
		{"", "import", "<nil>"},
		{"", "mirror,test-*=off", "<nil>"},
		{annotation + ": 'offset-sidecar,cache'", "import", "cache"},
	} {
		result := outcome{t: t, stdout: generate(t, annotate(workloadOf("Deployment", threeReplicas, ""), c.before), "--upstream-offsets", c.modes)}
		expect(t, result.pod("web", "metadata", "annotations", annotation), c.want)
	}
}

func TestKEDAKeepsTheBrokersAddress(t *testing.T) {
	scaler := document("ScaledObject", "lag", "spec: {scaleTargetRef: {name: web}, "+
		"triggers: [{type: kafka, metadata: {bootstrapServersFromEnv: KAFKA_URL}}]}")
	for variables, want := range map[string]string{
		env("KAFKA_URL=kafka.shop.svc:9092"):         "map[bootstrapServers:kafka.shop.svc:9092]",
		env("KAFKA_URL"):                             "map[bootstrapServers:kafka.shop:9092]",
		env("KAFKA_URL=127.0.0.1:19092"):             "map[bootstrapServers:kafka.shop:9092]",
		env("KAFKA_URL=audit:9092", "IN=kafka:9092"): "map[bootstrapServersFromEnv:KAFKA_URL]",
	} {
		all := objects(t, generate(t, deployment("web", variables)+scaler, "--rewire", assumed))
		expect(t, all["ScaledObject lag"].at("spec", "triggers", 0, "metadata"), want)
	}

	input := deployment("web", env("KAFKA_URL")) + scaler
	rewire(t, input, "kafka:9092", "--full=false").refuses("ScaledObject lag", " --full\n")
}

func TestNeighboursGetOneLineEach(t *testing.T) {
	policy := func(spec string) string { return client + document("NetworkPolicy", "deny", "spec: "+spec) }
	scaler := func(spec string) string { return client + document("HorizontalPodAutoscaler", "cpu", "spec: "+spec) }
	component := document("Component", "bus",
		"spec: {type: pubsub.kafka, metadata: [{name: brokers, value: 'kafka:9092'}]}")
	guaranteed := deployment("web", "resources: {requests: {cpu: 500m}, limits: {cpu: 0.5, memory: 1Gi}}")

	for _, c := range []struct{ input, flags, want string }{
		{policy("{podSelector: {}}"), "", "--default-deny ingress."},
		{policy("{podSelector: {}, policyTypes: [Ingress, Egress]}"), "--default-deny=ingress", "--default-deny both."},
		{policy("{podSelector: {}}"), "--default-deny=ingress", ""},
		{policy("{podSelector: {matchLabels: {app: db}}}"), "", ""},
		{client, "--default-deny=none", "endPort"},
		{annotate(client, "dapr.io/enabled: 'true'") + component, "", "Dapr Component bus"},
		{client + component, "", ""},
		{deployment("web", "image: w", "hostNetwork: true"), "", "hostNetwork"},
		{guaranteed, "", "Guaranteed"},
		{guaranteed, "--requests=cpu=1,memory=256Mi --limits=cpu=1", ""},
		{scaler("{scaleTargetRef: {name: web}, metrics: [resource: {name: cpu}]}"), "", "ContainerResource"},
		{scaler("{scaleTargetRef: {name: web}, targetCPUUtilizationPercentage: 70}"), "", "ContainerResource"},
		{scaler("{scaleTargetRef: {name: web}, metrics: [containerResource: {name: cpu}]}"), "", ""},
		{scaler("{scaleTargetRef: {name: db}}"), "", ""},
	} {
		result := rewire(t, c.input, "kafka:9092", strings.Fields(c.flags)...).succeeds(c.want)
		if c.want == "" {
			result.neverSays("Warning")
		} else {
			expect(t, strings.Count(result.stderr, "Warning"), "1")
		}
	}
}

func TestNativeMeshProxyStaysBeforeTheSidecar(t *testing.T) {
	const others = "{name: wait, args: ['kafka:9092']}, {name: istio-proxy, restartPolicy: Always}, " +
		"{name: migrate, args: ['kafka:9092']}"
	for _, containers := range []string{others, "{name: offset-sidecar}, " + others} {
		input := deployment("web", "image: w", "initContainers: ["+containers+"]")
		for _, form := range []string{"--full", "--full=false"} {
			result := rewire(t, input, "kafka:9092", form).succeeds("container migrate").neverSays("container wait")
			expect(t, result.fields("name", "initContainers"), "[wait istio-proxy offset-sidecar migrate]")
		}
	}
}
