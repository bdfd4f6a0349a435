package manifest

import (
	"encoding/base64"
	"strings"
	"testing"
)

// The variables of each case are separated by |. A second run must change nothing.
func TestRewireChangesOnlyTheUpstreamCluster(t *testing.T) {
	for _, c := range []struct{ upstream, variables, want string }{
		// Addresses.
		{"a:9092", "IN=a:9092|OUT_BOOTSTRAP_SERVERS=b:9092", "SIDECAR b:9092"},
		{"kafka.prod:9092", "A=kafka.prod.svc:9092|B=kafka.audit:9092|C=kafka:9092",
			"SIDECAR kafka.audit:9092 kafka:9092"},
		{"kafka:9092", "A=kafka.shop.svc.cluster.local:9092|KAFKA_URL=kafka.audit:9092", "SIDECAR kafka.audit:9092"},
		{"a:9092", "IN_KAFKA_BROKERS|OUT_KAFKA_BROKERS=b:9092", "SIDECAR b:9092"},
		{"a:9092", "KAFKA_BROKERS=a:9092|OUT=b|OUT_KAFKA_BROKERS=$(OUT):9092", "SIDECAR b $(OUT):9092"},
		{"a:9092", `KAFKA_BROKERS=["a2:9092", "a:9092", "a3:9092"]`, `["SIDECAR", "SIDECAR", "SIDECAR"]`},
		{"a:9092", "KAFKA_HOST=a|KAFKA_PORT=9092|OUT_KAFKA_HOST=b|OUT_KAFKA_PORT=9092", "127.0.0.1 19092 b 9092"},
		{"a:9092", "KAFKA_BROKERS=a:9092|KAFKA_BROKER_PASSWORD=me:1234", "SIDECAR me:1234"},
		{"a:9092", "KAFKA_BROKERS=a:9092|KAFKA_ADVERTISED_LISTENERS=SSL://a:9092", "SIDECAR SSL://a:9092"},
		{"a:9092", "KAFKA_HOST=a|KAFKA_PORT|DB=jdbc:postgresql://a:5432/x",
			"127.0.0.1 19092 jdbc:postgresql://a:5432/x"},
		{"alias:9092", "KAFKA_HOST=a|REGISTRY=http://a:8081|ZK=a:2181", "127.0.0.1 http://a:8081 a:2181"},
		{"alias:9092", "KAFKA_URL=a:9092|API=http://b:9092|BIND=0.0.0.0:9095", "SIDECAR http://b:9092 0.0.0.0:9095"},
		{"a:9092", "KAFKA_HOST|KAFKA_PORT|IN=$(KAFKA_HOST):$(KAFKA_PORT)|OPTS=-h $(KAFKA_HOST)",
			"127.0.0.1 19092 $(KAFKA_HOST):$(KAFKA_PORT) -h $(KAFKA_HOST)"},
		{"a:9092", "KAFKA_URL=a:9092|A=$(B)|B=$(A)", "SIDECAR $(B) $(A)"},

		// Protocols.
		{"a:9096", "KAFKA_URL=kafka+ssl://a:9096,kafka+ssl://b:9096", "kafka://SIDECAR"},
		{"a:9093", "KAFKA_URL=a:9093|P=SSL|Q=$(P)|SECURITY_PROTOCOL=$(Q)", "SIDECAR SSL $(P) PLAINTEXT"},
		{"a:9093", "KAFKA_URL=a:9093|TLS=true|KAFKA_TLS=$(TLS)", "SIDECAR true false"},
		{"a:9093", "KAFKA_URL=a:9093|SECURITY_PROTOCOL=SSL|AUDIT=b:9093|AUDIT_SECURITY_PROTOCOL=SSL",
			"SIDECAR PLAINTEXT b:9093 SSL"},
		{"a:9093", `IN=a:9093|J={"kafka":{"security":{"protocol":"SSL"}},"mail":{"security":{"protocol":"SSL"}}}`,
			`SIDECAR {"kafka":{"security":{"protocol":"PLAINTEXT"}},"mail":{"security":{"protocol":"SSL"}}}`},
		{"a:9093", "IN=a:9093|IN_SECURITY_PROTOCOL=SSL|OUT=b:9093|OUT_SECURITY_PROTOCOL=SSL",
			"SIDECAR PLAINTEXT b:9093 SSL"},
		{"a:9093", "KAFKA_URL=a:9093|OUT_KAFKA_URL=b:9093|OUT_SECURITY_PROTOCOL=SSL", "SIDECAR b:9093 SSL"},
		{"a:9093", "KAFKA_URL=a:9093|SECURITY_PROTOCOL=SSL|AUDIT_SECURITY_PROTOCOL=SSL", "SIDECAR PLAINTEXT SSL"},
		{"a:9093", "KAFKA_URL=a:9093|SECURITY_PROTOCOL=SSL|CONSUMER_SECURITY_PROTOCOL=SSL",
			"SIDECAR PLAINTEXT PLAINTEXT"},
		{"a:9093", "KAFKA_URL=a:9093|SECURITY_PROTOCOL=SSL|ALERTS=alertmanager:9093",
			"SIDECAR PLAINTEXT alertmanager:9093"},
		{"a:9093", "KAFKA_SECURITY_PROTOCOL=SSL", "SSL"},
		{"a:9093", "Kafka__BootstrapServers=a:9093|Kafka__SecurityProtocol=SaslSsl", "SIDECAR Plaintext"},
		{"a:9093", "KAFKA_URL=a:9093|KAFKA_TLS_ENABLED=true|DB_TLS_ENABLED=true", "SIDECAR false true"},
		{"a:9093", "KAFKA_URL=SASL_SSL://a:9093,SASL_SSL://a2:9093|MQ=ssl://mq:61617",
			"PLAINTEXT://SIDECAR ssl://mq:61617"},
		{"a:9093", "OPTS=-Dbootstrap.servers=a:9093 -Dsecurity.protocol=SSL",
			"-Dbootstrap.servers=SIDECAR -Dsecurity.protocol=PLAINTEXT"},
		{"a:9093", "KAFKA=SecurityProtocol=Ssl;BootstrapServers=a:9093",
			"SecurityProtocol=Plaintext;BootstrapServers=SIDECAR"},
		{"a:9093", `JSON={"security.protocol":"SSL","bootstrap.servers":"a:9093"}`,
			`{"security.protocol":"PLAINTEXT","bootstrap.servers":"SIDECAR"}`},
	} {
		t.Run(c.variables, func(t *testing.T) {
			input := deployment("web", env(strings.Split(c.variables, "|")...))
			for range 2 {
				result := rewire(t, input, c.upstream, loginFlag(t, "security.protocol=SSL"), assumed).succeeds()
				expect(t, result.values(), c.want)
				input = result.stdout
			}
		})
	}
}

func TestOtherClustersAreReported(t *testing.T) {
	input := deployment("web",
		env("IN=a:9092", "OUT_BOOTSTRAP_SERVERS=b:9093", "OUT_SECURITY_PROTOCOL=SSL", "DB=db:5432"))
	rewire(t, input, "a:9092").succeeds("left alone", "OUT_BOOTSTRAP_SERVERS: b:9093\n").neverSays("db:5432")
}

func TestAmbiguousClustersAreRefused(t *testing.T) {
	input := deployment("web", env("IN_KAFKA_URL=kafka.prod:9092", "OUT_KAFKA_URL=kafka.audit:9092"))
	rewire(t, input, "c:9092").refuses("several clusters", "--upstream kafka.prod:9092")
	rewire(t, strings.Replace(input, ", namespace: shop", "", 1), "kafka:9092").refuses("several clusters")

	input = deployment("web", env("IN_KAFKA_URL=a:9093", "OUT_KAFKA_URL=b:9093", "SECURITY_PROTOCOL=SSL"))
	rewire(t, input, "a:9093", loginFlag(t, "security.protocol=SSL")).refuses("one setting", "SECURITY_PROTOCOL: SSL")
}

func TestChangesThatBreakAnotherConnectionAreRefused(t *testing.T) {
	for _, c := range []struct{ variables, want string }{
		{"IN=alias:9092|OUT_BOOTSTRAP_SERVERS=b:9092", "--upstream alias:9092"},
		{"KAFKA_URL=a:9093|KAFKA_SECURITY_PROTOCOL=SSL|AUDIT=b:9093", "AUDIT: b:9093"},
		{"KAFKA_HOST=a|KAFKA_PORT=9093|SCHEMAS=http://$(KAFKA_HOST):8081", "SCHEMAS: $(KAFKA_HOST):8081"},
		{"KAFKA_HOST|KAFKA_PORT|H=$(KAFKA_HOST)|SCHEMAS=https://$(H)/schemas", "SCHEMAS: $(H)"},
		{"KAFKA_HOST=a|KAFKA_PORT=9093|OUT_KAFKA_URL=b:$(KAFKA_PORT)", "OUT_KAFKA_URL: b:$(KAFKA_PORT)"},
		{"IN=a:9093|KAFKA_TLS=true|OUT=b:9093|OUT_KAFKA_TLS=$(KAFKA_TLS)", "OUT_KAFKA_TLS: $(KAFKA_TLS)"},
	} {
		t.Run(c.variables, func(t *testing.T) {
			input := deployment("web", env(strings.Split(c.variables, "|")...))
			login := loginFlag(t, "security.protocol=SSL")
			rewire(t, input, "a:9093", login).refuses(c.want)
			rewire(t, input, "a:9093", login, "--rewire=false").succeeds()
		})
	}
}

func TestUncertainSideEffectsOnlyWarn(t *testing.T) {
	input := deployment("web", env("KAFKA_URL=a:9093", "SECURITY_PROTOCOL=SSL", "BACKEND=b:9095"))
	rewire(t, input, "a:9093", loginFlag(t, "security.protocol=SSL")).succeeds("the protocol that --rewire changes")

	input = withMountedFile("schemas: http://${KAFKA_HOST}:8081")
	input = strings.Replace(input, "volumeMounts", env("KAFKA_HOST=a")+", volumeMounts", 1)
	rewire(t, input, "a:9092").succeeds("a variable that --rewire changes")
}

func TestSecretsAreNeverCopied(t *testing.T) {
	const options = "-Dbootstrap.servers=kafka:9092 -Dpassword=hunter2"
	for _, data := range []string{
		"stringData: {JAVA_OPTS: '" + options + "'}",
		"stringData: {JAVA_OPTS: 'kafka://me:hunter2@kafka:9092'}",
		"data: {JAVA_OPTS: " + base64.StdEncoding.EncodeToString([]byte(options)) + "}",
	} {
		for _, container := range []string{env("JAVA_OPTS"), "envFrom: [secretRef: {name: s}]"} {
			input := deployment("web", container) + document("Secret", "s", data)
			rewire(t, input, "kafka:9092").refuses("JAVA_OPTS: from the Secret s").neverSays("hunter2")
			rewire(t, input, "kafka:9092", "--rewire=false").succeeds().neverSays("hunter2")
		}
	}
}

func TestAddressAloneIsRewiredEvenFromASecret(t *testing.T) {
	for _, data := range []string{"stringData: {KAFKA_URL: 'kafka:9092'}", "data: {KAFKA_URL: ZHVtbXk=}", "data: {}"} {
		input := deployment("web", env("KAFKA_URL")) + document("Secret", "s", data)
		expect(t, rewire(t, input, "kafka:9092", assumed).succeeds().values(), "SIDECAR")
	}
}

func TestOverrideComesBeforeTheVariablesThatUseIt(t *testing.T) {
	input := deployment("web", "envFrom: [configMapRef: {name: c}], "+env("OPTS=-b $(KAFKA_URL)")) +
		document("ConfigMap", "c", "data: {KAFKA_URL: 'kafka:9092'}")
	expect(t, rewire(t, input, "kafka:9092", assumed).succeeds().values(), "SIDECAR -b $(KAFKA_URL)")
}

func TestAMatchAnywhereProtectsOtherClusters(t *testing.T) {
	input := withMountedFile("brokers: a:9092")
	input = strings.Replace(input, "volumeMounts", env("KAFKA_URL=b:9092")+", volumeMounts", 1)
	expect(t, rewire(t, input, "a:9092").succeeds().values(), "b:9092")

	input = deployment("web", env("KAFKA_URL=kafka.audit:9092")) + deployment("orders", env("KAFKA_URL=kafka:9092"))
	input = strings.ReplaceAll(input, ", namespace: shop", "")
	expect(t, rewire(t, input, "kafka:9092").succeeds().values(), "kafka.audit:9092")
}

func TestIPv6OnlyPodsUseLocalhost(t *testing.T) {
	for container, want := range map[string]string{
		env("KAFKA_URL=kafka:9092"):                                       "localhost:19092",
		env("KAFKA_URL=127.0.0.1:19092"):                                  "localhost:19092",
		env("KAFKA_HOST=kafka", "KAFKA_PORT=9092"):                        "localhost 19092",
		env("KAFKA_HOST=127.0.0.1", "KAFKA_PORT=19092"):                   "localhost 19092",
		env("KAFKA_URL=kafka:9092") + ", ports: [{containerPort: 19092}]": "localhost:20092",
	} {
		result := outcome{t: t, stdout: generate(t, deployment("web", container), "--rewire", "--ipv6-only")}
		expect(t, result.values(), want)
		expect(t, result.pod("web", "spec", "initContainers", 0, "args", 2), "--advertise-clients=localhost")
	}
}

func TestGuessedVariablesAreCalledGuesses(t *testing.T) {
	rewire(t, withEnvFrom, "kafka:9092", assumed).succeeds("are guesses",
		"kubectl get configmap c -n shop -o yaml > web-live-config.yaml\n", "in.yaml web-live-config.yaml --full")
	rewire(t, deployment("web", "envFrom: [secretRef: {name: s}]"), "kafka:9092", assumed).
		succeeds("are guesses", "the Secret s").neverSays("kubectl get")
	rewire(t, withEnvFrom+brokersInMap, "kafka:9092", assumed).succeeds().neverSays("guess")
}

func TestFailOnWarningPrintsNoResult(t *testing.T) {
	const flag = "--fail-on-warning"
	rewire(t, client, "kafka:9092", flag).succeeds()
	rewire(t, withEnvFrom, "kafka:9092", flag, assumed).refuses("are guesses")
	rewire(t, bare, "kafka:9092", flag).refuses("No broker address found")
	rewire(t, client, "kafka:9092", flag, "--default-deny=none").refuses("endPort")
}

func TestSharedFileIsToBeCopied(t *testing.T) {
	input := withMountedFile("bootstrap-servers: kafka:9092")
	rewire(t, input, "kafka:9092").succeeds("change them to 127.0.0.1:19092 manually")

	input += deployment("mail", "volumeMounts: [{name: v, mountPath: /etc/mail}]",
		"volumes: [{name: v, projected: {sources: [{configMap: {name: c}}]}}]")
	input += deployment("unrelated", "image: x", "volumes: [{name: v, secret: {secretName: c}}]")
	rewire(t, input, "kafka:9092", "--name", "web").
		succeeds("mount a copy", "Do not change the ConfigMap c itself", "Deployment/web", "Deployment/mail").
		neverSays("Deployment/unrelated")

	twice := strings.Replace(withMountedFile("bootstrap-servers: kafka:9092"), "volumes: [", "volumes: [{name: w, configMap: {name: c}}, ", 1)
	rewire(t, twice, "kafka:9092").succeeds("change them to 127.0.0.1:19092 manually")
}
