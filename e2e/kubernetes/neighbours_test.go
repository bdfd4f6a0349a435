//go:build kubernetes && long

package kubernetes

import (
	"fmt"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

func TestChartAddsPortRangesOnlyOnRequest(t *testing.T) {
	a := newApp(t)
	for _, step := range []struct{ name, values, want string }{
		{"a fresh install", "", ""},
		{"its upgrade", "", ""},
		{"restricted egress", "networkPolicy.defaultDeny=egress", `["Egress"]`},
		{"restricted ingress", "networkPolicy.defaultDeny=ingress", `["Ingress"]`},
		{"a request", "networkPolicy.portRanges=true", `["Ingress"]7945`},
		{"an upgrade of a release that has them", "", `["Ingress"]7945`},
	} {
		a.installChart("--set", "checkImage=false,"+step.values)
		got := a.kubectl("get", "networkpolicy", "-o",
			"jsonpath={.items[*].spec.policyTypes}{.items[*].spec.ingress[*].ports[0].endPort}")
		if got != step.want {
			t.Errorf("after %s, the policy has %q, want %q", step.name, got, step.want)
		}

		notes := a.run("", "helm", "-n", a.namespace, "get", "notes", a.name)
		if strings.Contains(notes, "WARNING: it uses endPort") != strings.HasSuffix(step.want, "7945") {
			t.Errorf("after %s, the notes are:\n%s", step.name, notes)
		}
	}
}

func TestChartMakesTheVolumeEvictableUnlessOffsetsArePrivate(t *testing.T) {
	const annotation = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"
	a := newApp(t)
	expect := func(annotations, want string) {
		pod := fmt.Sprintf("{apiVersion: v1, kind: Pod, spec: {containers: [%s], volumes: [{name: offset-sidecar}]}, "+
			"metadata: {name: p, labels: {offset-sidecar/cluster: %s}, annotations: {%s}}}",
			a.container(), a.name, annotations)
		wait.NoError(t, func() error {
			got, err := a.try(pod, "kubectl", "-n", a.namespace, "create", "--dry-run=server", "-f", "-",
				"-o", "jsonpath={.metadata.annotations.*}")
			if err == nil && got != want {
				return fmt.Errorf("the annotation is %q, want %q", got, want)
			}
			return err
		})
	}

	a.installChart("--set", "checkImage=false")
	expect("", "offset-sidecar")
	expect(annotation+": cache", "cache,offset-sidecar")
	expect(annotation+": offset-sidecar", "offset-sidecar")

	a.installChart("--set", "checkImage=false,podsHaveVolume=true", "--set-json", `extraArgs=["--upstream-offsets=mirror,test-*=off"]`)
	expect("", "")
}

func TestMeshProxyStaysBeforeTheSidecar(t *testing.T) {
	const want = "istio-init istio-proxy offset-sidecar migrate"
	const spec = `{containers: [{name: a, image: i}], securityContext: {runAsUser: 1000}, initContainers: [
		{name: istio-init, image: i, args: ["` + upstream + `"]}, {name: istio-proxy, image: i, restartPolicy: Always},
		{name: migrate, image: i, args: ["` + upstream + `"]}]}`
	a := newApp(t)
	a.kubectl("label", "namespace", a.namespace, "pod-security.kubernetes.io/enforce-")

	deployment := "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: d}\nspec: {template: {spec: " + spec + "}}"
	for _, rewire := range []string{"--rewire=true", "--rewire=false"} {
		got := a.run(deployment, "kubectl", "patch", "--local", "-f", "-",
			"-p", a.manifest(current, deployment, "--full=false", rewire),
			"-o", "jsonpath={.spec.template.spec.initContainers[*].name}")
		if got != want {
			t.Errorf("the patch for %s has the order %s, want %s", rewire, got, want)
		}
	}

	a.installChart()
	admitted, err := a.admit("pod-template-hash: x, offset-sidecar/cluster: "+a.name, spec)
	check(t, err)
	containers := admitted.InitContainers
	check(t, containsAll(fmt.Sprint(containers[0]), "name:istio-init", upstream))
	check(t, containsAll(fmt.Sprint(containers[2]), "name:offset-sidecar", "SIDECAR_REVISION", "runAsUser:65532"))
	check(t, containsAll(fmt.Sprint(containers[3]), "name:migrate", "127.0.0.1:19092"))
}
