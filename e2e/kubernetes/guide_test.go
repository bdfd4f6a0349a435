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

// toolBlocks returns the code under a heading of the guide for Kustomize, Helm and Argo CD.
func (a *app) toolBlocks(heading string) []string {
	return a.pageBlocks("guides/kubernetes-tools.md", heading)
}

// pageBlocks returns the code under a heading of a page of the manual, with the application's variable and namespace.
func (a *app) pageBlocks(page, heading string) (blocks []string) {
	guide, err := os.ReadFile("../../docs/" + page)
	check(a.t, err)
	_, section, _ := strings.Cut(string(guide), "## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n##")
	section = strings.NewReplacer(
		"KAFKA_BROKERS", "KAFKA_BOOTSTRAP_SERVERS",
		"namespace: staging", "namespace: "+a.namespace,
		"kubectl diff", "! kubectl diff", // it exits with 1 if there is a difference
		"diff before", "! diff before",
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
		"overlays/staging/kustomization.yaml": a.toolBlocks("With Argo CD")[1] + "namePrefix: staging-\n",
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
	for _, name := range []string{"config.yaml", "orders.yaml"} {
		path := "base/charts/my-chart/templates/" + name
		files[path] = strings.Replace(files[path], "metadata: {", "metadata: {namespace: {{ .Release.Namespace }}, ", 1)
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

// installed returns the objects that a tool could leave behind, and the pod template of the Deployment.
func (a *app) installed() string {
	const kinds = "deployments,statefulsets,services,configmaps,secrets,pdb,networkpolicies,pvc"
	objects := a.kubectl("get", kinds, "-l", "owner!=helm", "-o", "name")
	return objects + a.kubectl("get", "deployment", a.name, "-o", "jsonpath={.spec.template}")
}

// A user runs the guides' own commands to add the sidecars to a running application, and to remove them again.
func TestEachPathOfTheGuide(t *testing.T) {
	const recommended = "Installing with `manifest`"
	const withKustomize = "kustomize build overlays/staging | kubectl apply -f -"
	const removeComponent = "sed -i '/^components:/d; /sidecar$/d' overlays/staging/kustomization.yaml\n"
	for heading, path := range map[string]struct{ name, deployOriginal, removal string }{
		recommended:               {"orders", "kubectl apply -f k8s", "With kubectl"},
		"With Kustomize":          {"staging-orders", withKustomize, "With Kustomize"},
		"With Argo CD":            {"staging-orders", withKustomize, "With Kustomize"},
		"As a Helm post-renderer": {"orders", "helm install orders ./my-chart", "With the Helm post-renderer"},
		"Installing with Helm":    {"orders", "kubectl create -f k8s", "With the chart"},
	} {
		t.Run(heading, func(t *testing.T) {
			a := newApp(t)
			a.name = "orders"
			files := a.guideFiles()
			steps := a.pageBlocks("guides/kubernetes.md", recommended)
			createToken, addSidecar, checkResult := steps[1], steps[2], steps[3]
			if heading != recommended {
				addSidecar = strings.Join(a.toolBlocks(heading), "")
			}
			adjustments := []string{"deploy/orders", "deploy/" + path.name}
			switch heading {
			case "With Argo CD":
				files["base/kustomization.yaml"] = a.toolBlocks(heading)[0]
				addSidecar = strings.Join(a.toolBlocks("With Kustomize"), "")
				adjustments = append(adjustments, "kustomize build", "kustomize build --enable-helm")
			case "Installing with Helm":
				createToken = ""
				t.Cleanup(func() { a.helm("uninstall", a.name, "--ignore-not-found") })
			}
			a.name = path.name
			shell := a.shell(newRepository(t, files).dir)
			run := func(commands ...string) {
				t.Helper()
				shell(strings.NewReplacer(adjustments...).Replace(strings.Join(commands, "\n")))
			}

			run("kubectl create secret generic orders-kafka", path.deployOriginal, "kubectl rollout status deploy/orders")
			original := a.installed()
			mark := a.records.produced()
			wait.NoError(t, func() error {
				_, err := a.records.readers(mark)
				return err
			})
			a.checkedReports = len(a.records.since(0)) // the delays so far are those of the first start
			a.orderly("add the sidecars", 3, func() { run(createToken, addSidecar, checkResult) })

			run("kubectl create secret generic orders-sidecars-login")
			run(strings.Replace(a.pageBlocks("guides/migrating.md", "On Kubernetes")[0], "handover orders", "handover "+a.namespace, 1))
			run(strings.Join(a.pageBlocks("guides/migrating.md", path.removal), removeComponent))
			run(a.pageBlocks("guides/migrating.md", "Deleting the Secrets")...)
			if left := a.installed(); left != original {
				t.Errorf("the removal has left:\n%s\nwant:\n%s", left, original)
			}

			mark = a.records.produced()
			wait.NoError(t, func() error {
				_, err := a.records.readers(mark)
				return err
			})
			if lost := a.records.skipped(); len(lost) > 0 {
				t.Errorf("%d records were lost", len(lost))
			}
		})
	}
}

// The first Secret is the one that the released version asks for. Later it has a login that is only the application's.
func TestLoginSecretOfTheReleasedVersionStillWorks(t *testing.T) {
	a := newApp(t)
	login := filepath.Join(t.TempDir(), "client.properties")
	writeFile(t, login, "security.protocol=PLAINTEXT")
	original := a.deploymentOf(a.name, "app: "+a.name, 1)
	a.createSecret()
	a.kubectl("create", "secret", "generic", a.name+"-kafka", "--from-file", login)
	a.step("install", 1, func() { a.rollOut(a.manifest(released, original, "--upstream-config", login)) })

	a.step("upgrade with a patch", 1, func() {
		patch := a.manifest(current, original, "--upstream-config", login, "--full=false")
		a.kubectl("patch", "deployment", a.name, "-p", patch)
		a.waitForRollout("deployment/" + a.name)
	})

	a.kubectl("create", "secret", "generic", a.name+"-sidecars-login", "--from-file", login)
	a.kubectl("patch", "secret", a.name+"-kafka", "-p", `{"stringData": {"client.properties": "security.protocol=other"}}`)
	a.step("restart with both Secrets", 1, a.restart)
}
