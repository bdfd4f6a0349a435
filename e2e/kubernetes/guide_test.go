//go:build kubernetes && long

package kubernetes

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

var codeBlock = regexp.MustCompile("(?s)```\\w+\n(.*?) *```")

// guideBlocks returns the code under a heading of the guide, with the application's variable and namespace.
func (a *app) guideBlocks(heading string) (blocks []string) {
	guide, err := os.ReadFile("../../docs/guides/kubernetes.md")
	check(a.t, err)
	_, section, _ := strings.Cut(string(guide), "## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n##")
	section = strings.NewReplacer(
		"KAFKA_BROKERS", "KAFKA_BOOTSTRAP_SERVERS",
		"namespace: staging", "namespace: "+a.namespace,
		"kubectl diff", "! kubectl diff", // it exits with 1 if there is a difference
	).Replace(section)

	for _, match := range codeBlock.FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, match[1])
	}
	if len(blocks) == 0 {
		a.t.Fatalf("the guide has no code under %q", heading)
	}
	return blocks
}

// guideFiles returns the application, with the brokers in a ConfigMap, in the form that each tool needs.
func (a *app) guideFiles() map[string]string {
	files := map[string]string{
		"base/kustomization.yaml":             "resources: [config.yaml, orders.yaml]",
		"base/values.yaml":                    "{}",
		"overlays/staging/kustomization.yaml": a.guideBlocks("With Argo CD")[1],
	}
	for _, dir := range []string{"my-chart", "base/charts/my-chart"} {
		files[dir+"/Chart.yaml"] = "{apiVersion: v2, name: my-chart, version: 1.0.0}"
	}
	for _, dir := range []string{"k8s", "base", "my-chart/templates", "base/charts/my-chart/templates"} {
		files[dir+"/config.yaml"] = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: kafka}\n" +
			"data: {brokers: '" + upstream + "'}"
		files[dir+"/orders.yaml"] = strings.Replace(a.deployment(), `value: "`+upstream+`"`,
			"valueFrom: {configMapKeyRef: {name: kafka, key: brokers}}", 1)
	}
	return files
}

// shell returns a function that runs commands in dir, as a user whose current namespace is the application's.
func (a *app) shell(dir string) func(commands ...string) {
	checkout, err := filepath.Abs(examples + "/..")
	check(a.t, err)
	check(a.t, os.Symlink(checkout, dir+"/examples"))
	config := a.kubectl("config", "view", "--raw", "--flatten")
	check(a.t, os.WriteFile(dir+"/kubeconfig", []byte(config), 0o600))
	a.run("", "kubectl", "config", "set-context", "--current", "--namespace", a.namespace,
		"--kubeconfig", dir+"/kubeconfig")

	return func(commands ...string) {
		a.t.Helper()
		script := strings.Join(commands, "\n")
		out := a.run("", "env", "-C", dir, "KUBECONFIG="+dir+"/kubeconfig", "HELM_DATA_HOME="+dir+"/helm",
			"IMAGE="+current.image, "PATH="+filepath.Dir(current.path)+":"+os.Getenv("PATH"),
			"bash", "-eo", "pipefail", "-c", "exec 2>&1\n"+script)
		a.t.Logf("$ %s\n%s", script, out)
	}
}

// A user runs the guide's own commands on a running application, and then deploys the original again.
func TestEachPathOfTheGuide(t *testing.T) {
	const withKustomize = "kustomize build --enable-helm base | kubectl apply -f -"
	for heading, deployOriginal := range map[string]string{
		"With kubectl":            "kubectl apply -f k8s",
		"With Kustomize":          withKustomize,
		"With Argo CD":            withKustomize,
		"As a Helm post-renderer": "helm upgrade --install orders ./my-chart",
		"Installing with Helm": "helm uninstall orders --ignore-not-found\n" +
			"kubectl replace -f k8s || kubectl create -f k8s",
	} {
		t.Run(heading, func(t *testing.T) {
			a := newApp(t)
			a.name = "orders"
			files := a.guideFiles()
			steps := a.guideBlocks("Installing with `manifest`")
			createToken := steps[1]
			addSidecar := strings.Join(a.guideBlocks(heading), "")
			switch heading {
			case "With Argo CD":
				files["base/kustomization.yaml"] = a.guideBlocks(heading)[0]
				addSidecar = strings.Join(a.guideBlocks("With Kustomize"), "")
				addSidecar = strings.ReplaceAll(addSidecar, "kustomize build", "kustomize build --enable-helm")
			case "Installing with Helm":
				createToken = ""
				t.Cleanup(func() { a.helm("uninstall", a.name, "--ignore-not-found") })
			}

			run := a.shell(newRepository(t, files).dir)
			run(deployOriginal, "kubectl rollout status deploy/orders")
			mark := a.records.produced()
			wait.NoError(t, func() error {
				_, err := a.records.readers(mark)
				return err
			})
			a.checkedReports = len(a.records.since(0)) // the delays so far are those of the first start
			a.orderly("add the sidecars", 3, func() { run(createToken, addSidecar, steps[2]) })

			run(deployOriginal)
			if result := a.kubectl("get", "deploy/orders", "-o", "yaml"); strings.Contains(result, "sidecar") {
				t.Errorf("the original has not removed the sidecar:\n%s", result)
			}
		})
	}
}
