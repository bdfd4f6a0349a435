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

// exampleApp matches the image and arguments of the examples' application, and captures its indentation and brokers.
var exampleApp = regexp.MustCompile(`(?m)^( *)image: edenhill/kcat.*\n *args: \[-b, "(.*?)".*\n`)

// example returns an example file with the test's names and images, and with the counter in place of kcat.
func (a *app) example(name string) string {
	a.t.Helper()
	content, err := os.ReadFile(filepath.Join(examples, name))
	check(a.t, err)
	text := exampleApp.ReplaceAllString(string(content), "${1}"+strings.Join(a.counterFields("${2}"), "\n${1}")+"\n")
	return strings.NewReplacer("orders", a.name, "kafka:9092", upstream, "replicas: 30", "replicas: 4",
		"image: offset-sidecar", "image: "+current.image).Replace(text)
}

func writeFile(t *testing.T, path, content string) {
	t.Helper()
	check(t, os.MkdirAll(filepath.Dir(path), 0o755))
	check(t, os.WriteFile(path, []byte(content), 0o644))
}

func TestDeploymentExample(t *testing.T) {
	a := newApp(t)
	a.createSecret()
	a.orderly("install", 3, func() { a.rollOut(a.example("deployment.yaml")) })
	a.orderly("rollout restart", 3, a.restart)
}

// The last step is the recovery from one surviving volume in docs/guides/backup-and-recovery.md.
func TestStatefulSetAndRecoverExamples(t *testing.T) {
	a := newApp(t)
	workload := "statefulset/" + a.name
	a.createSecret()
	a.orderly("install", 3, func() { a.apply(a.example("statefulset.yaml")) })
	a.orderly("rollout restart", 3, func() {
		a.kubectl("rollout", "restart", workload)
		a.waitForRollout(workload)
	})
	scale := func(replicas string) func() { return func() { a.kubectl("scale", workload, "--replicas", replicas) } }
	survivor := a.activePod().Metadata.Name
	a.orderly("scale to 0", 0, scale("0"))
	a.orderly("scale to 3", 3, scale("3"))
	a.orderly("scale to 0", 0, scale("0"))
	a.step("recover from one volume", 3, func() { // the survivor may lack the last commits
		inspect := strings.ReplaceAll(a.example("recover.yaml"), a.name+"-0", survivor)
		for _, pod := range []string{inspect, strings.Replace(inspect, "recover,", "recover, --execute,", 1)} {
			a.apply(pod)
			a.kubectl("wait", "--for=jsonpath={.status.phase}=Succeeded", "pod/recover-"+survivor,
				"--timeout", wait.Timeout.String())
			a.kubectl("delete", "pod", "recover-"+survivor)
		}
		for _, pod := range []string{a.name + "-0", a.name + "-1", a.name + "-2"} {
			if pod != survivor {
				a.kubectl("delete", "pvc", "offset-sidecar-"+pod)
			}
		}
		scale("3")()
	})
}

func TestAnchorsExample(t *testing.T) {
	a := newApp(t)
	a.createSecret()
	a.orderly("install", 4, func() { a.apply(a.example("anchors.yaml")) })
	a.orderly("restart the anchors", 4, func() {
		a.kubectl("rollout", "restart", "statefulset/"+a.name+"-anchor")
		a.waitForRollout("statefulset/" + a.name + "-anchor")
	})
	a.scale(0, 3)
}

// The example sets namePrefix, which renames the Service that the sidecars join.
func TestKustomizeExample(t *testing.T) {
	a := newApp(t)
	dir := t.TempDir()
	files, err := os.ReadDir(examples + "/kustomize")
	check(t, err)
	for _, file := range files {
		writeFile(t, filepath.Join(dir, strings.Replace(file.Name(), "orders", a.name, 1)),
			a.example("kustomize/"+file.Name()))
	}
	a.createSecret()
	a.orderly("install", 3, func() {
		a.kubectl("apply", "-k", dir)
		a.waitForRollout("deployment/prod-" + a.name)
	})
}
