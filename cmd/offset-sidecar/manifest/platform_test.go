package manifest

import (
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
)

func TestSidecarNamesAUserOnlyToOverrideThePods(t *testing.T) {
	for pod, want := range map[string]string{
		"":                      "<nil>",
		"runAsUser: 1000680000": "<nil>", // OpenShift
		"runAsUser: 0":          "65532",
		"runAsUser: 1000":       "65532",
	} {
		web := objects(t, generate(t, bare+"      securityContext: {"+pod+"}\n"))["Deployment web"]
		expect(t, web.at("spec", "template", "spec", "initContainers", 0, "securityContext", "runAsUser"), want)
	}
}

// The guide removes the marked lines with grep.
func TestExamplesMarkTheLinesThatOpenShiftRejects(t *testing.T) {
	for _, name := range []string{"deployment", "statefulset", "anchors", "recover", "kustomize/orders"} {
		for line := range strings.Lines(readExample(t, name+".yaml")) {
			if strings.Contains(line, "65532") != strings.Contains(line, "remove on OpenShift") {
				t.Errorf("%s: %s", name, line)
			}
		}
	}
}

func TestArgoRolloutGetsASidecar(t *testing.T) {
	rollout := strings.NewReplacer("apps/v1", "argoproj.io/v1alpha1", "Deployment", "Rollout").Replace(bare)
	out := generate(t, rollout, "--disruption-budget")
	all := objects(t, out)
	startsInPod(t, all["Rollout web"].at("spec", "template", "spec", "initContainers", 0))
	if !strings.Contains(out, "['rollouts-pod-template-hash']") || all["PodDisruptionBudget web-sidecars"] == nil {
		t.Error(out)
	}
	_, _, stderr := call(t, nil, "manifest", cmdtest.File(t, "in.yaml", rollout), "--upstream=kafka:9092")
	if !strings.Contains(stderr, "use --full") || strings.Contains(stderr, "--patch-file") {
		t.Error(stderr)
	}
}

func TestWorkloadRefLeadsToTheDeployment(t *testing.T) {
	const rollout = "apiVersion: argoproj.io/v1alpha1\nkind: Rollout\nmetadata: {name: web}\n" +
		"spec: {workloadRef: {apiVersion: apps/v1, kind: Deployment, name: web}}\n---\n"
	for group, label := range map[string]string{
		"argoproj.io": "['rollouts-pod-template-hash']", "rollouts.kruise.io": "['pod-template-hash']",
	} {
		unchanged := strings.Replace(rollout, "argoproj.io", group, 1)
		if out := generate(t, unchanged+bare); !strings.HasPrefix(out, unchanged) || !strings.Contains(out, label) {
			t.Error(out)
		}
	}
	for in, fails := range map[string]bool{rollout: true, rollout + job(""): false} {
		code, _, stderr := call(t, nil, "manifest", cmdtest.File(t, "in.yaml", in), "--upstream=kafka:9092")
		if (code != 0) != fails || !strings.Contains(stderr, "takes its pods from Deployment/web") {
			t.Errorf("exit code %d: %s", code, stderr)
		}
	}
}
