//go:build kubernetes

package kubernetes

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

func (a *app) helm(args ...string) {
	a.t.Helper()
	a.run("", "helm", append([]string{"-n", a.namespace}, args...)...)
}

// installChart installs or upgrades the application's release of the chart.
func (a *app) installChart(flags ...string) {
	a.t.Helper()
	a.helm(append([]string{"upgrade", "--install", a.name, examples + "/chart",
		"--set", "upstream=" + upstream, "--set", "image=" + current.image}, flags...)...)
	a.t.Cleanup(func() { a.helm("uninstall", a.name, "--ignore-not-found") }) // its policies are cluster-scoped
}

// addLabel adds the label that injects the sidecar to the Deployment, and waits for the rollout.
func (a *app) addLabel() {
	a.t.Helper()
	a.kubectl("patch", "deployment/"+a.name, "-p",
		fmt.Sprintf(`{"spec": {"template": {"metadata": {"labels": {"offset-sidecar/cluster": %q}}}}}`, a.name))
	a.waitForRollout("deployment/" + a.name)
}

// This is the short form that CI runs.
func TestHelmAddsSidecarsToRunningDeployment(t *testing.T) {
	a := newApp(t)
	a.installDirect()
	a.installChart()
	a.orderly("add the label", 3, a.addLabel)
	a.installChart() // new pods can join the old ones only if the upgrade keeps the join token
	a.orderly("rollout restart", 3, a.restart)
	a.scale(0, 3)
	a.abrupt("kill the active sidecar", 3, a.killActiveSidecar)
}

// The namespace denies all traffic but the application's to Kafka and DNS, and has a quota on CPU limits.
func TestHelmWithDefaultDenyAndQuota(t *testing.T) {
	a := newApp(t)
	a.apply("apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {name: default-deny}\n" +
		"spec: {podSelector: {}, policyTypes: [Ingress, Egress], " +
		"egress: [{ports: [{port: 9092}, {port: 53, protocol: UDP}]}]}")
	a.kubectl("create", "quota", "compute", "--hard=limits.cpu=20")
	a.installDirect()
	a.installChart("--set", "resources.limits.cpu=1")
	a.orderly("add the label", 3, a.addLabel)
}

func TestHelmWithAnchors(t *testing.T) {
	a := newApp(t)
	a.installDirect()
	a.installChart("--set", "anchors.enabled=true", "--wait")
	a.orderly("add the label", 3, a.addLabel)
	a.scale(0, 3)
}

func TestHelmPostRenderer(t *testing.T) {
	a := newApp(t)
	chart := t.TempDir()
	check(t, os.Mkdir(filepath.Join(chart, "templates"), 0o755))
	writeFile(t, filepath.Join(chart, "Chart.yaml"), "{apiVersion: v2, name: app, version: 1.0.0}")
	writeFile(t, filepath.Join(chart, "templates/deployment.yaml"), a.deployment())
	t.Setenv("HELM_DATA_HOME", t.TempDir())
	t.Setenv("PATH", filepath.Dir(current.path)+":"+os.Getenv("PATH"))
	a.helm("plugin", "install", examples+"/post-renderer")
	a.createSecret()

	a.direct = true
	a.orderly("install without sidecars", 3, func() { a.helm("install", a.name, chart) })
	a.direct = false
	a.orderly("upgrade with the post-renderer", 3, func() {
		a.helm("upgrade", a.name, chart, "--post-renderer", "offset-sidecar",
			"--post-renderer-args", "--upstream="+upstream, "--post-renderer-args", "--image="+current.image)
		a.waitForRollout("deployment/" + a.name)
	})
}
