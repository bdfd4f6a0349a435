package manifest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// component writes a component to dir. The tests in e2e/kubernetes build components with Kustomize itself.
func component(t *testing.T, input, dir string, flags ...string) outcome {
	return follow(t, input, "SEEDS", append([]string{"--full=false", "--component", dir}, flags...)...)
}

// readFolder returns the contents of the files in dir.
func readFolder(t *testing.T, dir string) (contents string) {
	paths, _ := filepath.Glob(dir + "/*")
	for _, path := range paths {
		content, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		contents += string(content)
	}
	return contents
}

func TestComponentHasNothingOfTheRenderedEnvironment(t *testing.T) {
	dir := t.TempDir()
	input := strings.ReplaceAll(withEnvFrom+brokersInMap, "{name: c}", "{name: c-7h2k9f5m4t}")
	expect(t, component(t, input, dir, "--disruption-budget").succeeds().neverSays("Warning").stdout, "")

	contents := readFolder(t, dir)
	for text, want := range map[string]bool{
		"name: c\n": true, "kind: PodDisruptionBudget\n": true, "kind: Service\nmetadata": true,
		"7h2k9f5m4t": false, "kafka:9092": false, "app: web": false,
	} {
		if strings.Contains(contents, text) != want {
			t.Errorf("want the presence of %q to be %v in:\n%s", text, want, contents)
		}
	}
}

func TestComponentReplacesOnlyItsOwnFiles(t *testing.T) {
	dir := folder(t, map[string]string{"README.md": "mine"})
	component(t, deployment("earlier", env("SEEDS")), dir).succeeds()
	component(t, withEnvFrom, dir).succeeds()
	if contents := readFolder(t, dir); strings.Contains(contents, "earlier") || !strings.HasPrefix(contents, "mine") {
		t.Errorf("want the README and only the new workload, got:\n%s", contents)
	}

	dir = folder(t, map[string]string{"kustomization.yaml": "mine"})
	component(t, withEnvFrom, dir).refuses("a folder of its own")
	expect(t, readFolder(t, dir), "mine")
}

func TestRefusedComponentIsNotWritten(t *testing.T) {
	dir := t.TempDir()
	rollout := strings.NewReplacer("Deployment", "Rollout", "apps/v1", "argoproj.io/v1alpha1").Replace(withEnvFrom)
	component(t, rollout, dir).refuses("workloadRef")
	component(t, withEnvFrom, dir, "--full").refuses("Choose one")
	component(t, follow(t, withEnvFrom, "SEEDS").stdout, dir).refuses("already has a sidecar")
	component(t, deployment("web", env("SEEDS=kafka:9092")), dir, "--fail-on-warning").refuses("overlay's patch")
	rewire(t, client, "kafka:9092", "--full=false", "--component", dir, "--fail-on-warning").refuses("every overlay")
	expect(t, readFolder(t, dir), "")
}

func TestComponentMergesNoListOfTheApplication(t *testing.T) {
	dir := t.TempDir()
	input := deployment("web", env("TOPIC=a", "SEEDS"), "volumes: [{name: cache, emptyDir: {}}]")
	component(t, input, dir, "--liveness-probe").succeeds()

	content, err := os.ReadFile(dir + "/web.sidecar.yaml")
	if err != nil {
		t.Fatal(err)
	}
	patch := outcome{t: t, stdout: string(content)}
	expect(t, patch.pod("web", "spec", "containers"), "<nil>")
	expect(t, patch.pod("web", "spec", "volumes"), "<nil>")
	expect(t, patch.pod("web", "metadata", "labels"), "map[offset-sidecar/cluster:web offset-sidecar/service:web-sidecars]")
	if contents := readFolder(t, dir); strings.Contains(contents, "metadata.annotations") || strings.Contains(contents, "TOPIC") {
		t.Errorf("the component depends on an annotation or on another variable:\n%s", contents)
	}
}

func TestComponentSaysWhatItMayChangeInAnOverlay(t *testing.T) {
	const moves, repeats, chart = "move down by one", "twice", "namespace: {{ .Release.Namespace }}"
	notes := func(input string) outcome {
		return component(t, input, t.TempDir(), "--fail-on-warning").succeeds("| diff before.yaml -")
	}
	plain := deployment("web", env("SEEDS"), "initContainers: [{name: istio-proxy}]")
	notes(plain).neverSays(moves).neverSays(repeats).neverSays(chart)

	notes(strings.Replace(plain, "istio-proxy}", "istio-proxy}, {name: schema}", 1)).says("initContainers/1, so schema", moves)
	notes(deployment("web", env("A=1", "SEEDS", "A=2"))).says("has A twice in env")
	notes(strings.Replace(plain, ", namespace: shop", "", 1)).says(chart)
}
