//go:build kubernetes

package kubernetes

import (
	"fmt"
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
		"--set", "upstream=" + upstream, "--set", "image=" + current.image, "--set", "rewire.literal=true"}, flags...)...)
	a.t.Cleanup(func() { a.helm("uninstall", a.name, "--ignore-not-found") }) // its policies are cluster-scoped
}

// addLabel adds the label that injects the sidecar to the Deployment, and waits for the rollout.
func (a *app) addLabel() {
	a.t.Helper()
	a.kubectl("patch", "deployment/"+a.name, "-p",
		fmt.Sprintf(`{"spec": {"template": {"metadata": {"labels": {"offset-sidecar/cluster": %q}}}}}`, a.name))
	a.waitForRollout("deployment/" + a.name)
}

// rollBack is a step that replaces the pods by direct consumers, without a handover. None of them may restart.
func (a *app) rollBack(name string, action func()) {
	a.t.Helper()
	a.direct = true
	a.lossless(name, 3, func() {
		action()
		a.waitForRollout("deployment/" + a.name)
	})
	for _, p := range a.pods() {
		if n := p.container("app").RestartCount; n > 0 {
			a.t.Errorf("%s: the application in %s has restarted %d times", name, p.Metadata.Name, n)
		}
	}
}

// This is the short form that 'make full' runs.
func TestHelmAddsSidecarsToRunningDeployment(t *testing.T) {
	a := newApp(t)
	a.installDirect()
	a.installChart()
	a.orderly("add the label", 3, a.addLabel)
	a.installChart() // new pods can join the old ones only if the upgrade keeps the join token
	a.orderly("rollout restart", 3, a.restart)
	a.scale(0, 3)
	a.abrupt("kill the active sidecar", 3, a.killActiveSidecar)
	a.rollBack("rollout undo", func() { a.kubectl("rollout", "undo", "deployment/"+a.name, "--to-revision=1") })
}
