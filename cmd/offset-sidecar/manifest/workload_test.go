package manifest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
)

// generate returns the output of 'manifest --full', and checks that a second run leaves it unchanged.
func generate(t *testing.T, in string, flags ...string) string {
	t.Helper()
	run := func(in string) string {
		args := []string{"manifest", cmdtest.File(t, "in.yaml", in), "--full", "--upstream", "kafka:9092"}
		code, out, stderr := call(t, nil, append(args, flags...)...)
		if code != 0 {
			t.Fatal(stderr)
		}
		return out
	}
	out := run(in)
	if again := run(out); again != out {
		t.Errorf("a second run changed\n%s\nto\n%s", out, again)
	}
	return out
}

// expect compares a decoded value with its fmt representation.
func expect(t *testing.T, got any, want string) {
	t.Helper()
	if fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}

const unlabeledPods = "template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}"

func cronJob(fields string) string {
	return "apiVersion: batch/v1\nkind: CronJob\nmetadata: {name: j}\n" +
		"spec: {" + fields + "jobTemplate: {spec: {" + unlabeledPods + "}}}\n"
}

func job(fields string) string {
	return "apiVersion: batch/v1\nkind: Job\nmetadata: {name: j}\nspec: {" + fields + unlabeledPods + "}\n"
}

func TestPodsThatCanOverlapJoinEachOther(t *testing.T) {
	for in, joins := range map[string]bool{
		cronJob(""):                                        true,
		cronJob("concurrencyPolicy: Allow, "):              true,
		cronJob("concurrencyPolicy: Replace, "):            true,
		cronJob("concurrencyPolicy: Forbid, "):             false,
		job(""):                                            false,
		job("parallelism: 3, "):                            true,
		job("podReplacementPolicy: TerminatingOrFailed, "): true,
	} {
		out := generate(t, in, "--default-deny=none", "--disruption-budget", "--spread")
		all := objects(t, out)
		if strings.Contains(out, "--join=j-sidecars\n") != joins || all["PodDisruptionBudget j-sidecars"] != nil {
			t.Errorf("joins should be %v, without a budget:\n%s", joins, out)
		}
		if joins {
			expect(t, all["Service j-sidecars"].at("spec", "selector"), "map[offset-sidecar/cluster:j]")
		}
	}
}

func TestCanarySharesTheSidecarCluster(t *testing.T) {
	flags := []string{"--share-sidecars", "web", "--join-token", "t", "--default-deny=none", "--disruption-budget"}
	canary := strings.NewReplacer("name: web,", "name: canary,", "app: web", "app: canary").Replace(bare)
	out := generate(t, canary, flags...)
	for _, want := range []string{"--cluster=web\n", "--join=web-sidecars,canary-sidecars\n", "web-sidecars, key"} {
		if !strings.Contains(out, want) {
			t.Errorf("no %q in\n%s", want, out)
		}
	}
	if all := objects(t, out); len(all) != 3 { // deleting the canary must not delete what production uses
		t.Errorf("want only the canary with its Service and NetworkPolicy:\n%s", out)
	}
	all := objects(t, generate(t, bare+"---\n"+canary, flags...))
	for _, name := range []string{"web", "canary"} {
		startsInPod(t, all["Deployment "+name].at("spec", "template", "spec", "initContainers", 0))
		expect(t, all["Deployment "+name].at("spec", "template", "metadata", "labels", clusterLabel), "web")
		expect(t, all["NetworkPolicy "+name+"-sidecars"].at("spec", "ingress", 0, "from", 1, "podSelector"),
			"map[matchLabels:map[offset-sidecar/cluster:web]]")
	}
}

// Pods from before a rollout lack the label that 'manifest' adds.
func TestSelectorsStillMatchOldPods(t *testing.T) {
	all := objects(t, generate(t, bare, "--default-deny=none"))
	expect(t, all["Deployment web"].at("spec", "selector", "matchLabels"), "map[app:web]")
	expect(t, all["Service web-sidecars"].at("spec", "selector"), "map[app:web]")
	expect(t, all["NetworkPolicy web-sidecars"].at("spec", "ingress", 0, "from", 0, "podSelector", "matchLabels"),
		"map[app:web]")
}

func TestDefaultDenyPolicyOpensOnlyWhatTheSidecarsNeed(t *testing.T) {
	policy := objects(t, generate(t, bare, "--default-deny", "both"))["NetworkPolicy web-sidecars"]
	expect(t, policy.at("spec", "policyTypes"), "[Ingress Egress]")
	expect(t, policy.at("spec", "ingress", 1, "ports"), "[map[port:19090]]")
	expect(t, policy.at("spec", "egress", 1, "ports"), "[map[port:53] map[port:53 protocol:UDP] map[port:9092]]")
}

func TestResourcesOverrideTheDefaults(t *testing.T) {
	web := objects(t, generate(t, bare, "--requests", "cpu=0.1", "--limits", "cpu=1,memory=1Gi"))["Deployment web"]
	expect(t, web.at("spec", "template", "spec", "initContainers", 0, "resources"),
		"map[limits:map[cpu:1 memory:1Gi] requests:map[cpu:0.1 memory:64Mi]]")
}

// An ordered StatefulSet starts its second pod once the first is ready, so the first cannot wait for its peers.
func TestReadinessDoesNotBlockOrderedBootstrap(t *testing.T) {
	set := strings.Replace(bare, "Deployment", "StatefulSet", 1)
	for expected, want := range map[string]string{"1": "/readyz?joined", "3": "/readyz"} {
		web := objects(t, generate(t, set, "--bootstrap-expect", expected))["StatefulSet web"]
		expect(t, web.at("spec", "template", "spec", "initContainers", 0, "readinessProbe", "httpGet", "path"), want)
	}
}

func TestConsumerReadinessIsOptIn(t *testing.T) {
	if out := generate(t, bare); strings.Contains(out, "?consumers") || strings.Contains(out, "POD_UID") {
		t.Errorf("without the flag:\n%s", out)
	}
	for _, flags := range [][]string{nil, {"--role", "client", "--join", "anchors"}} {
		out := generate(t, bare, append(flags, "--consumer-readiness")...)
		probe := objects(t, out)["Deployment web"].at("spec", "template", "spec", "initContainers", 0, "readinessProbe")
		expect(t, probe, "map[httpGet:map[path:/readyz?consumers port:19090] periodSeconds:1 timeoutSeconds:5]")
		if !strings.Contains(out, "metadata.uid") {
			t.Errorf("with %v, the sidecar cannot tell its pod from the previous one:\n%s", flags, out)
		}
	}
}

// With --strict-ready, 'wait' would keep the application from starting during an upstream outage.
func TestStrictReadinessDoesNotDelayTheApplication(t *testing.T) {
	for _, in := range []string{bare, job("")} {
		out := generate(t, in, "--strict-ready")
		if strings.Contains(out, "postStart") || !strings.Contains(out, "startupProbe") {
			t.Error(out)
		}
	}
}

func TestFullOutputKeepsThePositionsOfVolumes(t *testing.T) {
	result := rewire(t, deployment("web", directEnv, "volumes: [{name: cache}]"), "kafka:9092").succeeds()
	expect(t, result.fields("name", "volumes"), "[cache offset-sidecar]")
}
