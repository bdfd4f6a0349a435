package manifest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
)

const gapFile = `{"version": 1, "group": "billing", "ranges": [
	{"topic": "orders", "partition": 0, "start": 0, "stop": 90},
	{"topic": "orders", "partition": 0, "start": 91, "stop": 101}]}`

const kafkaFlag = "--upstream=kafka:9092"

var directEnv = env("KAFKA_BROKERS=kafka:9092")

// backfill runs 'manifest --backfill'.
func backfill(t *testing.T, input string, flags ...string) outcome {
	args := []string{"manifest", cmdtest.File(t, "in.yaml", input), "--backfill", cmdtest.File(t, "gap.json", gapFile)}
	code, stdout, stderr := call(t, nil, append(args, flags...)...)
	return outcome{t, code, stdout, stderr}
}

// job returns the value at a path in the Job, as text.
func (o outcome) job(path ...any) string {
	for name, object := range objects(o.t, o.stdout) {
		if strings.HasPrefix(name, "Job ") {
			return fmt.Sprint(object.at(path...))
		}
	}
	return ""
}

// jobHas checks that the output has the texts, in this order.
func (o outcome) jobHas(texts ...string) outcome {
	o.t.Helper()
	rest := o.stdout
	for _, text := range texts {
		var found bool
		if _, rest, found = strings.Cut(rest, text); !found {
			o.t.Fatalf("no %q at its place in:\n%s", text, o.stdout)
		}
	}
	return o
}

func (o outcome) jobLacks(texts ...string) outcome {
	o.t.Helper()
	for _, text := range texts {
		if strings.Contains(o.stdout, text) {
			o.t.Errorf("unexpected %q in:\n%s", text, o.stdout)
		}
	}
	return o
}

func TestBackfillJobSharesNothingWithProduction(t *testing.T) {
	input := deployment("web", `env: [{name: KAFKA_BROKERS, value: "kafka:9092"},
		  {name: GROUP, valueFrom: {fieldRef: {fieldPath: "metadata.labels['app']"}}}],
		  ports: [{containerPort: 80, hostPort: 80}], livenessProbe: {tcpSocket: {port: 80}}`,
		"initContainers: [{name: migrate}]", "subdomain: web", "schedulingGroup: {podGroupName: web}",
		"affinity: {podAntiAffinity: {}}")
	input = strings.ReplaceAll(input, "\t", "    ") + document("Service", "web", "spec: {selector: {app: web}}")

	o := backfill(t, input, kafkaFlag, "--parts=4", "--workers=2", "--rate=50", "--join=peers").
		succeeds("100 offsets of group billing in 4 parts, 2 at a time", "Order is given up", "ignores --join").
		jobHas("immutable: true", `"stop": 101`, "completions: 4", "parallelism: 2").
		jobHas("- check", "--parts=4", "--rate=50").
		jobHas("- run", "name: migrate", "name: web", "restartPolicy: Always").
		jobLacks("app: web", "kind: Service", "Deployment", "hostPort", "livenessProbe", "subdomain", "AntiAffinity",
			"schedulingGroup", "peers")

	want := "[map[name:KAFKA_BROKERS value:127.0.0.1:19092] map[name:GROUP value:web]]"
	if got := o.job("spec", "template", "spec", "initContainers", 4, "env"); got != want {
		t.Errorf("the application's variables are %s, want %s", got, want)
	}
	if name := o.job("metadata", "name"); name == backfill(t, input, kafkaFlag, "--parts=5").job("metadata", "name") {
		t.Errorf("Jobs with different parts are both named %s", name)
	}
}

func TestBackfillReplacesTheSidecarButKeepsItsLogin(t *testing.T) {
	login := loginFlag(t, "security.protocol=SASL_SSL", "sasl.mechanism=PLAIN", "sasl.username=u",
		"sasl.password=${env:PASSWORD}", "config.providers=env",
		"config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider")
	direct := deployment("web", env("KAFKA_BROKERS=kafka:9092", "KAFKA_SECURITY_PROTOCOL=SASL_SSL", "PASSWORD"))
	withSidecar := rewire(t, direct, "kafka:9092", login, "--image=ours:1", "--listen=127.0.0.1:29092").succeeds().stdout

	for _, o := range []outcome{
		backfill(t, withSidecar),
		backfill(t, withSidecar, kafkaFlag, login),
		backfill(t, direct, kafkaFlag, login, "--image=ours:1", "--listen=127.0.0.1:29092"),
	} {
		o.succeeds().neverSays("Warning").
			jobHas("- run", kafkaFlag, "--upstream-config=/kafka/client.properties", "--listen=127.0.0.1:29092",
				"key: PASSWORD", "mountPath: /kafka", "ours:1", "127.0.0.1:29092", "PLAINTEXT", "name: web-sidecars-login").
			jobLacks("join", "offset-sidecar/cluster", "/data", "handover")
	}
	backfill(t, direct, kafkaFlag).refuses("needs --upstream-config")
}

func TestBackfillReplacesASidecarThatIsAnOrdinaryContainer(t *testing.T) {
	input := deployment("web", env("KAFKA_BROKERS=127.0.0.1:19092")+
		`}, {name: offset-sidecar, image: "ours:1", args: [run, "--upstream=kafka:9092", --join=peers]`)

	backfill(t, input).succeeds().jobHas("$(POD_NAME) -c web", "- run", kafkaFlag).jobLacks("--join=peers")
}

// Production's sidecars would take their login from any Secret that they share with the Job.
func TestBackfillHasItsOwnSecretForALogin(t *testing.T) {
	input := deployment("web", directEnv)

	backfill(t, input, kafkaFlag, loginFlag(t, "security.protocol=SSL")).
		succeeds("create secret generic web-backfill-login").
		neverSays("web-sidecars-login").
		jobHas("name: web-kafka", "name: web-sidecars-login", "name: web-backfill-login")
}

func TestBackfillFollowsTheVariableForTheBrokers(t *testing.T) {
	backfill(t, deployment("web", "envFrom: [{secretRef: {name: s}}]"), "--upstream-from=SEEDS").succeeds().
		jobHas("- run", "--upstream=$(SEEDS)", "key: SEEDS", "name: web", "name: SEEDS", "127.0.0.1:19092")
}

func TestBackfillGivesAStatefulSetEmptyVolumes(t *testing.T) {
	input := deployment("web", directEnv+", volumeMounts: [{name: cache, mountPath: /cache}]") +
		"  volumeClaimTemplates: [{metadata: {name: cache}}]\n"
	backfill(t, strings.Replace(input, "Deployment", "StatefulSet", 1), kafkaFlag).
		succeeds("the volume cache starts empty").jobHas("volumes:", "name: cache", "emptyDir: {}", "-ranges")
}

func TestBackfillRefusesUnlessTheApplicationIsRewired(t *testing.T) {
	for want, input := range map[string]string{
		"no broker address":          deployment("web", "", "initContainers: [{name: wait, "+directEnv+"}]"),
		"may be set from the Secret": deployment("web", "envFrom: [{secretRef: {name: s}}]"),
		"may be the same cluster":    deployment("web", env("OUT_BROKERS=kafka:9092", "IN_BROKERS=alias:9092")),
		"its port was not found":     deployment("web", env("KAFKA_HOST=kafka")),
		"a file is not changed": deployment("web", directEnv+", volumeMounts: [{name: c, mountPath: /c}]",
			"volumes: [{name: c, configMap: {name: c}}]") +
			document("ConfigMap", "c", `data: {app.properties: "bootstrap.servers=kafka:9092"}`),
	} {
		backfill(t, input, kafkaFlag).refuses("production's group billing", want)
		backfill(t, input, kafkaFlag, "--assume-rewired").succeeds(want)
	}
}

func TestBackfillRefusesWhatCannotWork(t *testing.T) {
	web := deployment("web", directEnv)
	backfill(t, web).refuses("--upstream is missing")
	backfill(t, web, kafkaFlag, "--parts=0").refuses("--parts 0")
	backfill(t, web+deployment("api", directEnv), kafkaFlag).refuses("one workload", "--name")
	backfill(t, deployment("web", directEnv, "hostNetwork: true"), kafkaFlag).refuses("hostNetwork")
	backfill(t, deployment("web", directEnv+", command: [/offset-sidecar, run, --, app]"), kafkaFlag).
		refuses("runs a sidecar")
	rewire(t, web, "kafka:9092", "--parts=4").refuses("--parts needs a range file")
}

// A Job runs once, in one environment.
func TestBackfillDoesNotWarnOfOtherEnvironments(t *testing.T) {
	direct := withEnvFrom + brokersInMap
	backfill(t, direct, kafkaFlag, "--fail-on-warning").succeeds()
	backfill(t, follow(t, direct, "SEEDS").stdout, "--fail-on-warning").succeeds().jobHas("--upstream=$(SEEDS)")
	backfill(t, deployment("web", directEnv), "--upstream-from=KAFKA_BROKERS").succeeds().neverSays("overlay")
}

func TestBackfillStartsTheConsumerLastAndGuardsItsStart(t *testing.T) {
	input := deployment("web", directEnv+", resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]}, {name: sql-proxy",
		"initContainers: [{name: migrate}]")
	backfill(t, input, kafkaFlag).succeeds().
		jobHas("containerName: offset-sidecar-guard", "$(POD_NAME) -c web").
		jobHas("- run", "name: migrate", "name: offset-sidecar-guard", "--timeout=5m0s", "name: sql-proxy", "name: web").
		jobLacks("resizePolicy", "activeDeadlineSeconds")
	backfill(t, input, kafkaFlag, "--join-timeout=20m").succeeds().jobHas("--timeout=20m0s")
}

func TestBackfillPodsAreNotEvictedAndOutliveNoAgent(t *testing.T) {
	annotations := func(given string) string {
		input := strings.Replace(deployment("web", directEnv), "{labels:", "{annotations: {"+given+"}, labels:", 1)
		result := backfill(t, input, kafkaFlag, "--fail-on-warning").succeeds()
		return strings.ReplaceAll(result.job("spec", "template", "metadata", "annotations"), "vault.hashicorp.com/", "")
	}
	const evict = "cluster-autoscaler.kubernetes.io/safe-to-evict"
	const stay = evict + ":false karpenter.sh/do-not-disrupt:true"

	expect(t, annotations(evict+`: "true", karpenter.sh/do-not-disrupt: "false"`), "map["+stay+"]")
	expect(t, annotations(""), "map["+stay+"]")
	expect(t, annotations(vaultInject+`: "false"`), "map["+stay+" agent-inject:false]")
	expect(t, annotations(vaultInject+`: "true", vault.hashicorp.com/agent-init-first: "false"`),
		"map["+stay+" agent-init-first:true agent-inject:true agent-pre-populate:true agent-pre-populate-only:true]")
}

func TestBackfillRefusesAPodThatHasNoRoomForTheWorker(t *testing.T) {
	with := func(resources string) string { return deployment("web", directEnv, "resources: "+resources) }
	backfill(t, with("{limits: {memory: 200Mi}}"), kafkaFlag).refuses("200Mi, which is below the worker's limit", "--limits")
	backfill(t, with("{limits: {memory: 200Mi}}"), kafkaFlag, "--limits=memory=128Mi", "--fail-on-warning").succeeds()
	backfill(t, with("{requests: {cpu: 60m}}"), kafkaFlag).refuses("request 70m")
}

func TestJobByKeyHasAllRangesInEachPartAndPrintsTheNextSteps(t *testing.T) {
	input := deployment("web", directEnv)
	o := backfill(t, input, kafkaFlag, "--by-key", "--workers=200").
		succeeds("in 200 parts", "in order", "in silence", "leaves out orders-0 offsets 90 to 90", "wait-job web-backfill-",
			"does not move the group").
		jobHas("completions: 200", "- check", "--parts=200", "--by-key", "- run", "--by-key")
	cmdtest.AssertLacks(t, o.stderr, "Order is given up")

	if name := o.job("metadata", "name"); name == backfill(t, input, kafkaFlag, "--workers=200").job("metadata", "name") {
		t.Errorf("the Job by offset is also named %s", name)
	}
}

// seekOutput returns what 'groups seek --save' prints in a container.
func seekOutput(start, stop int64) string {
	ranges := rangefile.Ranges{{Topic: "orders", Start: start, Stop: stop}}
	file := rangefile.File{Group: "billing", Origin: rangefile.FromSeek, Ranges: ranges}
	return fmt.Sprintf("Saved the offsets.\nThat file is in the container, so keep this copy:\n%sTo plan it:\n", file.Encode())
}

func TestJobTakesItsRangesFromTheOutputOfSeeks(t *testing.T) {
	log := "--backfill=" + cmdtest.File(t, "gap.log", seekOutput(5, 10)+seekOutput(10, 30))
	input := deployment("web", directEnv)
	backfill(t, input, kafkaFlag, log).succeeds("25 offsets")
	backfill(t, input, kafkaFlag, log, "--leave-out=orders:0:7").
		succeeds("24 offsets").jobHas(`"stop": 7`, `"start": 8`).jobLacks("--leave-out")
	backfill(t, input, kafkaFlag, log, "--by-key").refuses("groups seek billing --topic orders:0 --to 5 --live", "--backlog")
}

func TestJobTakesTheRangesOfASeekThatLostItsContainer(t *testing.T) {
	lost := `range file: {"version":1,"group":"billing","ranges":[{"topic":"orders","partition":0,"start":5,"stop":10}]}` +
		"\ncommand terminated with exit code 137\n"
	for output, want := range map[string]string{lost: " 5 offsets", lost + seekOutput(10, 30): "25 offsets"} {
		backfill(t, deployment("web", directEnv), kafkaFlag, "--backfill="+cmdtest.File(t, "gap.log", output)).succeeds(want)
	}
}

func TestJobByKeyKeepsItsStartsWhenItLeavesOutTheFirstRecord(t *testing.T) {
	backfill(t, deployment("web", directEnv), kafkaFlag, "--by-key", "--leave-out=orders:0:0").
		succeeds("leaves out orders-0 offsets 0 to 0").jobHas(`"start": 0`, "- check", "--leave-out=orders:0:0")
}
