package manifest

import (
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
)

const wantProbe = "map[failureThreshold:7 httpGet:map[path:/livez?consumers port:19090] " +
	"periodSeconds:10 timeoutSeconds:5]"

func withContainers(list string) string {
	return strings.Replace(bare, "{name: web, image: w}", list, 1)
}

func TestLivenessProbeGoesToTheConsumers(t *testing.T) {
	const args = `args: ["kafka:9092"]`
	annotated := strings.Replace(withContainers("{name: a, "+args+"}, {name: b}, {name: c}"),
		"{labels:", `{annotations: {offset-sidecar/consumers: "b, c"}, labels:`, 1)
	for _, c := range []struct{ in, want string }{
		{bare, "[web]"},
		{annotated, "[b c]"},
		{withContainers("{name: linkerd-proxy}, {name: a}, {name: logs}"), "[a]"},
		{withContainers("{name: logs}, {name: a, " + args + "}, {name: b, " + args + "}"), "[a b]"},
		{withContainers("{name: logs}, {name: a, env: [{name: KAFKA_HOST, value: kafka}]}"), "[a]"},
		{withContainers("{name: logs}, {name: a, " + args + ", livenessProbe: {tcpSocket: {port: 80}}}"), "[]"},
	} {
		for _, rewire := range []string{"--rewire", "--rewire=false"} {
			web := objects(t, generate(t, c.in, "--liveness-probe", rewire))["Deployment web"]
			var probed []any
			for _, item := range web.at("spec", "template", "spec", "containers").([]any) {
				if container := object(item.(map[string]any)); container.at("livenessProbe", "httpGet") != nil {
					probed = append(probed, container.at("name"))
					expect(t, container.at("livenessProbe"), wantProbe)
				}
			}
			expect(t, probed, c.want)
		}
	}
	if out := generate(t, bare); strings.Contains(out, "?consumers") {
		t.Errorf("added a probe without the flag:\n%s", out)
	}
}

func TestPatchHasOneEntryForProbeAndRewiring(t *testing.T) {
	file := cmdtest.File(t, "in.yaml", withContainers(`{name: a, args: ["kafka:9092"]}`))
	_, out, _ := call(t, nil, "manifest", file, "--upstream=kafka:9092", "--rewire", "--liveness-probe")
	expect(t, objects(t, out)["Deployment web"].at("spec", "template", "spec", "containers"),
		"[map[args:[127.0.0.1:19092] livenessProbe:"+wantProbe+" name:a]]")
}

func TestLivenessProbeFollowsTheHealthPort(t *testing.T) {
	in := withContainers(`{name: a, ports: [{containerPort: 19090}],
        livenessProbe: {httpGet: {path: "/livez?consumers", port: 19090}, periodSeconds: 7}}`)
	expect(t, objects(t, generate(t, in))["Deployment web"].at("spec", "template", "spec", "containers", 0,
		"livenessProbe"), "map[httpGet:map[path:/livez?consumers port:18990] periodSeconds:7]")
}
