package manifest

import (
	"fmt"
	"strings"
	"testing"
)

// follow is like rewire, with --upstream-from in place of --upstream.
func follow(t *testing.T, input, variable string, flags ...string) outcome {
	return rewire(t, input, "", append(flags, "--upstream-from", variable)...)
}

func TestSidecarTakesItsBrokersFromWhereTheApplicationDid(t *testing.T) {
	const fromMap = "valueFrom:map[configMapKeyRef:map[key:SEEDS name:c]]"
	const fromSecret = "valueFrom:map[secretKeyRef:map[key:SEEDS name:s]]"
	for _, c := range []struct{ input, flag, definition, values string }{
		{withEnvFrom + brokersInMap, "SEEDS", fromMap, "SIDECAR"},
		{withEnvFrom, "SEEDS", fromMap, "SIDECAR"},
		{deployment("web", "envFrom: [{prefix: A_, secretRef: {name: s}}]"), "A_SEEDS", fromSecret, "SIDECAR"},
		{deployment("web", env("SEEDS", "OUT_KAFKA=b:9092")), "SEEDS", fromSecret, "SIDECAR b:9092"},
		{deployment("web", env("SEEDS=a:9092,b:9092", "WAIT=b:9092")), "SEEDS", "a:9092,b:9092", "SIDECAR SIDECAR"},
		{deployment("web", env("SEEDS", "URL=$(SEEDS):9092")), "URL", fromSecret, "<nil> SIDECAR"},
		{deployment("web", env("SEEDS", "PORT=9092")), "SEEDS:PORT", fromSecret, "127.0.0.1 19092"},
		{deployment("web", env("HOST=kafka", "PORT=9092")), "HOST:PORT", "value:kafka", "127.0.0.1 19092"},
	} {
		result := follow(t, c.input, c.flag).succeeds().neverSays("Warning")
		expect(t, result.values(), c.values)
		expect(t, result.pod("web", "spec", "initContainers", 0, "args", 1),
			"--upstream=$("+strings.ReplaceAll(c.flag, ":", "):$(")+")")
		if got := fmt.Sprint(result.pod("web", "spec", "initContainers", 0)); !strings.Contains(got, c.definition) {
			t.Errorf("no %s in %s", c.definition, got)
		}
		expect(t, follow(t, result.stdout, c.flag).succeeds().stdout, result.stdout)
	}
}

func TestUnusableUpstreamVariableIsRefused(t *testing.T) {
	for container, want := range map[string]string{
		env("KAFKA_URL=kafka:9092"):         "Name one of these, or use --upstream:\n  container web, KAFKA_URL",
		env("SEEDS=PLAINTEXT://kafka:9092"): "without a scheme",
		env("SEEDS=kafka"):                  "KAFKA_HOST:KAFKA_PORT",
		env("SEEDS="):                       "SEEDS is empty",
		env("SEEDS=127.0.0.1:19092"):        "already the sidecar's address",

		"envFrom: [configMapRef: {name: c}, secretRef: {name: s}]": "from the ConfigMap c or from the Secret s",
	} {
		follow(t, deployment("web", container), "SEEDS").refuses("--upstream-from SEEDS: ", want)
	}
	follow(t, withEnvFrom, "kafka:9092").refuses("expected the name")
	follow(t, withEnvFrom, "SEEDS", "--default-deny=both").refuses("the brokers' port")
	rewire(t, withEnvFrom, "kafka:9092", "--upstream-from=SEEDS", "--default-deny=both").succeeds()
}

func TestBrokersInASecretAreCheckedButNotPrinted(t *testing.T) {
	input := deployment("web", env("SEEDS")) + document("Secret", "s", "stringData: {SEEDS: 'private:443'}")
	follow(t, input, "SEEDS").refuses("needs TLS").neverSays("private:")
	result := follow(t, input, "SEEDS", loginFlag(t, plainLogin)).succeeds().neverSays("private")
	expect(t, strings.Count(result.stdout, "private"), "1")
	follow(t, result.stdout, "SEEDS").refuses("has a login, which it would lose")
}

func TestLiteralInPlaceOfAReferenceIsRefused(t *testing.T) {
	const warning = "every overlay or environment will reach kafka:9092"
	rewire(t, withEnvFrom+brokersInMap, "kafka:9092").refuses(warning, "--rewire --upstream-from SEEDS\n")
	rewire(t, withEnvFrom, "kafka:9092").refuses(warning, "each environment its own").neverSays("VARIABLE")
	rewire(t, follow(t, withEnvFrom, "SEEDS").stdout, "kafka:9092").refuses(warning, "--upstream-from SEEDS\n")
	rewire(t, withEnvFrom+document("ConfigMap", "c", "data: {KAFKA_HOST: kafka, KAFKA_PORT: '9092'}"), "kafka:9092").
		refuses(warning, "--upstream-from KAFKA_HOST:KAFKA_PORT\n")
	for _, container := range []string{"args: ['--brokers=kafka:9092']", env("KAFKA_URL=PLAINTEXT://kafka:9092")} {
		rewire(t, deployment("web", container), "kafka:9092", "--full=false", "--component", t.TempDir()).
			refuses(warning, "a component of its own").neverSays("--upstream-from")
	}
	rewire(t, client, "kafka:9092").succeeds().neverSays(warning)

	twoKeys := document("ConfigMap", "c", "data: {SEEDS: 'kafka:9092', AUDIT: 'kafka:9092'}")
	follow(t, withEnvFrom+twoKeys, "SEEDS").refuses("whatever an environment sets:\n  container web, AUDIT")
}

func TestWorkloadWithoutTheVariableGetsNoSidecar(t *testing.T) {
	input := withEnvFrom + brokersInMap + deployment("front", "envFrom: [secretRef: {name: s}]")
	result := follow(t, input, "SEEDS").succeeds("only with --name: Deployment/front")
	expect(t, result.pod("front", "spec", "initContainers"), "<nil>")
}

func TestKEDAGetsNoLiteralInPlaceOfAReference(t *testing.T) {
	scaler := func(variable string) string {
		return document("ScaledObject", "lag", "spec: {scaleTargetRef: {name: web}, "+
			"triggers: [metadata: {bootstrapServersFromEnv: "+variable+"}]}")
	}
	follow(t, withEnvFrom+scaler("SEEDS"), "SEEDS").refuses("KEDA_UPSTREAM")
	input := deployment("web", env("SEEDS=kafka:9092", "KEDA_UPSTREAM=kafka:9092")) + scaler("KEDA_UPSTREAM")
	expect(t, follow(t, input, "SEEDS").succeeds().values(), "SIDECAR kafka:9092")
}

func TestUncertainUpstreamVariableIsReported(t *testing.T) {
	overridable := deployment("web", "envFrom: [configMapRef: {name: c}, secretRef: {name: s}]")
	follow(t, overridable+brokersInMap, "SEEDS").refuses("if the Secret s overrides SEEDS")
	final := deployment("web", "envFrom: [secretRef: {name: s}, configMapRef: {name: c}]")
	follow(t, final+brokersInMap, "SEEDS").succeeds().neverSays("Warning")

	optional := strings.Replace(deployment("web", env("SEEDS")), "key:", "optional: true, key:", 1)
	follow(t, optional, "SEEDS").succeeds("Warning: SEEDS is optional")
}
