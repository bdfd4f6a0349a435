package manifest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// folder returns a new directory with the given files.
func folder(t *testing.T, files map[string]string) string {
	dir := t.TempDir()
	for name, content := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// rewirePaths is like rewire for existing files and folders.
func rewirePaths(t *testing.T, paths ...string) outcome {
	args := append([]string{"manifest", "--full", "--rewire", "--upstream=kafka:9092", assumed}, paths...)
	code, stdout, stderr := call(t, nil, args...)
	return outcome{t, code, stdout, stderr}
}

var (
	withEnvFrom  = deployment("web", "envFrom: [configMapRef: {name: c}]")
	brokersInMap = document("ConfigMap", "c", "data: {SEEDS: 'kafka:9092'}")
)

func TestFilesAndFoldersAreOneInput(t *testing.T) {
	dir := folder(t, map[string]string{
		"c.yml":       strings.Trim(brokersInMap, "-\n"),
		"web.yaml":    strings.Trim(withEnvFrom, "-\n"),
		"output.yaml": "",
		"values.json": `{"replicas": 3}`,
		"README.md":   "a: b: c",
		"prod/c.yaml": document("ConfigMap", "c", "data: {SEEDS: 'prod:9092'}"),
	})
	for _, paths := range [][]string{{dir}, {dir + "/web.yaml", dir + "/c.yml"}, {dir + "/./web.yaml", dir}} {
		result := rewirePaths(t, paths...).succeeds()
		expect(t, result.fields("name", "containers", 0, "env"), "[SEEDS]")
		expect(t, len(objects(t, result.stdout)), "3")
	}

	rewirePaths(t, dir).says("output.yaml, ", "prod/, ", "values.json")
	rewirePaths(t, dir, dir+"/prod").refuses("c.yml and ", "prod/c.yaml define the ConfigMap c")
	rewirePaths(t, dir, dir+"/output.yaml").refuses("output.yaml is empty")
}

func TestFolderThatNeedsRenderingSaysSo(t *testing.T) {
	rewirePaths(t, folder(t, map[string]string{"Chart.yaml": ""})).refuses("helm template")
	rewirePaths(t, folder(t, map[string]string{"kustomization.yaml": ""})).refuses("kustomize build")
	rewirePaths(t, folder(t, map[string]string{"kustomization.yaml": "", "web.yaml": bare})).
		succeeds("kustomization.yaml is not applied")
}

func TestRepeatedKeysAreRefused(t *testing.T) {
	rewire(t, brokersInMap+bare, "kafka:9092").refuses(`in.yaml: line 7 repeats the key "kind" of line 2`, "---")
	rewire(t, deployment("web", env("A=1")+", "+env("B=2")), "kafka:9092").refuses(`"env"`).neverSays("---")
	rewire(t, strings.Replace(bare, "tier: front", "app: web", 1), "kafka:9092").succeeds()
}

func TestFieldsOfTheServerAreDropped(t *testing.T) {
	exported := strings.Replace(bare, "namespace: shop", "uid: u, resourceVersion: '7', generation: 2", 1)
	written := document("Service", "s", "status: {}")
	result := rewire(t, exported+"status: {replicas: 1}\n"+written, "kafka:9092").succeeds("For a rollback")

	all := objects(t, result.stdout)
	expect(t, all["Deployment web"].at("metadata"), "map[name:web]")
	expect(t, all["Deployment web"].at("status"), "<nil>")
	expect(t, all["Service s"].at("status"), "map[]")
}
