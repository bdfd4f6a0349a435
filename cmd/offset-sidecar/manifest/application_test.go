package manifest

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jcmturner/gokrb5/v8/iana/etypeID"
	"github.com/jcmturner/gokrb5/v8/keytab"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
)

func TestBrokerAddressesAreFoundInVariablesAndFlags(t *testing.T) {
	login := loginFlag(t, "security.protocol=SSL")
	for _, c := range []struct{ name, value, want string }{
		{"KAFKA_BOOTSTRAP_SERVERS", "a:9092, b:9092", "127.0.0.1:19092"},
		{"spring.kafka.bootstrap-servers", "PLAINTEXT://a:9092", "PLAINTEXT://127.0.0.1:19092"},
		{"KAFKA_BROKERS", "$(KAFKA_HOST):$(KAFKA_PORT)", "127.0.0.1:19092"},
		{"KAFKA_URL", "[fd00::1]:9092", "127.0.0.1:19092"},
		{"KAFKA_BROKERS", "localhost:9092", "127.0.0.1:19092"},
		{"KAFKA_HOST", "kafka", "127.0.0.1"},
		{"KAFKA_BROKER_PORT", "9092", "19092"},
		{"SETTINGS", `{"kafka": "kafka.shop.svc:9092", "redis": "redis:6379"}`, `{"kafka": "127.0.0.1:19092", "redis": "redis:6379"}`},
		{"JAVA_OPTS", "-Xmx1g -Dbootstrap.servers=other:9093 -Dx=y:1234", "-Xmx1g -Dbootstrap.servers=127.0.0.1:19092 -Dx=y:1234"},
		{"", "wait-for 10.0.0.1:9092", "wait-for 127.0.0.1:19092"},
		{"--bootstrap-server", "other:9093", "127.0.0.1:19092"},
		{"", "exec tail --bootstrap-server other:9093 --topic t", "exec tail --bootstrap-server 127.0.0.1:19092 --topic t"},
		{"SPRING_KAFKA_SECURITY_PROTOCOL", "SASL_SSL", "PLAINTEXT"},
		{"", "--spring.kafka.security.protocol=SSL", "--spring.kafka.security.protocol=PLAINTEXT"},
		{"--security.protocol", "SSL", "PLAINTEXT"},
		// Addresses of other services, and values that are already correct.
		{"KAFKA_SECURITY_PROTOCOL", "SASL_PLAINTEXT", ""},
		{"KAFKA_BROKERS", "localhost:19092", ""},
		{"KAFKA_HOST", "localhost", ""},
		{"KAFKA_SCHEMA_REGISTRY_URL", "http://schemas:8081", ""},
		{"KAFKA_REST_URL", "http://rest:8082", ""},
		{"DATABASE_URL", "postgres://u:p@db:5432/kafka", ""},
		{"CELERY_BROKER_URL", "redis://redis:6379", ""},
		{"KAFKA_TOPIC", "orders", ""},
		{"", "10.0.0.11:9092", ""},
	} {
		container := fmt.Sprintf("args: [%q, %q]", c.name, c.value)
		path := []any{"spec", "containers", 0, "args", 1}
		if c.name != "" && !strings.HasPrefix(c.name, "-") {
			container = env(c.name + "=" + c.value)
			path = []any{"spec", "containers", 0, "env", 0, "value"}
		}

		// A protocol or a port changes only together with an address.
		if regexp.MustCompile(`(?i)protocol|_PORT=`).MatchString(c.name + "=" + c.value) {
			container += ", command: [--kafka-host, kafka]"
		}
		result := rewire(t, deployment("web", container), "kafka:9092,10.0.0.1:9092", login, assumed).succeeds()
		if got := result.pod("web", path...); got != cmp.Or(c.want, c.value) {
			t.Errorf("%s=%s: got %s", c.name, c.value, got)
		}
	}
}

func TestRewireKeepsALoginOnlyWhereItWorks(t *testing.T) {
	const plain = "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.username=u\nsasl.password=p\n"
	kerberos := "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=GSSAPI\nsasl.kerberos.principal=u@EXAMPLE.COM\n" +
		"sasl.kerberos.keytab=" + cmdtest.File(t, "u.keytab", keytabOf(t, "u", "EXAMPLE.COM"))
	t.Setenv("KRB5_CONFIG", cmdtest.File(t, "krb5.conf", "[realms]\nEXAMPLE.COM = {\nkdc = 127.0.0.1:1\n}\n"))
	for _, c := range []struct{ login, acls, before, want string }{
		{plain, "off", "SASL_PLAINTEXT", "SASL_PLAINTEXT"},
		{plain, "upstream", "SASL_SSL", "SASL_PLAINTEXT"},
		{kerberos, "off", "SASL_PLAINTEXT", "PLAINTEXT"},
	} {
		file := cmdtest.File(t, "job.yaml", "{apiVersion: batch/v1, kind: Job, metadata: {name: j}, spec: {template: {spec: "+
			"{containers: [{name: c, image: i, args: ['kafka:9093'], "+
			"env: [{name: SECURITY_PROTOCOL, value: "+c.before+"}]}]}}}}")
		code, out, stderr := call(t, nil, "manifest", file, "--full", "--rewire", "--upstream", "kafka:9093",
			"--client-acls", c.acls, "--upstream-config", cmdtest.File(t, "client.properties", c.login))
		if code != 0 {
			t.Fatal(stderr)
		}
		if got := variablesOf(objects(t, out)["Job j"], "containers", "c")["SECURITY_PROTOCOL"]; got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func keytabOf(t *testing.T, user, realm string) string {
	keys := keytab.New()
	err := keys.AddEntry(user, realm, "password", time.Now(), 1, etypeID.AES256_CTS_HMAC_SHA1_96)
	content, marshalErr := keys.Marshal()
	if err = errors.Join(err, marshalErr); err != nil {
		t.Fatal(err)
	}
	return string(content)
}

// variablesOf returns a container's variables that have a literal value.
func variablesOf(pod object, list string, name string) map[string]any {
	all := map[string]any{}
	for _, c := range pod.at("spec", "template", "spec", list).([]any) {
		if c := object(c.(map[string]any)); c.at("name") == name && c.at("env") != nil {
			for _, e := range c.at("env").([]any) {
				all[object(e.(map[string]any)).at("name").(string)] = object(e.(map[string]any)).at("value")
			}
		}
	}
	return all
}

func TestManifestRewiresDirectBrokerConnections(t *testing.T) {
	file := cmdtest.File(t, "web.yaml", wired)
	login := loginFlag(t, "security.protocol=SSL")
	code, out, stderr := call(t, nil, "manifest", file, "--full", "--upstream", "kafka:9092", login)
	if code != 0 || strings.Count(out, "kafka:9092") != strings.Count(wired, "kafka:9092")+1 {
		t.Fatalf("the application was changed without --rewire\n%s%s", out, stderr)
	}
	for _, want := range []string{"--rewire", "KAFKA_SECURITY_PROTOCOL: SSL → PLAINTEXT\n",
		"container migrate, command line: kafka:9092 → 127.0.0.1:19092\n",
		"container web, KAFKA_BROKERS: kafka:9092,other-0.kafka:9093 →",
		"container web, CONSUMER_OPTS: other-0.kafka:9093 → 127.0.0.1:19092\n",
		"container web, SPRING_KAFKA_BOOTSTRAP_SERVERS: from the ConfigMap elsewhere →", "container worker, KAFKA_URL: kafka:9092 from the ConfigMap here →",
		"container agent, KAFKA_BOOTSTRAP_SERVERS, KAFKA_BROKERS, SPRING_KAFKA_BOOTSTRAP_SERVERS: may be set from the Secret hidden", "kafka:9092 in application.yml of the ConfigMap files\n"} {
		if !strings.Contains(stderr, want) {
			t.Errorf("no %q in\n%s", want, stderr)
		}
	}
	for _, full := range []string{"--full=false", "--full"} {
		code, out, stderr = call(t, nil, "manifest", file, full, "--upstream", "kafka:9092", "--rewire", login, assumed)
		if code != 0 {
			t.Fatal(stderr)
		}
		pod := objects(t, out)["Deployment web"]
		for container, names := range map[string][]string{"web": {"KAFKA_BROKERS", "SPRING_KAFKA_BOOTSTRAP_SERVERS"},
			"worker": {"KAFKA_URL"}, "agent": settings.BootstrapEnvVars} {
			has := variablesOf(pod, "containers", container)
			for _, name := range names {
				if has[name] != "127.0.0.1:19092" {
					t.Errorf("%s: %s of %s is %v", full, name, container, has[name])
				}
			}
		}
		if !strings.Contains(out, `127.0.0.1:19092"]`) && !strings.Contains(out, "- 127.0.0.1:19092\n") {
			t.Errorf("the command was not rewired\n%s", out)
		}
		if strings.Contains(out, "valueFrom: null") != (full == "--full=false") { // otherwise the patched entry would have both value and valueFrom
			t.Errorf("%s", out)
		}
	}
	again := cmdtest.File(t, "again.yaml", out)
	if code, out, stderr = call(t, nil, "manifest", again, "--upstream", "kafka:9092", login); code != 0 || !strings.Contains(stderr, "already connects to the sidecar") {
		t.Errorf("%d %s%s", code, out, stderr)
	}
}

func TestSidecarAvoidsApplicationPorts(t *testing.T) {
	file := cmdtest.File(t, "web.yaml", strings.Replace(bare, "image: w}", "image: w, ports: [{containerPort: 19090}, {containerPort: 19091}, {containerPort: 19100}], livenessProbe: {tcpSocket: {port: 7946}}}", 1))
	code, out, stderr := call(t, nil, "manifest", file, "--full", "--upstream", "kafka:9092")
	if code != 0 || !strings.Contains(stderr, "127.0.0.1:20092") {
		t.Fatal(stderr)
	}
	all := objects(t, out)
	sidecar := all["Deployment web"].at("spec", "template", "spec", "initContainers", 0)
	startsInPod(t, sidecar)
	c := object(sidecar.(map[string]any))
	for _, arg := range []string{"--http=:18990", "--gossip=:7846", "--join=web-sidecars:7846"} {
		if !slices.Contains(c.at("args").([]any), any(arg)) {
			t.Errorf("no %s in %v", arg, c.at("args"))
		}
	}
	if c.at("readinessProbe", "httpGet", "port") != 18990 || c.at("env", 0, "value") != "127.0.0.1:18991" || c.at("env", 1, "value") != "127.0.0.1:20092" ||
		all["Service web-sidecars"].at("spec", "ports", 0, "port") != 7846 {
		t.Errorf("%s", out)
	}
	if code, _, stderr = call(t, nil, "manifest", file, "--upstream", "kafka:9092", "--listen", "127.0.0.1:19100"); code != exit.Usage || !strings.Contains(stderr, "--listen 127.0.0.1:19100: the application already uses that port") {
		t.Errorf("%d %s", code, stderr)
	}
}

func TestManifestPatchesAllOrNamedWorkloads(t *testing.T) {
	other := strings.NewReplacer("name: web,", "name: worker,", "app: web", "app: worker").Replace(bare)
	for form, content := range map[string]string{
		"documents": bare + "---\n" + other,
		"a List":    "kind: List\nitems:\n  - " + strings.ReplaceAll(strings.TrimSpace(bare), "\n", "\n    ") + "\n  - " + strings.ReplaceAll(strings.TrimSpace(other), "\n", "\n    ") + "\n",
	} {
		file := cmdtest.File(t, "all.yaml", content)
		code, out, stderr := call(t, nil, "manifest", file, "--full", "--upstream", "kafka:9092")
		if code != 0 {
			t.Fatalf("%s: %s", form, stderr)
		}
		all := objects(t, out)
		for _, name := range []string{"web", "worker"} {
			if all["Deployment "+name].at("spec", "template", "spec", "initContainers", 0, "name") != "offset-sidecar" || all["Service "+name+"-sidecars"] == nil {
				t.Errorf("%s: %s has no sidecar\n%s", form, name, out)
			}
		}
		code, out, stderr = call(t, nil, "manifest", file, "--name", "deployment/worker", "--upstream", "kafka:9092", "--cluster", "w")
		if all = objects(t, out); code != 0 || len(all) != 1 || all["Deployment worker"] == nil {
			t.Errorf("%s: %s%s", form, out, stderr)
		}
	}
}

func TestManifestPreservesCRLF(t *testing.T) {
	file := cmdtest.File(t, "web.yaml", strings.ReplaceAll(bare, "\n", "\r\n"))
	code, out, stderr := call(t, nil, "manifest", file, "--full", "--upstream", "kafka:9092")
	if code != 0 || strings.Count(out, "\n") != strings.Count(out, "\r\n") || strings.Contains(out, "\r\r") || !strings.Contains(out, "# kept\r\n") {
		t.Errorf("%q %s", out, stderr)
	}
}

const wired = `apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      initContainers:
        - {name: migrate, image: m, command: [migrate, --brokers, "kafka:9092"]}
      containers:
        - name: web
          image: w
          env:
            - {name: KAFKA_BROKERS, value: "kafka:9092,other-0.kafka:9093"} # all of them
            - {name: CONSUMER_OPTS, value: "--broker other-0.kafka:9093 --metrics stats:8125"}
            - name: SPRING_KAFKA_BOOTSTRAP_SERVERS
              valueFrom: {configMapKeyRef: {name: elsewhere, key: brokers}}
            - {name: LOG, value: debug}
            - {name: KAFKA_SECURITY_PROTOCOL, value: SSL}
        - name: worker
          image: w
          envFrom: [{configMapRef: {name: here}}]
          volumeMounts: [{name: files, mountPath: /config}]
        - name: agent
          image: a
          envFrom: [{secretRef: {name: hidden}}]
      volumes: [{name: files, configMap: {name: files}}]
---
kind: ConfigMap
metadata: {name: here}
data: {KAFKA_URL: "kafka:9092", OTHER: "x:1"}
---
kind: ConfigMap
metadata: {name: files}
data: {application.yml: "spring.kafka.bootstrap-servers: kafka:9092"}
`

func TestRewireReplacesOnlyAddressesFromExternalSecrets(t *testing.T) {
	const addr = "127.0.0.1:19092"
	expectRewired(t, map[string]any{"KAFKA_HOST": addr}) // there is no variable for the port
	expectRewired(t, map[string]any{
		"KAFKA_BROKERS": addr, "KAFKA_BROKER_LIST": addr, "KAFKA_BROKER_ADDRESS": addr, "KAFKA_BOOTSTRAP": addr,
		"KAFKA_BOOTSTRAP_SERVERS_CONFIG": addr, "KAFKA_URL": addr, "KAFKA_HOSTS": addr, "KAFKA": addr,
		"KAFKA_HOST": "127.0.0.1", "KAFKA_BOOTSTRAP_HOST": "127.0.0.1", "REDPANDA_HOST": "127.0.0.1",
		"KAFKA_PORT": "19092", "KAFKA_BROKER_PORT": "19092", "KAFKA_BOOTSTRAP_PORT": "19092",
		"KAFKA_BROKER_PASSWORD": nil, "KAFKA_BROKER_USERNAME": nil, "KAFKA_BOOTSTRAP_TIMEOUT": nil, "DB_HOST": nil,
	})
}

// expectRewired rewires a container whose variables come from an external Secret. nil means unchanged.
func expectRewired(t *testing.T, want map[string]any) {
	t.Helper()
	env := ""
	for name := range want {
		env += "{name: " + name + ", valueFrom: {secretKeyRef: {name: elsewhere, key: k}}},"
	}
	file := cmdtest.File(t, "job.yaml", "{apiVersion: batch/v1, kind: Job, metadata: {name: j}, "+
		"spec: {template: {spec: {containers: [{name: c, image: i, env: ["+env+"]}]}}}}")
	code, out, stderr := call(t, nil, "manifest", file, "--full", "--rewire", assumed, "--upstream", "kafka:9092")
	if code != 0 {
		t.Fatal(stderr)
	}
	got := variablesOf(objects(t, out)["Job j"], "containers", "c")
	for name, value := range want {
		if got[name] != value {
			t.Errorf("%s: got %#v, want %#v", name, got[name], value)
		}
	}
}
